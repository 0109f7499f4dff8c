//! Background work of a primary: late scores, reasons, expiry and eviction. Most of it is found in the
//! [`queues`](super::queues).

pub(super) mod eviction;
pub(super) mod expiration;
pub(super) mod explaining;
pub(super) mod idempotency_keys;
pub(super) mod idle_entities;
mod idle_rows;
mod incomplete_rows;
pub(super) mod rescoring;
mod scan_budget;
