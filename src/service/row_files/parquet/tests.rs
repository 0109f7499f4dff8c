use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use super::*;
use embergrid_base::{
    row::{Kind, Scalar, VectorRef},
    types::{Class, KeyRef, Timestamp},
};

impl RandomAccess for Vec<u8> {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes> {
        Ok(Bytes::copy_from_slice(&self[range.start as usize..range.end as usize]))
    }
}

fn values() -> [Scalar<'static>; 9] {
    [
        Scalar::Bool(true),
        Scalar::I32(-1),
        Scalar::I64(i64::MIN),
        Scalar::F32(0.1),
        Scalar::F64(-0.0),
        Scalar::Str(""),
        Scalar::Bytes(&[0xff]),
        Scalar::Timestamp(Timestamp(-5)),
        Scalar::Vector(VectorRef::from_le_bytes(&[0, 0, 128, 63, 0, 0, 0, 64])),
    ]
}

/// Every third row is null.
fn row(number: u64) -> [Scalar<'static>; 9] {
    if number % 3 == 1 { [Scalar::Null; 9] } else { values() }
}

fn file(rows: u64) -> Vec<u8> {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    let mut columns = vec![("id", Kind::I64)];
    columns.extend(names.into_iter().zip(values().map(|value| value.kind().unwrap())));
    let mut writer = Writer::new(&columns).unwrap();
    (0..rows).for_each(|number| writer.push(KeyRef::I64(number as i64), &row(number)).unwrap());
    writer.finish(&[("owner", "test")]).unwrap()
}

#[test]
fn every_type_reads_back_from_any_row() {
    let footer = Footer::read(Arc::new(file(1_500))).unwrap();
    assert_eq!((footer.rows(), footer.find("i"), footer.property("owner")), (1_500, Some(9), Some("test")));
    let mut reader = footer.select(0..10).unwrap();
    for start in [700, 0, 1_500] {
        reader.seek(start);
        let mut next = start;
        while let Some(batch) = reader.next_batch().unwrap() {
            for number in batch.rows() {
                for (field, expected) in [Scalar::I64(next as i64)].into_iter().chain(row(next)).enumerate() {
                    let value = batch.value(field, number).unwrap();
                    assert!(matches!(value, Value::Scalar(it) if it.is_identical(expected)), "{value:?}");
                }
                next += 1;
            }
        }
        assert_eq!(next, 1_500);
    }
}

#[test]
fn a_corrupt_file_is_invalid() {
    let read = |bytes: Vec<u8>| {
        let footer = Footer::read(Arc::new(bytes))?;
        let fields = footer.names().count();
        footer.select(0..fields)?.next_batch().map(drop)
    };
    let intact = file(4);
    let errors: Vec<Error> = (0..intact.len())
        .filter_map(|at| {
            let mut bytes = intact.clone();
            bytes[at] ^= 0x55;
            read(bytes).err()
        })
        .collect();
    assert!(!errors.is_empty() && errors.iter().all(|error| error.class == Class::Invalid));
}

#[test]
fn a_deep_schema_is_refused() {
    let footer =
        |depth: u8| [&[0x29, 0xfc, depth + 1][..], &[0x55, 2, 0].repeat(depth.into()), &[0, 0]].concat();
    assert_eq!(thrift::check_footer(&footer(5)), Some(()));
    assert_eq!(thrift::check_footer(&footer(100)), None);
}
