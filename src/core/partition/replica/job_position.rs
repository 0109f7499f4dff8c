//! The positions that make update jobs update each row exactly once (protocol rule 83).
//!
//! A job visits the keys of a partition in scan order, which all replicas share. Its *position* is the last
//! key that it has visited. That is a row of the hidden table `MapId::JOB_POSITIONS`, and changes in the
//! entry that changes the visited row.

use embergrid_catalog::JobTally;
use embergrid_types::{JobId, Key, MapId, Result, codec};
use serde::{Deserialize, Serialize};

use super::positions::{Monotonic, key_of};
use crate::store::Reader;

/// The progress of a job in one partition.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct JobPosition {
    /// The last key on which the update has run or failed.
    pub last_key: Option<Key>,
    /// The results of the rows so far.
    pub tally: JobTally,
    /// The error of the first refused row.
    pub refusal: Option<String>,
}

impl JobPosition {
    /// The committed position of an unfinished job. Fails as [`Reader::read`] does.
    pub fn read(reader: &Reader, job: JobId, now_us: impl FnOnce() -> u64) -> Result<Self> {
        Ok(Self::of(reader.read(MapId::JOB_POSITIONS, key_of(job.0.into()).packed(), now_us)?.as_ref()))
    }
}

impl Monotonic for JobPosition {
    fn is_above(&self, other: &Self) -> bool {
        self.tally.done + self.tally.refused > other.tally.done + other.tally.refused
    }

    fn pack(&self) -> impl AsRef<[u8]> {
        codec::encode(self).expect("plain data can be encoded")
    }

    fn unpack(packed: &[u8]) -> Option<Self> {
        codec::decode(packed).ok()
    }
}
