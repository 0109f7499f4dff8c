//! PURE: the change feed of one partition, which serves subscriptions from its committed entries (protocol
//! rule 26).
//!
//! A subscription is a continuous query: a snapshot of the rows that satisfy a predicate, then every change
//! to them. The worker that owns a partition's primary drives its [`Feed`]. At the other end,
//! [`FanIn`](crate::fan_in::FanIn) merges the feeds of all partitions.
//!
//! A subscriber reads the partition's log at its own pace. Nothing is buffered for it: it has only a position
//! in the log, and *credits*. These are a flow control window that counts bytes, so the data in flight is
//! bounded however long the rows are. A subscriber that keeps up gets an entry in the tick that commits it.
//! For a slow one, the log is the buffer. If the log is trimmed past its position, it is told of the
//! *overrun* and starts again from a fresh snapshot.
//!
//! A subscriber that has read the whole log costs nothing until an entry concerns it. It waits in an
//! [index](index), and learns its position from the *bookmarks* in [heartbeats](Heartbeat). A bookmark
//! advances a position without any event.
//!
//! A snapshot is scanned one shard of the store at a time, each between two entries, so the feed knows which
//! changes the rows of a shard already show. The rows of each shard are followed by the later changes to the
//! shards scanned so far. After [`Message::SnapshotEnd`], every change is sent once, in order.
//!
//! Architecture invariants:
//! - A message about changes covers a range `(after, upto]` that begins where the last one ended, so a
//!   filtered stream proves that it has no gap.
//! - `added` and `removed` mean entering and leaving the predicate, whatever happened to the row.
//! - For a subscriber that lacks credits, the feed keeps at most the rows of one scanned shard.
//! - Predicates are evaluated on the thread that writes rows. So the feed works in time slices with a budget
//!   of *steps*, each about a nanosecond of work, and leaves the rest for the next slice.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod backlog;
mod event;
mod filter;
mod index;
mod partition_set;
mod reading;
mod scan;
mod subscriber;
#[cfg(test)]
mod tests;
mod token;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Error, Position, Timestamp};
pub use event::{Delivery, Event, EventKind, EventKinds, Heartbeat, Message};
pub use partition_set::PartitionSet;
use serde::{Deserialize, Serialize};
pub use token::{MAX_TOKEN_BYTES, Token, TokenKey};

use self::{
    backlog::{Backlog, DiskReads},
    index::{Index, Unpacked},
    subscriber::{State, Subscriber},
};
use crate::{
    filter::RowFilter,
    partition::{Entry, Gone, Log, LogRange, View},
    store::Reader,
};

/// The cost in steps of serving a subscriber once, in addition to the cost of its rows.
const SERVE_STEPS: u64 = 300;

/// Names a subscription on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SubscriberId(pub u64);

/// The starting point of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// With the rows as they are.
    Snapshot,
    /// With the next change.
    Now,
    /// With the first change at or after this cluster time. It is an overrun if the log in memory does not
    /// reach back that far.
    Since(Timestamp),
    /// With the change after this position.
    After(Position),
}

/// An input of a feed.
#[derive(Debug)]
pub enum Input {
    /// A subscription begins. It replaces any earlier one of the same name.
    Subscribe {
        /// Its name.
        id: SubscriberId,
        /// A number that [`Message::Opened`] repeats.
        attempt: u32,
        /// Selects the rows.
        filter: RowFilter,
        /// The kinds of events to send.
        kinds: EventKinds,
        /// The starting point.
        start: Start,
        /// The initial credits, see [`Event::cost`].
        credits: u32,
        /// The part of these credits that a snapshot may use. The rest follows when the snapshot is complete.
        snapshot_credits: u32,
    },
    /// A subscriber grants more credits.
    Credit {
        /// Its name.
        id: SubscriberId,
        /// The additional credits.
        credits: u32,
    },
    /// The result of a read from [`Feed::take_read`].
    LogRead {
        /// The position before the entries.
        after: Position,
        /// As many of them as the disk has.
        entries: Vec<Arc<Entry>>,
    },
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

/// The state of the partition that a feed reads, and the budget for reading it.
pub struct FeedInput<'a> {
    /// The committed entries that are retained in memory.
    pub log: &'a Log,
    /// The rows as of the last committed entry.
    pub reader: &'a Reader,
    /// The compiled catalog, whose schemas decode the rows. The feed reads nothing while this is older than
    /// the catalog of the last entry.
    pub view: &'a View,
    /// The budget of this time slice. Work beyond it is left for the next one: see [`Feed::has_work`].
    pub steps: &'a StepBudget,
}

