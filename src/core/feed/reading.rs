//! Builds one message from rows or log entries.

use std::mem;

use embergrid_base::mutant::Mutant;
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Error, Position, Result};
use smallvec::SmallVec;

use super::{Event, EventKinds, Source, event::cost, index::Entries, subscriber::Rows};
use crate::{filter::RowFilter, partition::Change};

/// A message that has this many events takes no further entry or row; the events of one entry stay together.
const EVENTS_A_MESSAGE: usize = 256;
/// A message that holds this many bytes takes no further entry or row.
const BYTES_A_MESSAGE: usize = 256 << 10;
/// The steps to read a change of another map.
const READ_STEPS: u64 = 20;

/// The events of one message.
#[derive(Debug)]
pub(super) struct Batch<'a> {
    pub(super) events: Vec<Event>,
    /// Changes of other kinds are left out.
    kinds: EventKinds,
    bytes: usize,
    /// The credits that are left.
    credits: u32,
    /// The cost of the next row or entry, if it exceeds the remaining credits.
    pub(super) unaffordable: Option<u32>,
    /// The remaining budget of the feed's turn.
    steps: &'a StepBudget,
}

/// The progress within an entry when a turn ended: one entry of a job changes many rows.
#[derive(Debug, Default)]
pub(super) struct Partial {
    changes: usize,
    events: SmallVec<[Event; 1]>,
}

/// The result of reading the log.
#[derive(Debug)]
pub(super) enum Reading {
    /// Up to this entry, included.
    UpTo(Position),
    /// Up to this entry; the one after it ends the subscription.
    Ended(Position, Error),
    /// Entries in between are gone.
    Gone,
}

impl<'a> Batch<'a> {
    /// A message for a subscriber with these credits.
    pub(super) fn new(kinds: EventKinds, credits: u32, steps: &'a StepBudget) -> Self {
        Batch { events: Vec::new(), kinds, bytes: 0, credits, unaffordable: None, steps }
    }

    /// Adds rows of a snapshot until the message is full or the turn is over. False if there was none left.
    pub(super) fn fill(&mut self, filter: &RowFilter, rows: &mut Rows) -> Result<bool> {
        if rows.as_slice().is_empty() {
            return Ok(false);
        }
        while !self.is_full()
            && let Some(row) = rows.as_slice().first()
        {
            if !self.push(filter.snapshot(row, self.steps)?) {
                break;
            }
            rows.next();
        }
        Ok(true)
    }

    /// Adds the changes after `from` that the subscriber has not seen, until the message is full or the turn
    /// is over. `partial` is the progress within the first entry.
    pub(super) fn read(
        &mut self,
        filter: &mut RowFilter,
        partial: &mut Partial,
        source: &Source<'_>,
        entries: &mut Entries<'_>,
        from: Position,
        is_unseen: impl Fn(&Change) -> bool,
    ) -> Reading {
        let Partial { changes: mut skip, mut events } = mem::take(partial);
        let Ok(seqs) = source.log.after(from) else { return Reading::Gone };
        let position = |seq| source.log.position_at(seq).unwrap_or(from);

        let mut read = from.seq;
        for seq in seqs {
            if self.is_full() && !Mutant::SkipsWhatDoesNotFit.is_on() {
                break;
            }
            if self.is_full() || (skip == 0 && entries.can_skip(source, seq)) {
                read = seq;
                continue;
            }

            let Some(entry) = entries.get(source.log, seq) else { return Reading::Gone };
            if entry.changes.is_empty() {
                self.steps.spend(READ_STEPS);
            }
            let first = mem::take(&mut skip);
            for (number, change) in entry.changes.iter().enumerate().skip(first) {
                // The first change is always read, so that even the shortest turn makes progress.
                if self.steps.is_exhausted() && number > first {
                    *partial = Partial { changes: number, events };
                    return Reading::UpTo(position(read));
                }
                let emit = |event: Event| {
                    if self.kinds.contains(event.kind) || event.failure.is_some() {
                        events.push(event);
                    }
                };
                let result = match change {
                    Change::Catalog(catalog) => filter.follow(catalog, source.view),
                    change if is_unseen(change) => filter.events(change, entry.position, self.steps, emit),
                    _ => Ok(()),
                };
                self.steps.spend(READ_STEPS);
                if let Err(error) = result {
                    return Reading::Ended(position(read), error);
                }
            }
            if !self.push(mem::take(&mut events)) {
                break;
            }
            read = seq;
        }
        Reading::UpTo(position(read))
    }

    fn is_full(&self) -> bool {
        self.events.len() >= EVENTS_A_MESSAGE
            || self.bytes >= BYTES_A_MESSAGE
            || self.credits == 0
            || self.steps.is_exhausted()
    }

    /// Adds events that must stay together. Returns false if they cost more than the remaining credits.
    fn push(&mut self, events: impl IntoIterator<Item = Event>) -> bool {
        let first = self.events.len();
        self.events.extend(events);
        let cost = cost(&self.events[first..]);
        let Some(left) = self.credits.checked_sub(cost) else {
            self.events.truncate(first);
            self.unaffordable = Some(cost);
            return false;
        };
        self.credits = left;
        let size = |event: &Event| size_of::<Event>() + event.row_bytes();
        self.bytes += self.events[first..].iter().map(size).sum::<usize>();
        true
    }

    /// The credits that the events leave.
    pub(super) fn left(&self) -> u32 {
        self.credits
    }
}
