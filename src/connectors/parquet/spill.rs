//! A *spill*: rows of a Parquet file in a temporary file. A source connector makes one when it has to sort a
//! file by event time, or reads ahead so that it can free the file's decoded pages.
//!
//! A row has a *number*, its place in the Parquet file from 1, and a *rank*, its place in the reading order
//! from 0. The spill stores the rows by rank. Each consists of its number and its length, as little-endian
//! `u64`s, and its [packed](pack) values.

use std::{
    io::{self, BufReader, BufWriter, Read, Seek, Write},
    ops::Range,
};

use embergrid_base::row::{ListRef, Scalar, VectorRef};
use embergrid_row_files::parquet::Value;
use embergrid_types::{Error, Result, Timestamp};
use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    decode::{MAX_RECORD_BYTES, too_long},
    files::Scratch,
};

/// A spill that is being read.
pub(super) struct Spill {
    file: BufReader<SpooledTempFile>,
    /// The rank of the row at the file's cursor. `None` before the first read and after an error.
    next: Option<u64>,
    pub(super) ranks: Range<u64>,
    /// A hash of the order of the rows, by which a later sort is checked to give the same one. It is 0 only
    /// for the order of the Parquet file.
    pub(super) digest: u64,
}

/// A spill that is being written.
pub(super) struct SpillWriter {
    file: BufWriter<SpooledTempFile>,
    ranks: Range<u64>,
    /// The hash of the rows that have moved. `None` while each row is in its place in the Parquet file.
    hash: Option<u64>,
}

impl SpillWriter {
    /// Begins with the row of this rank.
    pub(super) fn new(first: u64, scratch: &Scratch) -> Self {
        SpillWriter { file: BufWriter::new(scratch.file()), ranks: first..first, hash: None }
    }

    /// Appends a row. Ranks count from 0 and numbers from 1, so a row that has not moved has the number
    /// `ranks.end` afterwards.
    pub(super) fn push(&mut self, number: u64, packed: &[u8]) -> io::Result<()> {
        self.ranks.end += 1;
        if number != self.ranks.end {
            let moved = [number, self.ranks.end].map(u64::to_le_bytes);
            self.hash = Some(xxh3_64_with_seed(moved.as_flattened(), self.hash.unwrap_or(0)));
        }

        self.file.write_all([number, packed.len() as u64].map(u64::to_le_bytes).as_flattened())?;
        self.file.write_all(packed)
    }

    pub(super) fn finish(self) -> io::Result<Spill> {
        // The digest becomes the minor part of the rows' offsets, of which the checkpoint of a file keeps 32
        // bits. It is at least 1, because 0 stands for the file's own order.
        let digest = self.hash.map_or(0, |hash| (hash >> 32).max(1));
        Ok(Spill { file: BufReader::new(self.file.into_inner()?), next: None, ranks: self.ranks, digest })
    }
}

impl Spill {
    /// Reads the row of a rank into `packed`, and returns its number. The spill has no index, so only
    /// consecutive ranks are cheap.
    pub(super) fn read(&mut self, rank: u64, packed: &mut Vec<u8>) -> io::Result<u64> {
        let first = match self.next.take() {
            Some(next) if next <= rank => next,
            _ => {
                self.file.rewind()?;
                self.ranks.start
            }
        };

        let mut header = [[0; 8]; 2];
        for _ in first..=rank {
            self.file.read_exact(header.as_flattened_mut())?;
            let [_, length] = header;
            packed.resize(u64::from_le_bytes(length) as usize, 0);
            self.file.read_exact(packed)?;
        }

        self.next = Some(rank + 1);
        let [number, _] = header;
        Ok(u64::from_le_bytes(number))
    }
}

/// Packs the values of a row, each as a tag byte, a length of three bytes, and its bytes. A value that would
/// make the row too long is packed as an error.
pub(super) fn pack<'a>(values: impl Iterator<Item = Result<Value<'a>>>) -> Vec<u8> {
    let mut packed = Vec::new();
    for value in values {
        match value {
            Ok(Value::Scalar(Scalar::Null)) => append(&mut packed, b'0', &[]),
            Ok(Value::Scalar(Scalar::Bool(flag))) => append(&mut packed, b'?', &[flag.into()]),
            Ok(Value::Scalar(Scalar::I32(number))) => append(&mut packed, b'i', &number.to_le_bytes()),
            Ok(Value::Scalar(Scalar::I64(number))) => append(&mut packed, b'I', &number.to_le_bytes()),
            Ok(Value::Scalar(Scalar::F32(number))) => append(&mut packed, b'f', &number.to_le_bytes()),
            Ok(Value::Scalar(Scalar::F64(number))) => append(&mut packed, b'F', &number.to_le_bytes()),
            Ok(Value::Scalar(Scalar::Timestamp(time))) => append(&mut packed, b'T', &time.0.to_le_bytes()),
            Ok(Value::Scalar(Scalar::Str(text))) => append(&mut packed, b's', text.as_bytes()),
            Ok(Value::Scalar(Scalar::Bytes(bytes))) => append(&mut packed, b'b', bytes),
            Ok(Value::Scalar(Scalar::Vector(vector))) => append(&mut packed, b'v', vector.as_le_bytes()),
            Ok(Value::Scalar(Scalar::List(list))) => append(&mut packed, b'l', list.as_bytes()),
            Ok(Value::Text(text)) => append(&mut packed, b't', text.as_bytes()),
            Ok(Value::Array(array)) => append(&mut packed, b'a', array.to_string().as_bytes()),
            Err(error) => append(&mut packed, b'!', error.message.as_bytes()),
        }
    }
    packed
}

