//! The configured bounds on the messages, sessions, connections and queries of a node's clients.

use embergrid_client::wire::MAX_FRAME_BYTES;

/// Limits for clients.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The longest message, and the longest body of an HTTP request.
    pub frame_bytes: usize,
    /// The longest body of an HTTP request that holds a batch of rows, or tensors.
    pub batch_bytes: usize,
    /// The credit of a session, the long-lived stream of an SDK: the most operations that it may have between
    /// decoding and reply.
    pub session_operations: usize,
    /// The most bytes of those operations.
    pub session_bytes: usize,
    /// The longest busy polling for the next frame of a session, in microseconds.
    pub busy_poll_us: u32,
    /// The files of one model, in bytes.
    pub model_bytes: usize,
    /// Concurrent calls on one connection.
    pub calls: u32,
    /// Connections of all clients.
    pub connections: usize,
    /// The longest time of a query, in seconds.
    pub query_timeout_s: u32,
    /// A query that works this many milliseconds or longer is logged as slow. With 0, none is logged.
    pub slow_query_ms: u32,
    /// A write that takes this many milliseconds or longer is logged as slow. With 0, none is logged.
    pub slow_write_ms: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            frame_bytes: MAX_FRAME_BYTES,
            batch_bytes: 32 << 20,
            session_operations: 16_384,
            session_bytes: 16 << 20,
            busy_poll_us: 100,
            model_bytes: 512 << 20,
            calls: 256,
            connections: 10_000,
            query_timeout_s: 3_600,
            slow_query_ms: 1_000,
            slow_write_ms: 100,
        }
    }
}
