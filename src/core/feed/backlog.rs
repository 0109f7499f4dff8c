//! Entries that the log in memory no longer has, on their way from disk to one subscriber (protocol rule 43).

use std::sync::Arc;

use embergrid_base::types::Position;

use crate::partition::{Entry, Log, LogRange};

/// The least bytes of entries that are read at a time. Those that a subscriber has no credits for are read again.
const PAGE_BYTES: usize = 4 << 10;

/// One subscriber's reads from disk.
#[derive(Debug, Default)]
pub(super) enum Backlog {
    /// Nothing is being read.
    #[default]
    Idle,
    /// These entries have to be read.
    Wanted(LogRange),
    /// The entries after this position are being read.
    Reading(Position),
    /// They have come.
    Page(Box<Log>),
    /// The disk does not have them.
    Gone,
}

impl Backlog {
    /// The log in which to read on after `read`; none while a page is awaited. If the disk lacks the entries too, it is the log
    /// in memory, which says that they are gone.
    pub(super) fn log<'a>(&'a mut self, read: Position, memory: &'a Log) -> Option<&'a Log> {
        match (memory.missing_after(read, PAGE_BYTES), &*self) {
            (None, _) | (_, Backlog::Gone) => *self = Backlog::Idle,
            (_, Backlog::Reading(_)) => {}
            (_, Backlog::Page(page)) if page.last().seq > read.seq => {}
            (Some(range), _) => *self = Backlog::Wanted(range),
        }
        match self {
            Backlog::Page(page) => Some(page),
            Backlog::Idle | Backlog::Gone => Some(memory),
            Backlog::Wanted(_) | Backlog::Reading(_) => None,
        }
    }

    /// Frees the page, if there is one.
    pub(super) fn drop_page(&mut self) {
        if matches!(self, Backlog::Page(_)) {
            *self = Backlog::Idle;
        }
    }

    /// The read that is to begin now.
    pub(super) fn take_wanted(&mut self) -> Option<LogRange> {
        let Backlog::Wanted(range) = *self else { return None };
        *self = Backlog::Reading(range.after);
        Some(range)
    }

    /// Takes the result of a read, unless it is that of an earlier one.
    pub(super) fn fill(&mut self, after: Position, entries: Vec<Arc<Entry>>) {
        if matches!(self, Backlog::Reading(awaited) if *awaited == after) {
            *self = Log::page(after, &entries).map_or(Backlog::Gone, |page| Backlog::Page(Box::new(page)));
        }
    }
}