/// Whether the view is recent enough to decode the log. A node may receive entries before the catalog under
/// which they were written.
fn is_readable(log: &Log, view: &View) -> bool {
    view.version >= log.catalog()
}

/// A feed's share of a [`Heartbeat`].
#[derive(Debug)]
pub struct Progress {
    /// The position that the waiting subscribers have reached; `None` if they all know it already.
    pub bookmark: Option<Position>,
    /// The subscribers that do not wait, and to which the bookmark therefore does not apply.
    pub behind: Vec<SubscriberId>,
}

/// The subscriptions of one partition.
///
/// No input visits all subscribers. Each is in one [`State`], and only those that are ready are served.
#[derive(Debug, Default)]
pub struct Feed {
    subscribers: BTreeMap<SubscriberId, Box<Subscriber>>,
    /// The ready subscribers, in the order in which they will be served. Cancelled ones may still be listed.
    ready: VecDeque<SubscriberId>,
    /// The subscribers that lack credits or entries from disk, or whose snapshot cannot go on yet.
    paused: BTreeSet<SubscriberId>,
    /// The waiting subscribers, which have read the whole log.
    index: Index,
    /// The last entry that has been looked up in the index. The waiting subscribers need no entry up to here.
    matched: Position,
    /// The position in the last bookmark for the waiting subscribers.
    bookmark: Position,
    /// The number of such bookmarks so far. It tells whether one was sent while a subscriber waited.
    bookmarks: u64,
    /// Whether the feed has had a time slice since that bookmark.
    has_advanced: bool,
    reads: DiskReads,
    /// Whether the replica has a log on disk, which may reach further back than the one in memory.
    is_durable: bool,
}

impl Feed {
    /// Creates a feed without subscribers. `is_durable` says whether the replica also keeps its log on disk.
    pub fn new(is_durable: bool) -> Self {
        Feed { is_durable, ..Feed::default() }
    }

    /// The entries that have to be read from disk for subscribers that are behind. There is no further read
    /// until [`Input::LogRead`] has answered this one.
    pub fn take_read(&mut self) -> Option<LogRange> {
        self.reads.begin()
    }

    /// Takes one input. The work that follows from it is left to [`Feed::advance`].
    pub fn handle(&mut self, input: Input, source: &FeedInput<'_>, effects: &mut Vec<Effect>) {
        match input {
            Input::Subscribe { id, attempt, mut filter, kinds, start, credits, snapshot_credits } => {
                // The feed may still have an earlier attempt of this subscriber.
                self.cancel(id);
                if let Err(error) = filter.catch_up(source) {
                    effects.push(Effect::End { to: id, error });
                    return;
                }

                effects.push(Effect::Deliver { to: id, message: Message::Opened { attempt } });
                let mut subscriber = Subscriber::new(filter, kinds, start, credits, self.is_durable, source);
                subscriber.snapshot_window = snapshot_credits;

                if matches!(start, Start::Now | Start::Since(_))
                    && let Some(first) = subscriber.position()
                {
                    // Send the starting position, without which the subscriber could not resume.
                    let message = Message::Changes { after: first, upto: first, events: Vec::new() };
                    effects.push(Effect::Deliver { to: id, message });
                }

                self.subscribers.insert(id, Box::new(subscriber));
                self.ready.push_back(id);
            }
            Input::Credit { id, credits } => {
                let Some(subscriber) = self.subscribers.get_mut(&id) else { return };
                subscriber.credit(credits);

                // More credits may have been used while these were in flight. A subscriber that is behind is
                // asked after it has been served instead, so that one round trip brings back its whole
                // window.
                if matches!(subscriber.state, State::Waiting { .. })
                    && let Some(message) = subscriber.ask_for_credits()
                {
                    effects.push(Effect::Deliver { to: id, message });
                }
                self.resume(id);
            }
            Input::LogRead { after, entries } => {
                for (id, backlog) in self.reads.finish(after, &entries) {
                    if let Some(subscriber) = self.subscribers.get_mut(&id) {
                        subscriber.backlog = Some(backlog);
                        self.resume(id);
                    }
                }
            }
        }
    }

