//! Lanes: the three kinds of connection between two nodes, and their limits.
//!
//! Two nodes have one QUIC connection per lane, so that large transfers do not delay urgent messages such as
//! *beacons*, the heartbeats by which nodes detect failures. A connection carries calls, each on a stream of
//! its own, and one-way messages, on a fixed set of streams.

use serde::{Deserialize, Serialize};

/// The number of streams for the one-way messages of the data lane, and of the bulk lane. Messages with the
/// same key share one.
pub(super) const KEYED_STREAMS: usize = 8;
/// The stream of a data connection that carries the one-way messages of the control lane. Heartbeats thus
/// share packets and acknowledgements with replication, and do not compete with forwarded requests.
pub(super) const HEARTBEAT_STREAM: usize = KEYED_STREAMS;
/// The flow control window of a stream.
pub(super) const STREAM_WINDOW: u32 = 2 << 20;
/// The send and receive windows of a data connection. They exceed those of all keyed streams together, which
/// therefore cannot block heartbeats.
const DATA_WINDOW: u32 = (KEYED_STREAMS as u32 + 2) * STREAM_WINDOW;

/// A class of traffic with connections of its own, so that copies of partitions do not delay beacons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Lane {
    /// Beacons, consensus, forwarded requests: small and urgent.
    Control = 0,
    /// Replication of partitions. Its connection also carries heartbeats, ahead of all else.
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

    /// The number of streams for one-way messages on its connection.
    pub(super) fn streams(self) -> usize {
        match self {
            Lane::Control => 1,
            Lane::Data => KEYED_STREAMS + 1,
            Lane::Bulk => KEYED_STREAMS,
        }
    }

    /// The lane of the messages on the one-way stream with this index, within this lane's connection.
    pub(super) fn of_stream(self, index: usize) -> Lane {
        if index == HEARTBEAT_STREAM { Lane::Control } else { self }
    }

    /// The priority of its one-way messages within a connection. Calls have 0, and higher ones are sent
    /// first.
    pub(super) fn priority(self) -> i32 {
        match self {
            Lane::Control => 1,
            Lane::Data => -1,
            Lane::Bulk => 0,
        }
    }

    /// The maximum number of concurrent calls from one peer.
    pub(super) fn calls(self) -> u32 {
        match self {
            Lane::Control | Lane::Data => 256,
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
            Lane::Data => DATA_WINDOW,
            Lane::Bulk => 8 << 20,
        }
    }

    /// The maximum unacknowledged bytes on a connection.
    pub(super) fn send_window(self) -> u64 {
        match self {
            Lane::Data => DATA_WINDOW.into(),
            Lane::Control | Lane::Bulk => 8 << 20,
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
