//! Limits shared by client and server.

/// The maximum message size, in bytes, unless configured otherwise.
pub const MAX_FRAME_BYTES: usize = 4 << 20;

/// The maximum number of requests of one session that may be unanswered at once (protocol rule 11).
pub const MAX_OUTSTANDING: u32 = 4096;
