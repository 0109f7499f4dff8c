//! Messages between the primaries of different partitions: reads of context, and deliveries of events.

pub(super) mod exchange;
pub(super) mod in_flight;
pub(super) mod inbox;
mod mark;
pub(super) mod outbox;
mod overlay;
mod pending;
mod reads;
pub(super) mod turns;

use super::{View, primary::log_writer::LogWriter};

/// Handles the messages of other partitions, and the outbox.
pub(crate) struct Exchanges<'a> {
    pub(crate) log: LogWriter<'a>,
    pub(crate) view: &'a View,
}
