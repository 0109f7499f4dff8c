//! Handles the messages between the primaries of different partitions, on the state in
//! [`delivery`](super::delivery).
//!
//! `reads` answers reads of context, and `inquiries` confirms the events that such reads have announced.
//! `send` and `receive` are the two ends of a delivery, and the `mark` tells the receiver which events it has
//! folded.

mod inquiries;
mod mark;
mod reads;
mod receive;
mod send;

use crate::partition::{commit::log_writer::LogWriter, view::View};

/// Handles the messages of other partitions, and the outbox.
pub(crate) struct Exchanges<'a> {
    pub(crate) log: LogWriter<'a>,
    pub(crate) view: &'a View,
}
