//! A primary's state for the context that it shares with other partitions.
//!
//! A write may read the *window state* (the summary of recent events) of an entity that lives in another
//! partition, and add an event to it. For example, a payment is stored with its card, but also counts for its
//! merchant. The partition of the write is the *source*, and the partition of the window state is the
//! *target*. The read happens before the write is scored. The event is delivered after the write has
//! committed.
//!
//! - `outbox` indexes the committed events that a source has yet to deliver.
//! - `inbox` holds the deliveries that a target has yet to acknowledge.
//! - `in_flight` keeps the state that reads leave at their target: the events that they have announced
//!   (`announced`, with the cache `overlay`), and the order of the reads of a batch (`ranks`).
//!
//! The messages themselves are handled in [`exchanges`](super::exchanges).

pub(super) mod announced;
pub(super) mod in_flight;
pub(super) mod inbox;
pub(super) mod outbox;
mod overlay;
pub(super) mod ranks;
