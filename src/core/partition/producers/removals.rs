//! Removal times: the trace that a removed row leaves, so that an older dead letter does not bring it back (protocol rule 100).
//!
//! Keys share a fixed number of buckets, each a row of [`MapId::REMOVALS`] with the time of its last removal. So the table is
//! bounded and names no key, and errs only by suspecting a key that was not removed.

use embergrid_base::types::{Key, MapId, Result, RowVersion, Timestamp};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::positions::{Monotonic, Positions, key_of};
use crate::{
    partition::{Change, primary::log_writer::LogWriter},
    store::Record,
};

/// The buckets of a map in one partition.
const BUCKETS: u64 = 256;

/// The time of the last removal in a bucket, if there was one.
#[derive(Default)]
struct RemovalTime(Option<Timestamp>);

impl Monotonic for RemovalTime {
    fn is_above(&self, other: &Self) -> bool {
        self.0 > other.0
    }

    fn pack(&self) -> impl AsRef<[u8]> {
        self.0.map_or(i64::MIN, |time| time.0).to_le_bytes()
    }

    fn unpack(packed: &[u8]) -> Option<Self> {
        Some(RemovalTime(Some(Timestamp(i64::from_le_bytes(packed.try_into().ok()?)))))
    }
}

/// The seed makes the bucket independent of the partition.
fn bucket(map: MapId, key: &Key) -> u64 {
    u64::from(map.0) * BUCKETS + xxh3_64_with_seed(key.packed(), BUCKETS) % BUCKETS
}

pub(super) fn map_of_bucket(bucket: u64) -> MapId {
    MapId((bucket / BUCKETS) as u32)
}

/// The change that records the removal of a key now.
pub(crate) fn note_removal(log: &LogWriter<'_>, map: MapId, key: &Key) -> Option<Change> {
    let now = RemovalTime(Some(log.partition_time()));
    Some(Positions(log).raise(MapId::REMOVALS, bucket(map, key), &now)?.0)
}

/// The row of a key, and the trace of its removal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeyState {
    /// The row, if there is one.
    pub row: Option<Record>,
    /// The last time at which the key may have been removed.
    pub removed_at: Option<Timestamp>,
}

/// A value that changes with every write and removal of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyVersion {
    /// The key has a row of this version.
    Row(RowVersion),
    /// The key has no row, and this [`KeyState::removed_at`].
    Absent(Option<Timestamp>),
}

impl KeyState {
    /// Reads the state by a function that reads a row of a table, and fails as that does.
    pub fn read(map: MapId, key: &Key, read: impl Fn(MapId, &Key) -> Result<Option<Record>>) -> Result<Self> {
        let row = read(map, key)?;
        let removal = read(MapId::REMOVALS, &key_of(bucket(map, key)))?;
        Ok(KeyState { row, removed_at: RemovalTime::of(removal.as_ref()).0 })
    }

    /// The key's version, for a compare-and-set.
    pub fn version(&self) -> KeyVersion {
        self.row
            .as_ref()
            .map_or(KeyVersion::Absent(self.removed_at), |row| KeyVersion::Row(row.row_version()))
    }
}
