//! Offsets of records in a split: an ordered sequence that a source connector reads, such as a Kafka
//! partition or a file.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The position of a record in its split. Offsets rise, and may have gaps.
///
/// An offset names the place *after* its record, from which a reader goes on: the Kafka offset plus one, the
/// byte after a line. So [`Offset::ZERO`] lies before every record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Offset {
    /// The position in the upstream system: a Kafka offset, a byte, a commit LSN.
    pub major: u64,
    /// Orders the records that share that position, such as the changes of one transaction.
    pub minor: u64,
}

impl Offset {
    /// The start of a split.
    pub const ZERO: Offset = Offset::new(0);

    /// An offset without a minor part.
    pub const fn new(major: u64) -> Self {
        Offset { major, minor: 0 }
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.minor {
            0 => write!(f, "{}", self.major),
            minor => write!(f, "{}.{minor}", self.major),
        }
    }
}
