//! Limits and timeouts of a client's session. The session has one *link*, or connection, to each node.

use embergrid_types::Backoff;

/// Limits and timeouts of a session.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The most writes, counted from the oldest unanswered one, that may have a request number, over all
    /// links.
    pub max_outstanding: u32,
    /// The target size of a frame (one message with several operations), in bytes. Only a single operation
    /// may exceed it.
    pub frame_bytes: usize,
    /// The longest frame that nodes accept, in bytes.
    pub max_frame_bytes: usize,
    /// Backoff for retries after a node was overloaded.
    pub retry: Backoff,
    /// Backoff for retries after no serving primary was found. A new topology, the table of nodes and
    /// primaries, ends the delay early.
    pub misrouted_retry: Backoff,
    /// A node is disconnected after this much silence if it still owes replies for a partition that has
    /// another primary by now.
    pub superseded_timeout_us: u64,
    /// Grace period after a broken stream, before operations are routed through another node. In most cases
    /// the stream is back by then, or a topology names another primary; the other node could only wait for
    /// the same.
    pub reconnect_grace_us: u64,
}
