//! The background work of a primary: late scores, the reasons for scores, expiry and eviction.
//!
//! No client waits for this work, and each step of it is bounded so that a tick stays short. Most of it is
//! taken from the [`queues`](super::queues). Every change is a log entry, so backups do none of the work
//! themselves.

pub(super) mod eviction;
pub(super) mod expiration;
pub(super) mod explaining;
pub(super) mod idempotency_keys;
pub(super) mod idle_entities;
mod idle_rows;
mod incomplete_rows;
pub(super) mod rescoring;
mod scan_budget;
