//! PURE: subscriptions over committed entries (protocol rule 26).
//!
//! A subscriber reads the partition's log at its own pace: it holds a position in the log and credits, and nothing is
//! buffered for it. While it keeps up, entries reach it in the tick that committed them; when it is slow, the log is
//! its buffer; when the log has moved past its position, it is told of the overrun and starts from a fresh snapshot.
//! Credits count bytes, so that what is on its way to a subscriber is bounded however long the rows are.
//!
//! A snapshot is scanned one shard at a time, each between two entries, so that the feed knows for every shard
//! the seq at which it was scanned. Changes that came in meanwhile follow each shard, but for those that its scan
//! already showed; then the marker; from there on every change, once, in order.
//!
//! Architecture invariants:
//! - A message about changes covers a range `(after, upto]` that begins where the last one ended, so a filtered
//!   stream proves that it has no gap.
//! - `added` and `removed` mean entering and leaving the predicate, whatever happened to the row.
//! - Nothing is kept for a subscriber that lacks credits but the rows of one scanned shard.
//! - Conditions run in the thread that writes rows. So a turn of the feed has a step budget, and goes on in the next one.

mod backlog;
mod event;
mod filter;
mod reading;
mod scan;
mod subscriber;
#[cfg(test)]
mod tests;
mod token;
mod unpacked;

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

pub use event::{Event, EventKind, EventKinds, Message};
pub use token::{MAX_TOKEN_BYTES, Token, TokenKey};
use unpacked::Unpacked;

use crate::{
    expr::StepBudget,
    filter::RowFilter,
    partition::{Entry, Log, LogRange, View},
    store::Reader,
};
use embergrid_base::types::{Error, Position};
use subscriber::Subscriber;

/// Names a subscription on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriberId(pub u64);

/// The starting point of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// With the rows as they are.
    Snapshot,
    /// With the next change.
    Now,
    /// With the change after this position.
    After(Position),
}

/// An input of a feed.
#[derive(Debug)]
pub enum Input {
    /// A subscription begins.
    Subscribe {
        /// Its name.
        id: SubscriberId,
        /// Selects the rows.
        filter: RowFilter,
        /// The kinds of events to send.
        kinds: EventKinds,
        /// The starting point.
        start: Start,
        /// The initial credits, see [`Event::cost`].
        credits: u32,
    },
    /// A subscriber grants more credits.
    Credit {
        /// Its name.
        id: SubscriberId,
        /// The additional credits.
        credits: u32,
    },
    /// A subscription ends.
    Cancel {
        /// Its name.
        id: SubscriberId,
    },
    /// The result of a read from [`Feed::take_reads`].
    LogRead {
        /// The subscriber.
        id: SubscriberId,
        /// The position before the entries.
        after: Position,
        /// As many of them as the disk has.
        entries: Vec<Arc<Entry>>,
    },
    /// Sends idle subscribers their current position.
    Bookmark,
}

/// An action that the caller carries out for a feed.
#[derive(Debug)]
pub enum Effect {
    /// Send a message to a subscriber.
    Deliver {
        /// The subscriber.
        to: SubscriberId,
        /// The message.
        message: Message,
    },
    /// The subscription is over.
    End {
        /// The subscriber.
        to: SubscriberId,
        /// The reason.
        error: Error,
    },
}

/// The committed entries and rows of the partition, which a feed reads.
pub struct Source<'a> {
    /// The retained entries.
    pub log: &'a Log,
    /// Rows as of the last entry.
    pub reader: &'a Reader,
    /// The catalog that reads them: at least that of the last entry, or nothing is read.
    pub view: &'a View,
    /// The budget of this turn. Work beyond it is left for the next one: see [`Feed::is_interrupted`].
    pub steps: &'a StepBudget,
}

impl Source<'_> {
    /// A node may hear of entries before it hears of the catalog under which they were written.
    fn is_readable(&self) -> bool {
        self.view.version >= self.log.catalog()
    }
}

/// The subscriptions of one partition.
#[derive(Debug, Default)]
pub struct Feed {
    subscribers: BTreeMap<SubscriberId, Subscriber>,
    /// The subscriber that the next turn begins with, if the last turn did not serve all.
    next: Option<SubscriberId>,
    /// Older entries may be on disk.
    is_durable: bool,
}

impl Feed {
    /// For a replica that keeps its log on disk too, or does not.
    pub fn new(is_durable: bool) -> Self {
        Feed { is_durable, ..Feed::default() }
    }