    /// Ends a subscription, if it exists.
    pub fn cancel(&mut self, id: SubscriberId) {
        let Some(subscriber) = self.subscribers.remove(&id) else { return };
        if self.subscribers.is_empty() {
            // An idle feed gets no time slices and no heartbeats that would free its index.
            *self = Feed::new(self.is_durable);
            return;
        }

        if let Some(Backlog::Wanted(range)) = subscriber.backlog {
            self.reads.cancel(id, range);
        }
        match subscriber.state {
            // Its id stays in the queue, where `serve` skips it.
            State::Ready => {}
            State::Paused => {
                self.paused.remove(&id);
            }
            State::Waiting { .. } => self.index.remove(id, &subscriber.filter),
        }
    }

    /// Whether [`Feed::advance`] has work: new entries, or subscribers that are ready.
    pub fn has_work(&self, log: &Log, view: &View) -> bool {
        !self.is_idle() && is_readable(log, view) && (!self.ready.is_empty() || self.matched != log.last())
    }

    /// Runs one time slice: wakes the subscribers of newly committed entries, and serves the ready ones as
    /// far as the budget goes.
    pub fn advance(&mut self, source: &FeedInput<'_>, effects: &mut Vec<Effect>) {
        if !self.has_work(source.log, source.view) {
            return;
        }
        self.has_advanced = true;

        let mut unpacked = Unpacked::new();
        self.match_entries(source, &mut unpacked);

        while !source.steps.is_exhausted()
            && let Some(id) = self.ready.pop_front()
        {
            self.serve(id, source, &mut unpacked, effects);
        }

        // Signatures, the Bloom filters by which entries are skipped, only help subscribers that are catching
        // up.
        if self.ready.is_empty() {
            self.index.clear_signatures();
        }
    }

    /// Reports the progress of the subscribers for a heartbeat. Those that are behind get a bookmark of their
    /// own, as an effect.
    pub fn heartbeat(&mut self, effects: &mut Vec<Effect>) -> Progress {
        self.index.shrink();

        let mut behind = Vec::new();
        for id in self.ready.iter().chain(&self.paused) {
            let Some(subscriber) = self.subscribers.get_mut(id) else { continue };
            // The queue may list an id from an earlier attempt of a subscriber that waits by now.
            if matches!(subscriber.state, State::Waiting { .. }) {
                continue;
            }

            behind.push(*id);
            if let Some(message) = subscriber.bookmark() {
                effects.push(Effect::Deliver { to: *id, message });
            }
        }

        // Some pauses end without an input, such as that of a snapshot which waits for expired rows to be
        // removed. So every heartbeat retries the paused subscribers that have credits.
        for id in &behind {
            if self.subscribers.get(id).is_some_and(|subscriber| subscriber.has_credits()) {
                self.resume(*id);
            }
        }

        if !mem::take(&mut self.has_advanced) {
            return Progress { bookmark: None, behind };
        }
        self.bookmark = self.matched;
        self.bookmarks += 1;
        Progress { bookmark: Some(self.bookmark), behind }
    }

