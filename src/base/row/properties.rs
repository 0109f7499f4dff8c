//! Property tests of packed rows: values survive packing and JSON, and arbitrary bytes never cause a panic.

use embergrid_types::SchemaId;
use proptest::{collection::vec, prelude::*};

use super::{
    Column, Editor, Kind, ListKind, RowRef, Scalar, Schema, Writer, check, read_json, samples,
    samples::{Owned, pack, schema, values},
    to_json, with_scores,
};

/// Equal, where NaN equals NaN bit for bit.
fn same(a: Scalar<'_>, b: Scalar<'_>) -> bool {
    match (a, b) {
        (Scalar::F32(a), Scalar::F32(b)) => a.to_bits() == b.to_bits(),
        (Scalar::F64(a), Scalar::F64(b)) => a.to_bits() == b.to_bits(),
        _ => a == b,
    }
}

/// The next version of a schema. For each column, `changes` says whether it is dropped (0), dropped and added
/// again (1), or widened (2).
fn changed(schema: &Schema, changes: &[u8]) -> Schema {
    let mut columns = Vec::new();
    let mut dropped = Vec::new();
    for (column, change) in schema.columns().iter().zip(changes) {
        let mut column = column.clone();
        match (change, column.kind) {
            (0, _) => {
                dropped.push(column.name);
                continue;
            }
            (1, _) => {
                dropped.push(column.name.clone());
                column.nullable = true;
            }
            (2, Kind::I32) => column.kind = Kind::I64,
            (2, Kind::F32) => column.kind = Kind::F64,
            _ => {}
        }
        columns.push(column);
    }
    schema.evolve(SchemaId(schema.id().0 + 1), columns, &dropped).unwrap()
}

/// Lists between other values of the variable section.
fn schema_with_lists() -> Schema {
    let kinds = [Kind::List(ListKind::Str), Kind::Str, Kind::List(ListKind::I64), Kind::Bytes];
    let columns = kinds.iter().enumerate().map(|(at, kind)| Column::new(format!("c{at}"), *kind).nullable());
    Schema::new(SchemaId(7), columns.collect()).unwrap()
}