    /// The entries that have to be read from disk for subscribers that are behind.
    pub fn take_reads(&mut self) -> impl Iterator<Item = (SubscriberId, LogRange)> {
        self.subscribers
            .iter_mut()
            .filter_map(|(id, subscriber)| Some((*id, subscriber.backlog.as_mut()?.take_wanted()?)))
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input, source: &Source<'_>, effects: &mut Vec<Effect>) {
        match input {
            Input::Subscribe { id, mut filter, kinds, start, credits } => {
                if let Err(error) = filter.catch_up(source) {
                    effects.push(Effect::End { to: id, error });
                    return;
                }
                if start == Start::Now {
                    // Send the starting position, without which the subscriber could not resume.
                    let (after, upto) = (source.log.last(), source.log.last());
                    let message = Message::Changes { after, upto, events: Vec::new() };
                    effects.push(Effect::Deliver { to: id, message });
                }
                self.subscribers
                    .insert(id, Subscriber::new(filter, kinds, start, credits, self.is_durable, source));
                self.serve(id, source, effects);
            }
            Input::Credit { id, credits } => {
                if let Some(subscriber) = self.subscribers.get_mut(&id) {
                    subscriber.credit(credits);
                    self.serve(id, source, effects);
                }
            }
            Input::LogRead { id, after, entries } => {
                if let Some(backlog) =
                    self.subscribers.get_mut(&id).and_then(|subscriber| subscriber.backlog.as_mut())
                {
                    backlog.fill(after, entries);
                    self.serve(id, source, effects);
                }
            }
            Input::Cancel { id } => {
                self.subscribers.remove(&id);
            }
            Input::Bookmark => {
                // Entries that a new primary commits before it serves cannot be read at that time, and no later commit
                // may follow to deliver them.
                self.advance(source, effects);
                for (id, subscriber) in &mut self.subscribers {
                    let bookmark = subscriber.bookmark();
                    effects.extend(bookmark.map(|message| Effect::Deliver { to: *id, message }));
                }
            }
        }
    }

    /// Delivers newly committed entries to the subscribers that wait for them.
    pub fn advance(&mut self, source: &Source<'_>, effects: &mut Vec<Effect>) {
        let first = self.next.take();
        let (mut next, mut last) = (None, None);
        let mut unpacked = Unpacked::default();
        let mut serve = |id: SubscriberId, subscriber: &mut Subscriber| {
            // Round robin: the subscriber that exhausts this turn comes last in the next one.
            let resume_at = if source.steps.is_exhausted() { &mut next } else { &mut last };
            let served = subscriber.serve(source, &mut unpacked);
            if served.is_interrupted {
                resume_at.get_or_insert(id);
            }
            keep(id, served, effects)
        };
        self.subscribers.retain(|id, subscriber| Some(*id) < first || serve(*id, subscriber));
        if first.is_some() {
            self.subscribers.retain(|id, subscriber| Some(*id) >= first || serve(*id, subscriber));
        }
        self.next = next.or(last);
    }

    /// Whether the last turn ran out of budget. If so, call [`Feed::advance`] again.
    pub fn is_interrupted(&self) -> bool {
        self.next.is_some()
    }

    /// Ends every subscription.
    pub fn close(&mut self, error: &Error, effects: &mut Vec<Effect>) {
        let ended = std::mem::take(&mut self.subscribers).into_keys();
        effects.extend(ended.map(|to| Effect::End { to, error: error.clone() }));
        self.next = None;
    }

    /// Whether there are no subscribers.
    pub fn is_idle(&self) -> bool {
        self.subscribers.is_empty()
    }

    fn serve(&mut self, id: SubscriberId, source: &Source<'_>, effects: &mut Vec<Effect>) {
        let Some(subscriber) = self.subscribers.get_mut(&id) else { return };
        let served = subscriber.serve(source, &mut Unpacked::default());
        if served.is_interrupted {
            self.next.get_or_insert(id);
        }
        if !keep(id, served, effects) {
            self.subscribers.remove(&id);
        }
    }
}

/// Turns the result of serving a subscriber into effects. Returns false if the subscription has ended.
fn keep(id: SubscriberId, served: subscriber::Served, effects: &mut Vec<Effect>) -> bool {
    let subscriber::Served { messages, end, .. } = served;
    effects.extend(messages.into_iter().map(|message| Effect::Deliver { to: id, message }));
    let goes_on = end.is_none();
    effects.extend(end.map(|error| Effect::End { to: id, error }));
    goes_on
}
