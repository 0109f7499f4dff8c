//! Metrics of the traffic between nodes, by lane. A lane is a class of traffic with connections of its own,
//! so that bulk transfers do not delay urgent messages.

use std::sync::Arc;

use super::{
    metrics::Metrics,
    series::{Counter, Gauge},
};

/// The counters of one lane, over all peers.
#[derive(Clone, Debug)]
pub struct LaneMetrics {
    /// One-way messages, calls and answers sent.
    pub messages_sent: Arc<Counter>,
    /// Their bytes.
    pub bytes_sent: Arc<Counter>,
    /// One-way messages, calls and answers received.
    pub messages_received: Arc<Counter>,
    /// Their bytes.
    pub bytes_received: Arc<Counter>,
    /// One-way messages that were dropped: the send buffer was full, there was no connection, or they were
    /// too long.
    pub dropped: Arc<Counter>,
    /// Connections on which this node sends.
    pub connections: Arc<Gauge>,
}

impl Metrics {
    /// The counters of the traffic between nodes on one lane.
    pub fn lane(&self, lane: &str) -> LaneMetrics {
        LaneMetrics {
            messages_sent: self.peer_messages_sent(lane),
            bytes_sent: self.peer_bytes_sent(lane),
            messages_received: self.peer_messages_received(lane),
            bytes_received: self.peer_bytes_received(lane),
            dropped: self.peer_messages_dropped(lane),
            connections: self.peer_connections(lane),
        }
    }
}
