//! Limits shared by client and server.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

/// The maximum message size, in bytes, unless configured otherwise. It holds the longest row that a write may
/// have, also with its bytes as base64.
pub const MAX_FRAME_BYTES: usize = 16 << 20;

/// The maximum size, in bytes, of a SQL update with parameters that is sent on a session. Decoded parameters
/// take up to 40 times as much memory.
pub const MAX_EXECUTE_BYTES: usize = 128 << 10;

/// The maximum number of requests of one session that may be unanswered at once (protocol rule 11).
pub const MAX_OUTSTANDING: u32 = 4096;

/// The maximum size of an encoded `SqlRequest` in a session, in bytes. Decoding it takes no more than one
/// time slice, the time for which a session may work before other tasks of its thread run.
pub const MAX_STATEMENT_BYTES: usize = 64 << 10;

/// Whether a call or a request with so many rows is a *bulk call*. Nobody waits for a single one of its rows, so
/// a node lets other requests go first. The limit is above the candidates that a ranking usually scores at once.
/// The Java SDK cuts its longer calls into requests of this length, and keeps shared requests below it.
pub fn is_bulk_call(rows: usize) -> bool {
    rows >= 1_000
}
