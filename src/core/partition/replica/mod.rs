//! The state that a replica has in any role: rows, log, sessions, and their copy on disk.

pub(super) mod account;
pub(super) mod core;
pub(super) mod creation;
pub(super) mod dormant;
pub(super) mod entry;
pub(super) mod env;
pub(super) mod log;
pub(super) mod packed;
pub(super) mod persistence;
pub(super) mod sessions;
pub(super) mod state;
pub(super) mod tail;
pub(super) mod window_states;
