//! Background work of a primary: late scores, reasons, expiry and eviction.

pub(super) mod eviction;
pub(super) mod expiration;
pub(super) mod expired_events;
pub(super) mod expiry_queue;
pub(super) mod explaining;
pub(super) mod idempotency_keys;
pub(super) mod idle_entities;
pub(super) mod idle_rows;
pub(super) mod incomplete_rows;
pub(super) mod queues;
pub(super) mod reasons_queue;
pub(super) mod rescore_queue;
pub(super) mod rescoring;
