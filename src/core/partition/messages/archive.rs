//! What the archiver of a map and the primary of a partition say to each other (protocol rule 119).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{Generation, RowVersion, Timestamp};
use serde::{Deserialize, Serialize};

use crate::store::Record;

/// A request of an archiver.
#[derive(Clone, Debug)]
pub enum ArchiveStep {
    /// Asks for the [`ArchivePosition`]. Like every reply to a job, that comes when all earlier entries have
    /// committed.
    Position,
    /// Removes records from the table of unarchived changes, because the archive has them. They were read in
    /// this generation of the partition.
    Trim(Generation, Vec<Record>),
    /// Expires rows that the archive has, unless they have changed since they were read in this generation.
    Expire(Generation, Vec<Record>),
}

/// The end of a partition's log, and what has left the partition's memory by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivePosition {
    /// The generation of the log. Versions of different generations cannot be compared.
    pub generation: Generation,
    /// The seq of the last entry.
    pub version: RowVersion,
    /// The latest times in the rows that have expired.
    pub expired: LatestTimes,
}

/// The latest times in some rows. Each is `None` if no row has such a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestTimes {
    /// The latest event time.
    pub event: Option<Timestamp>,
    /// The latest time at which a label has changed.
    pub label: Option<Timestamp>,
}

impl LatestTimes {
    /// Adds the times of further rows.
    pub fn raise(&mut self, other: LatestTimes) {
        self.event = self.event.max(other.event);
        self.label = self.label.max(other.label);
    }
}