    /// Ends every subscription.
    pub fn close(&mut self, error: &Error, effects: &mut Vec<Effect>) {
        let closed = mem::replace(self, Feed::new(self.is_durable));
        for id in closed.subscribers.into_keys() {
            effects.push(Effect::End { to: id, error: error.clone() });
        }
    }

    /// Whether there are no subscribers.
    pub fn is_idle(&self) -> bool {
        self.subscribers.is_empty()
    }

    /// Looks up the new entries in the index, and wakes the subscribers that it finds.
    ///
    /// This is charged to the budget, but not cut short by it. It costs less than committing the entries did,
    /// and if the log were trimmed past `matched`, all waiting subscribers would be overrun at once.
    fn match_entries(&mut self, source: &FeedInput<'_>, unpacked: &mut Unpacked) {
        let mut found = Vec::new();
        match source.log.after(self.matched) {
            Ok(seqs) => {
                for seq in seqs {
                    if !self.index.has_waiting() {
                        break;
                    }
                    let Some(entry) = source.log.get(seq) else { break };
                    let position = entry.position;

                    self.index.find(&entry, source, &mut found);
                    if !found.is_empty() {
                        unpacked.insert(seq, entry);
                    }

                    // A woken subscriber reads on after `matched`, so that may pass this entry only after the
                    // wake-up.
                    for id in found.drain(..) {
                        self.wake(id);
                    }
                    self.matched = position;
                }
            }
            Err(Gone) => {
                // The missed entries may concern any subscriber. Each reads them from disk, or is told of the
                // overrun.
                found.extend(self.index.waiting());
                for id in found {
                    self.wake(id);
                }
            }
        }

        self.matched = source.log.last();
    }

    /// Makes a waiting subscriber ready to read the entries after `matched`.
    fn wake(&mut self, id: SubscriberId) {
        let Some(subscriber) = self.subscribers.get_mut(&id) else { return };
        let State::Waiting { bookmarks } = subscriber.state else { return };

        self.index.remove(id, &subscriber.filter);

        // A bookmark that was sent during the wait has moved the position that the subscriber knows.
        let has_got_bookmark = bookmarks < self.bookmarks;
        subscriber.end_wait(self.matched, has_got_bookmark.then_some(self.bookmark));

        subscriber.state = State::Ready;
        self.ready.push_back(id);
    }

    /// Makes a paused subscriber ready.
    fn resume(&mut self, id: SubscriberId) {
        if self.paused.remove(&id)
            && let Some(subscriber) = self.subscribers.get_mut(&id)
        {
            subscriber.state = State::Ready;
            self.ready.push_back(id);
        }
    }

    /// Serves a ready subscriber, and moves it to its next state.
    fn serve(
        &mut self,
        id: SubscriberId,
        source: &FeedInput<'_>,
        unpacked: &mut Unpacked,
        effects: &mut Vec<Effect>,
    ) {
        let Some(subscriber) = self.subscribers.get_mut(&id) else { return };
        if subscriber.state != State::Ready {
            return;
        }

        let mut entries = self.index.entries(&subscriber.filter, unpacked);
        let served = subscriber.serve(source, &mut entries);
        source.steps.spend(SERVE_STEPS);
        effects.extend(served.messages.into_iter().map(|message| Effect::Deliver { to: id, message }));

        if let Some(error) = served.end {
            self.cancel(id);
            effects.push(Effect::End { to: id, error });
        } else if served.is_interrupted {
            // Round robin: the subscriber that has exhausted this time slice comes last in the next one.
            self.ready.push_back(id);
        } else if subscriber.is_caught_up(source) {
            subscriber.state = State::Waiting { bookmarks: self.bookmarks };
            self.index.insert(id, &subscriber.filter);
        } else {
            if let Some(Backlog::Wanted(range)) = subscriber.backlog {
                self.reads.request(id, range);
            }
            subscriber.state = State::Paused;
            self.paused.insert(id);
        }
    }
}
