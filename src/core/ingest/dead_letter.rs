//! Dead letters: the records that a connector has given up, as rows of a map.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use embergrid_base::{
    row::{Builder, Scalar, Schema},
    topology::partition_of,
    types::{Key, KeyRef, Offset, PartitionId, Result, SplitId, Timestamp},
};

/// A record that a source could not write to its map, or a sink to its target.
///
/// The map `NAME-dead` has the key `id` (str) and the columns `split`, `offset`, `error` (str), `record` (bytes) and `time`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The key. It is the same whenever the record is read again, so that the letter is stored once.
    pub id: String,
    /// The name of the record's split; for a sink, its partition.
    pub split: String,
    /// Its offset; for a sink, the version of its row.
    pub offset: String,
    /// The reason, with the remedy.
    pub error: String,
    /// The record. Only the first [`RECORD_BYTES`](Self::RECORD_BYTES) are stored.
    pub record: Bytes,
}

impl DeadLetter {
    /// The most bytes of a record that a letter keeps.
    pub const RECORD_BYTES: usize = 64 << 10;
    /// A connector fails rather than add to so many letters: the format of its records has probably changed.
    pub const MAX_ROWS: u64 = 10_000;
    /// The same limit in bytes.
    pub const MAX_BYTES: u64 = 64 << 20;

    /// The id for a record that cannot be decoded. No watermark passes the record before its letter is committed, so a partition
    /// that loses the letter has the record read again.
    pub fn id_of_rejected(split: SplitId, offset: Offset) -> String {
        format!("{split}:{offset}")
    }

    /// The id for a record that a partition has refused. Its last number is chosen so that the letter is stored in that partition:
    /// any other could lose it in a power loss, while this one keeps a watermark beyond the record (protocol rule 73).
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

    /// Its packed row, dated `now`.
    ///
    /// # Errors
    /// `invalid` if the schema is not that of dead letters.
    pub fn row(&self, schema: &Schema, now: Timestamp) -> Result<Vec<u8>> {
        let mut row = Builder::new(schema);
        row.set_named("split", Scalar::Str(&self.split))?;
        row.set_named("offset", Scalar::Str(&self.offset))?;
        row.set_named("error", Scalar::Str(&self.error))?;
        row.set_named("record", Scalar::Bytes(&self.record[..self.record.len().min(Self::RECORD_BYTES)]))?;
        row.set_named("time", Scalar::Timestamp(now))?;
        row.finish()
    }
}
