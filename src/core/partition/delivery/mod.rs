//! A primary's state for the context that it shares with other partitions: reads, and deliveries of events.
//!
//! The `outbox` indexes the events that leave, and the `inbox` holds those that arrive. `in_flight` keeps
//! what reads leave at their target: the announced events (`pending`, with the cache `overlay`) and the order
//! of a batch's reads (`turns`). The messages themselves are handled in [`exchanges`](super::exchanges).

pub(super) mod in_flight;
pub(super) mod inbox;
pub(super) mod outbox;
mod overlay;
pub(super) mod pending;
pub(super) mod turns;
