//! Messages between the primaries of different partitions: reads of context, and deliveries of events.

pub(super) mod exchange;
pub(super) mod inbox;
pub(super) mod outbox;
