//! The state that a replica has in any role: rows, log, sessions, and their copy on disk.
//!
//! Every change of a partition is an `entry` of its log. An entry waits in the `tail` until it commits. Then
//! `state` applies it to the store, the `sessions` and the `window_states`, and the `log` retains it for a
//! while as `packed` bytes. `persistence` requests the writes to disk, and `snapshot` defines the parts in
//! which the whole state is saved or copied. `cuts` keeps earlier states for the backups that are being
//! taken. `positions`, `job_position` and `creation` define values that are stored with the rows.
//!
//! Nothing here knows the replica's role, or sends a message.

pub(super) mod creation;
pub(super) mod cuts;
pub(super) mod entry;
pub(super) mod job_position;
pub(super) mod log;
pub(super) mod packed;
pub(super) mod persistence;
pub(super) mod positions;
pub(super) mod queued_labels;
pub(super) mod sessions;
pub(super) mod snapshot;
pub(super) mod state;
pub(super) mod tail;
pub(super) mod window_states;