/// Reads everything there is to read.
fn read_all(row: RowRef<'_>) -> usize {
    let columns = row.schema().columns().len();
    let numbers: usize = (0..=columns)
        .map(|i| {
            usize::from(row.f64(i).is_some())
                + usize::from(row.f32(i).is_some())
                + usize::from(row.i64(i).is_some())
        })
        .sum();
    numbers + format!("{row:?}").len() + to_json(row).len()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_is_set_is_read(values in values(&schema())) {
        let schema = schema();
        let bytes = pack(&schema, &values);
        let row = RowRef::new(&schema, &bytes).unwrap();
        for (read, set) in row.values().zip(&values) {
            prop_assert!(same(read, set.scalar()), "{read:?} {set:?}");
        }
        check(&schema, row, Writer::Grid).unwrap();
    }

    #[test]
    fn the_form_is_canonical(values in values(&schema())) {
        let schema = schema();
        let bytes = pack(&schema, &values);
        let row = RowRef::new(&schema, &bytes).unwrap();
        let again: Vec<u8> = with_scores(&schema, &bytes, &[(11, row.value(11))]).unwrap();
        prop_assert_eq!(again, bytes);
    }

    #[test]
    fn a_row_with_all_columns_replaced_is_the_other_row(one in values(&schema()), other in values(&schema())) {
        let schema = schema();
        let other = pack(&schema, &other);
        let columns: Vec<_> = RowRef::new(&schema, &other).unwrap().values().enumerate().collect();
        prop_assert_eq!(&with_scores(&schema, &pack(&schema, &one), &columns).unwrap(), &other);
    }

    #[test]
    fn a_row_keeps_its_values_and_flags_when_other_columns_are_dropped_or_widened(
        values in values(&schema()),
        changes in vec(vec(0..6_u8, 12), 1..4),
        flagged in 0..12_usize,
    ) {
        let first = schema();
        let mut editor = Editor::new(&first, &pack(&first, &values)).unwrap();
        editor.mark([flagged]);
        let bytes = editor.finish().unwrap();
        let written = RowRef::new(&first, &bytes).unwrap();

        let mut last = first.clone();
        for changes in &changes {
            last = changed(&last, changes);
        }
        let repacked = with_scores(&last, &bytes, &[]).unwrap();

        for row in [&bytes, &repacked].map(|bytes| RowRef::new(&last, bytes).unwrap()) {
            for (index, column) in last.columns().iter().enumerate() {
                // A column that was added again has nothing of the old one.
                if column.since() != first.id() {
                    prop_assert!(row.is_null(index) && row.lacks(index), "{}: {row:?}", column.name);
                    continue;
                }

                let old = first.column(&column.name).unwrap();
                let expected = match (written.value(old), column.kind) {
                    (Scalar::I32(number), Kind::I64) => Scalar::I64(number.into()),
                    (Scalar::F32(number), Kind::F64) => Scalar::F64(number.into()),
                    (value, _) => value,
                };
                prop_assert!(same(row.value(index), expected), "{}: {row:?}", column.name);
                prop_assert_eq!(row.lacks(index), written.lacks(old));
                prop_assert_eq!(row.is_stale(index), written.is_stale(old));

                let slot = last.slot(index).unwrap();
                if slot.kind().is_primitive() {
                    slot.scan([(row.cells(), ())].into_iter(), |(), value| assert!(same(value, expected)));
                }
            }
        }
    }

    #[test]
    fn json_keeps_every_value(values in values(&schema())) {
        let schema = schema();
        let mut values = values;
// The columns from 10 on are scores, which a client may not write.
        values[10..].fill_with(|| Owned::Null);
        let bytes = pack(&schema, &values);
        let text = serde_json::to_vec(&RowRef::new(&schema, &bytes).unwrap()).unwrap();
        let back = read_json(&schema, None, &text, |_, _| false).unwrap();
        let back = RowRef::new(&schema, &back).unwrap();
        for (read, set) in back.values().zip(&values) {
            let read_number = read.as_f64();
            let set_number = set.scalar().as_f64();
            let nan = read_number.is_some_and(f64::is_nan) && set_number.is_some_and(f64::is_nan);
            let vector = matches!(read, Scalar::Vector(_));
            prop_assert!(nan || vector || same(read, set.scalar()), "{read:?} {set:?}");
        }
    }

    #[test]
    fn mutated_bytes_are_rejected_or_readable(
        values in values(&schema()),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let schema = schema();
        let mut bytes = pack(&schema, &values);
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        for bytes in [&bytes[..], &bytes[..cut.index(bytes.len())]] {
            if let Ok(row) = RowRef::new(&schema, bytes) {
                read_all(row);
                let _ = check(&schema, row, Writer::Client);
            }
            // Bytes that nobody has checked read as nulls at worst.
            if let Ok(row) = RowRef::trusted(&schema, bytes) {
                read_all(row);
                let _ = with_scores(&schema, bytes, &[(10, Scalar::F32(0.5))]);
            }
            if let Ok(row) = RowRef::trusted(&changed(&schema, &[0, 2, 3, 2, 1, 0, 3, 3, 3, 3, 2, 3]), bytes) {
                read_all(row);
            }
        }
    }

    #[test]
    fn a_row_with_lists_is_accepted_only_in_its_canonical_form(
        values in values(&schema_with_lists()),
        at in any::<prop::sample::Index>(),
        byte in 0..=255_u8,
    ) {
        let schema = schema_with_lists();
        let mut bytes = pack(&schema, &values);
        let moved = changed(&schema, &[3, 0, 3, 3]);
        prop_assert_eq!(RowRef::new(&moved, &bytes).unwrap().value(1), values[2].scalar());

        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(row) = RowRef::trusted(&schema, &bytes) {
            read_all(row);
        }
        if let Ok(row) = RowRef::new(&schema, &bytes)
            && !row.has_missing_flags()
        {
            let text = serde_json::to_vec(&row).unwrap();
            prop_assert_eq!(&read_json(&schema, None, &text, |_, _| false).unwrap(), &bytes);
        }
    }

    #[test]
    fn random_bytes_never_panic(tail in vec(any::<u8>(), 0..200)) {
        let schema = samples::schema();
        let bytes = [&7u32.to_le_bytes()[..], &tail].concat();
        if let Ok(row) = RowRef::new(&schema, &bytes) {
            read_all(row);
        }
    }
}