fn append(packed: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    if packed.len() + bytes.len() > MAX_RECORD_BYTES {
        // This tag stands for the error "too long", and has no bytes.
        packed.extend_from_slice(&u32::from(b'>').to_le_bytes());
        return;
    }

    let header = (bytes.len() as u32) << 8 | u32::from(tag);
    packed.extend_from_slice(&header.to_le_bytes());
    packed.extend_from_slice(bytes);
}

/// The inverse of [`pack`].
pub(super) fn unpack(mut packed: &[u8]) -> io::Result<Vec<Result<Value<'_>>>> {
    let mut values = Vec::new();
    while !packed.is_empty() {
        values.push(take(&mut packed).ok_or(io::ErrorKind::InvalidData)?);
    }
    Ok(values)
}

/// Takes the first value off `packed`. Returns `None` if the bytes are malformed, and `Some(Err(_))` for an
/// error that was packed in place of a value.
fn take<'a>(packed: &mut &'a [u8]) -> Option<Result<Value<'a>>> {
    let header = u32::from_le_bytes(packed.split_off(..4)?.try_into().ok()?);
    let bytes = packed.split_off(..(header >> 8) as usize)?;

    let scalar = match header as u8 {
        b'0' => Scalar::Null,
        b'?' => Scalar::Bool(bytes == [1]),
        b'i' => Scalar::I32(i32::from_le_bytes(*bytes.first_chunk()?)),
        b'I' => Scalar::I64(i64::from_le_bytes(*bytes.first_chunk()?)),
        b'f' => Scalar::F32(f32::from_le_bytes(*bytes.first_chunk()?)),
        b'F' => Scalar::F64(f64::from_le_bytes(*bytes.first_chunk()?)),
        b'T' => Scalar::Timestamp(Timestamp(i64::from_le_bytes(*bytes.first_chunk()?))),
        b's' => Scalar::Str(str::from_utf8(bytes).ok()?),
        b'b' => Scalar::Bytes(bytes),
        b'v' => Scalar::Vector(VectorRef::from_le_bytes(bytes)),
        b'l' => Scalar::List(ListRef::new(bytes)?),
        b't' => return Some(Ok(Value::Text(str::from_utf8(bytes).ok()?))),
        b'a' => return Some(Ok(Value::Array(serde_json::from_slice(bytes).ok()?))),
        b'!' => return Some(Err(Error::invalid(str::from_utf8(bytes).ok()?.to_owned()))),
        b'>' => return Some(Err(too_long())),
        _ => return None,
    };
    Some(Ok(Value::Scalar(scalar)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_reads_back_from_any_rank() {
        use Scalar as S;
        let vector = S::Vector(VectorRef::from_le_bytes(&[0, 0, 128, 63]));
        let scalars = [
            S::Null,
            S::Bool(true),
            S::I32(-1),
            S::I64(2),
            S::F32(0.1),
            S::F64(-0.0),
            S::Timestamp(Timestamp(-5)),
            S::Str("é"),
            S::Bytes(&[0xff]),
            vector,
        ];
        let mut values = Vec::from(scalars.map(|scalar| Ok(Value::Scalar(scalar))));
        values.extend([Ok(Value::Text("1.50")), Err(Error::invalid("broken"))]);
        values.push(Ok(Value::Array(serde_json::json!([i64::MIN, null, "é"]))));

        let mut writer = SpillWriter::new(0, &Scratch(std::env::temp_dir()));
        (0..1_000).for_each(|rank| writer.push(1_000 - rank, &pack(values.iter().cloned())).unwrap());
        let mut spill = writer.finish().unwrap();

        let mut packed = Vec::new();
        for rank in [700, 701, 0, 999] {
            assert_eq!(spill.read(rank, &mut packed).unwrap(), 1_000 - rank);
            assert_eq!(format!("{:?}", unpack(&packed).unwrap()), format!("{values:?}"));
        }
    }
}
