//! Lanes: the three kinds of connection between two nodes, and their limits.

use serde::{Deserialize, Serialize};

/// A class of traffic with connections of its own, so that copies of partitions do not delay beacons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Lane {
    /// Beacons, consensus, forwarded requests: small and urgent.
    Control = 0,
    /// Replication of partitions.
    Data = 1,
    /// Copies of partitions and models: large and not urgent.
    Bulk = 2,
}

impl Lane {
    /// Every lane, in the order of their numbers.
    pub const ALL: [Lane; 3] = [Lane::Control, Lane::Data, Lane::Bulk];

    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Lane::Control => "control",
            Lane::Data => "data",
            Lane::Bulk => "bulk",
        }
    }

    /// The longest message, one-way or of a call, in bytes.
    #[inline]
    pub fn max_bytes(self) -> usize {
        match self {
            Lane::Control | Lane::Data => 16 << 20,
            Lane::Bulk => 64 << 20,
        }
    }

    /// The number of streams for one-way messages. Messages with the same key share one, and so stay in order.
    pub(super) fn streams(self) -> usize {
        match self {
            Lane::Control => 1,
            Lane::Data | Lane::Bulk => 8,
        }
    }

    /// The maximum number of concurrent calls from one peer.
    pub(super) fn calls(self) -> u32 {
        match self {
            Lane::Control => 256,
            Lane::Data => 0,
            Lane::Bulk => 8,
        }
    }

    /// The size of the outbox for one peer, in bytes: at least that of the longest message.
    pub(super) fn outbox_bytes(self) -> usize {
        match self {
            Lane::Control => 16 << 20,
            Lane::Data => 32 << 20,
            Lane::Bulk => 64 << 20,
        }
    }

    /// The flow control window of a connection.
    pub(super) fn receive_window(self) -> u32 {
        match self {
            Lane::Control => 4 << 20,
            Lane::Data | Lane::Bulk => 8 << 20,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_message_fits_into_an_empty_outbox() {
        for lane in Lane::ALL {
            assert!(lane.outbox_bytes() >= lane.max_bytes(), "{}", lane.name());
        }
    }
}
