//! The state that a replica has in any role: rows, log, sessions, and their copy on disk.
//!
//! `state` applies committed entries (`entry`) to the store, the `sessions` and the `window_states`. Entries
//! wait in the `tail` until they commit, and are retained in the `log` afterwards, as `packed` bytes.
//! `persistence` requests the writes to disk. Nothing here knows the replica's role, or sends a message.

pub(super) mod creation;
pub(super) mod entry;
pub(super) mod job_position;
pub(super) mod log;
pub(super) mod packed;
pub(super) mod persistence;
pub(super) mod positions;
pub(super) mod sessions;
pub(super) mod snapshot;
pub(super) mod state;
pub(super) mod tail;
pub(super) mod window_states;
