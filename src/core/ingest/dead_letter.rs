//! Dead letters: the records that a connector has given up, as rows of a map.

use bytes::Bytes;
use embergrid_base::{
    row::{Builder, MAX_ROW_BYTES, RowRef, Scalar, Schema},
    topology::partition_of,
};
use embergrid_catalog::SealKey;
use embergrid_types::{Error, Key, KeyRef, Offset, PartitionId, Result, SplitId, codec};
use serde::{Deserialize, Serialize};

use super::Postmark;
use crate::store::Record;

/// The most bytes of a letter's error, and of the name of its split.
const TEXT_BYTES: usize = 4 << 10;
/// The bytes that a row has left for a record and its context.
const CONTENT_BYTES: usize = MAX_ROW_BYTES - 3 * TEXT_BYTES;

/// A record that a source could not write to its map, or a sink to its target.
///
/// The map `NAME-dead` has the key `id` (str) and the columns `split`, `offset`, `error` (str), `record`
/// (bytes), `time` and `envelope` (bytes). The last is a MAC of id, record and [`Envelope`], followed by
/// that: users may write to the map too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetter {
    /// The key. It is the same whenever the record is read again, so that the letter is stored once.
    pub id: String,
    /// The name of the record's split; for a sink, its partition.
    pub split: String,
    /// Its offset; for a sink, the version of its row.
    pub offset: String,
    /// The reason, with the remedy.
    pub error: String,
    /// The record.
    pub record: Bytes,
    /// The letter's place among the letters of its connector.
    pub place: Place,
    /// Whether an earlier reader, perhaps with another spec, may have applied the record.
    pub is_reread: bool,
    /// The data besides `record` that a retry needs, in the connector's encoding.
    pub context: Vec<u8>,
}

/// The order in which the letters of a row are retried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// The id of the split; for a sink, the partition.
    pub split: u64,
    /// The offset; for a sink, the version of the row.
    pub offset: Offset,
}

/// The part of a stored letter that only a retry reads.
#[derive(Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// See [`DeadLetter::place`].
    pub place: Place,
    /// See [`DeadLetter::is_reread`].
    pub is_reread: bool,
    /// The circumstances in which the letter was stored.
    pub postmark: Postmark,
    /// Whether the letter has only the beginning of its record.
    pub is_cut: bool,
    /// See [`DeadLetter::context`]; empty if it did not fit.
    pub context: Vec<u8>,
}

impl Envelope {
    /// The envelope of a row of letters, without verifying it.
    pub fn peek(schema: &Schema, letter: &Record) -> Option<Self> {
        codec::decode(bytes_of(schema, letter, "envelope")?.get(blake3::OUT_LEN..)?).ok()
    }

    /// The envelope and the record of a row of letters.
    ///
    /// # Errors
    /// `invalid` unless the connector with this key has written both, under that id.
    pub fn open(schema: &Schema, letter: &Record, key: &SealKey) -> Result<(Self, Bytes)> {
        let verified = || {
            let record = bytes_of(schema, letter, "record")?;
            let (mac, envelope) =
                bytes_of(schema, letter, "envelope")?.split_first_chunk::<{ blake3::OUT_LEN }>()?;
            (key.mac(&[letter.key(), record, envelope]) == *mac).then_some((envelope, record))
        };
        let (envelope, record) = verified().ok_or_else(|| {
            Error::invalid("the connector has not written this letter, or its record was changed since")
                .hint("write the row yourself, and remove the letter")
        })?;
        Ok((codec::decode(envelope)?, Bytes::copy_from_slice(record)))
    }
}

fn bytes_of<'a>(schema: &'a Schema, letter: &'a Record, column: &str) -> Option<&'a [u8]> {
    match RowRef::trusted(schema, letter.value()).ok()?.value(schema.column(column)?) {
        Scalar::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

impl DeadLetter {
    /// The bytes that a letter keeps of a record that does not fit its row.
    pub const RECORD_BYTES: usize = 64 << 10;
    /// A connector fails rather than add to so many letters: the format of its records has probably changed.
    pub const MAX_ROWS: u64 = 10_000;
    /// The same limit in bytes.
    pub const MAX_BYTES: u64 = 64 << 20;

    /// The id for a record that cannot be decoded. No watermark passes the record before its letter is
    /// committed, so a partition that loses the letter has the record read again.
    pub fn id_of_rejected(split: SplitId, offset: Offset) -> String {
        format!("{split}:{offset}")
    }

    /// The id for a record that a partition has refused. Its last number is chosen so that the letter is
    /// stored in that partition: any other could lose it in a power loss, while this one keeps a watermark
    /// beyond the record (protocol rule 73).
    pub fn id_of_refused(split: SplitId, offset: Offset, partition: PartitionId, partitions: u16) -> String {
        let is_there = |id: &String| {
            Key::new(KeyRef::Str(id), None).is_ok_and(|key| partition_of(&key, partitions) == partition)
        };
        // All of these miss with a probability of e^-64.
        let mut ids = (0..64 * u32::from(partitions)).map(|number| format!("{split}:{offset}:{number}"));
        ids.find(is_there).unwrap_or_else(|| Self::id_of_rejected(split, offset))
    }

    /// The key of its row.
    ///
    /// # Errors
    /// `invalid` if the id is too long.
    pub fn key(&self) -> Result<Key> {
        Ok(Key::new(KeyRef::Str(&self.id), None)?)
    }

    /// The bytes of its error, record and context.
    pub fn size(&self) -> usize {
        self.error.len() + self.record.len() + self.context.len()
    }

    /// The part of an error that fits a letter.
    pub fn shortened(text: &str) -> &str {
        &text[..text.floor_char_boundary(TEXT_BYTES)]
    }

    /// The letter's packed row, sealed with the key of its connector.
    ///
    /// # Errors
    /// `invalid` if the schema is not that of dead letters.
    pub fn row(&self, schema: &Schema, postmark: Postmark, key: &SealKey) -> Result<Vec<u8>> {
        let context = if self.context.len() <= CONTENT_BYTES { self.context.clone() } else { Vec::new() };
        let room = CONTENT_BYTES - context.len();
        let is_cut = self.record.len() > room;
        let record = if is_cut { &self.record[..room.min(Self::RECORD_BYTES)] } else { &self.record[..] };
        let envelope = codec::encode(&Envelope {
            place: self.place,
            is_reread: self.is_reread,
            postmark,
            is_cut,
            context,
        })?;
        let mac = key.mac(&[self.key()?.packed(), record, &envelope]);
        let sealed = [mac.as_bytes().as_slice(), &envelope].concat();
        let mut row = Builder::new(schema);
        row.set_named("split", Scalar::Str(Self::shortened(&self.split)))?;
        row.set_named("offset", Scalar::Str(&self.offset))?;
        row.set_named("error", Scalar::Str(Self::shortened(&self.error)))?;
        row.set_named("record", Scalar::Bytes(record))?;
        row.set_named("time", Scalar::Timestamp(postmark.time))?;
        row.set_named("envelope", Scalar::Bytes(&sealed))?;
        row.finish()
    }
}
