//! The ordered channel from a worker to another node: a stream of the real transport.

use std::collections::VecDeque;

use embergrid_core::worker::PeerMessage;
use embergrid_types::{Incarnation, NodeId, PartitionId, codec};

/// Names a channel. Those of an earlier process may still deliver after those of its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ChannelId {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The sending worker, one of so many.
    pub(crate) worker: usize,
    pub(crate) workers: usize,
    /// The worker's channel for writes, which keeps no order with that for frames.
    pub(crate) is_tcp: bool,
}

#[derive(Default)]
pub(crate) struct Channel {
    /// The messages in flight, each with the earliest time of its arrival. None overtakes another.
    pub(crate) in_flight: VecDeque<(u64, Packet)>,
    /// It delivers nothing until the network is mended.
    pub(crate) is_stalled: bool,
    /// The partition of the last entry that came by link.
    pub(crate) last_partition: Option<PartitionId>,
}

/// A message in its wire format, so that nodes share no memory.
#[derive(Clone, Hash)]
pub(crate) struct Packet(Vec<u8>);

impl Packet {
    pub(crate) fn encode(message: &PeerMessage) -> Self {
        let mut bytes = Vec::with_capacity(256);
        codec::encode_into(message, &mut bytes).unwrap();
        Packet(bytes)
    }

    pub(crate) fn decode(&self) -> PeerMessage {
        codec::decode(&self.0).unwrap()
    }
}
