//! Limits shared by client and server.

/// The maximum message size, in bytes, unless configured otherwise.
pub const MAX_FRAME_BYTES: usize = 4 << 20;

/// The maximum size of a session's update that has parameters, in bytes. Decoded, they take up to 40 times as
/// much.
pub const MAX_EXECUTE_BYTES: usize = 128 << 10;

/// The maximum number of requests of one session that may be unanswered at once (protocol rule 11).
pub const MAX_OUTSTANDING: u32 = 4096;

/// The maximum size of an encoded `SqlRequest` in a session, in bytes. Decoding it takes no more than one
/// time slice of the session.
pub const MAX_STATEMENT_BYTES: usize = 64 << 10;
