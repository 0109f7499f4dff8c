//! One subscription in one partition: its position in the log, and its flow control. The *feed*, which
//! schedules all subscribers of the partition, calls [`Subscriber::serve`] whenever the subscriber may have
//! something to receive.
//!
//! A subscriber first gets a snapshot of the rows, unless it resumes from a position, and then follows the
//! log. If the log no longer reaches back to its position, which is an *overrun*, it begins again with a
//! snapshot.
//!
//! Flow control is by *credits*, which count bytes. The subscriber grants a *window* of them, each event
//! costs some, and the subscriber returns the used ones when it is asked to. A row or entry that costs more
//! than the whole window needs a *loan*: the feed asks for the missing credits with [`Message::Blocked`], and
//! gives back those that it does not spend with [`Message::Unused`].
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{mem, vec};

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, Position};

use super::{
    EventKind, EventKinds, FeedInput, Message, Start,
    backlog::Backlog,
    index::Entries,
    reading::{Batch, Partial, Reading},
    scan::Scan,
};
use crate::{
    filter::RowFilter,
    store::{NotServing, Record},
};

/// A subscriber is asked to return its credits once it has used this fraction of its window, a quarter.
/// Returning them for each message would cost as much as the delivery. Waiting until they run out would stall
/// the events for a round trip.
const RETURN_DIVISOR: u32 = 4;

/// One subscriber of one partition.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) filter: RowFilter,
    kinds: EventKinds,
    pub(super) state: State,
    /// Its remaining credits, see [`Event::cost`](super::Event::cost).
    credits: u32,
    /// The credits that it has once it has returned those of all messages.
    window: u32,
    /// The narrower window that applies during a snapshot.
    pub(super) snapshot_window: u32,
    /// The credits that were taken out of the window for the snapshot. They are added again at its end.
    withheld: u32,
    /// Whether the subscriber has been asked to return credits, and has given none since.
    is_asked: bool,
    /// Whether the next row or entry has cost more than its credits, and it has given none since.
    is_blocked: bool,
    /// The loan: the credits beyond its window that it was asked for, less those spent since.
    borrowed: u32,
    phase: Phase,
    /// The progress within the next entry, if a time slice has ended in the middle of it.
    partial: Partial,
    /// Its access to the entries on disk; `None` if the replica keeps nothing on disk.
    pub(super) backlog: Option<Backlog>,
}

/// The place of a subscriber in its feed's schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It has work to do, and is queued to be served.
    Ready,
    /// It cannot go on yet: it needs credits or entries from disk, or its snapshot waits.
    Paused,
    /// It has read the whole log, and waits in the index for an entry that concerns it. Its positions are not
    /// updated meanwhile.
    Waiting {
        /// The number of bookmarks (new positions without events) that the feed had sent when the wait began.
        bookmarks: u64,
    },
}

/// The phase of a subscription.
#[derive(Debug)]
enum Phase {
    /// The snapshot is yet to begin. If `overrun` is set, the subscriber is first told that it has missed
    /// changes.
    Beginning { overrun: bool },
    /// The snapshot is being sent.
    Scanning(Scan),
    /// The subscriber follows the log. `sent` is the last position that it was sent. The entries from there
    /// up to `read` are known not to concern it.
    Following { sent: Position, read: Position },
}

/// The result of serving a subscriber once.
#[derive(Debug, Default)]
pub(super) struct Served {
    pub(super) messages: Vec<Message>,
    /// The error that ends the subscription, if there is one.
    pub(super) end: Option<Error>,
    /// The time slice ended before everything was sent.
    pub(super) is_interrupted: bool,
}

/// The outcome of one step in serving a subscriber.
enum Next {
    /// There may be more to send.
    Continue,
    /// Nothing can be sent until more entries, credits or a page from disk arrive, or the snapshot may go on.
    Stop,
}

impl Subscriber {
    pub(super) fn new(
        filter: RowFilter,
        kinds: EventKinds,
        start: Start,
        credits: u32,
        is_durable: bool,
        source: &FeedInput<'_>,
    ) -> Self {
        let head = source.log.last();
        let phase = match start {
            Start::Snapshot => Phase::Beginning { overrun: false },
            Start::Now => Phase::Following { sent: head, read: head },
            Start::Since(time) => match source.log.position_before(time) {
                Some(position) => Phase::Following { sent: position, read: position },
                None => Phase::Beginning { overrun: true },
            },
            // A replica with a disk finds out only when it reads whether it still has the entries.
            Start::After(position) if is_durable || source.log.after(position).is_ok() => {
                let is_early = Mutant::ResumesTooEarly.is_on();
                let read = if is_early { source.log.floor() } else { position };
                Phase::Following { sent: position, read }
            }
            Start::After(_) => Phase::Beginning { overrun: true },
        };

        Subscriber {
            filter,
            kinds,
            state: State::Ready,
            credits,
            window: credits,
            snapshot_window: credits,
            withheld: 0,
            is_asked: false,
            is_blocked: false,
            borrowed: 0,
            phase,
            partial: Partial::default(),
            backlog: is_durable.then(Backlog::default),
        }
    }

    /// Adds credits that the subscriber has returned or lent.
    pub(super) fn credit(&mut self, credits: u32) {
        self.credits = self.credits.saturating_add(credits);
        self.is_asked = false;
        self.is_blocked = false;
    }

    /// Asks for the used credits, if they are many or the next event needs them.
    ///
    /// Only one request is outstanding at a time, and none while a loan is requested. So any credits that
    /// arrive answer it.
    pub(super) fn ask_for_credits(&mut self) -> Option<Message> {
        let used = self.window.saturating_sub(self.credits);
        let is_needed = self.is_blocked || used >= self.window / RETURN_DIVISOR;
        if used == 0 || !is_needed || self.is_asked {
            return None;
        }

        self.is_asked = true;
        Some(Message::CreditsWanted)
    }

    /// The last position that the subscriber was sent; `None` until its snapshot is complete.
    pub(super) fn position(&self) -> Option<Position> {
        match self.phase {
            Phase::Following { sent, .. } => Some(sent),
            Phase::Beginning { .. } | Phase::Scanning(_) => None,
        }
    }

    /// Whether it has credits, and the next event is not known to cost more.
    pub(super) fn has_credits(&self) -> bool {
        self.credits > 0 && !self.is_blocked
    }

    /// Whether it has read the whole log, and can take the next event.
    pub(super) fn is_caught_up(&self, source: &FeedInput<'_>) -> bool {
        self.has_credits() && matches!(self.phase, Phase::Following { read, .. } if read == source.log.last())
    }

    /// Updates the positions after a wait in the index. No entry up to `skipped` has concerned the
    /// subscriber, and `bookmark` is the last position that heartbeats have sent it meanwhile.
    pub(super) fn end_wait(&mut self, skipped: Position, bookmark: Option<Position>) {
        if let Phase::Following { sent, read } = &mut self.phase {
            *read = skipped;
            if let Some(bookmark) = bookmark {
                *sent = bookmark;
            }
        }
    }

    /// A bookmark, which is a message without events, if the subscriber's position has advanced since the
    /// last message. Subscribers that wait in the index get theirs from heartbeats instead.
    pub(super) fn bookmark(&mut self) -> Option<Message> {
        let Phase::Following { sent, read } = &mut self.phase else { return None };
        if sent == read || self.credits == 0 {
            return None;
        }

        let after = mem::replace(sent, *read);
        Some(Message::Changes { after, upto: *read, events: Vec::new() })
    }

    /// Produces the subscriber's next messages, as far as its credits and the time slice allow.
    pub(super) fn serve(&mut self, source: &FeedInput<'_>, entries: &mut Entries<'_>) -> Served {
        let mut served = Served::default();
        while self.has_credits() {
            if source.steps.is_exhausted() {
                served.is_interrupted = true;
                break;
            }
            match self.step(source, entries, &mut served.messages) {
                Ok(Next::Continue) => {}
                Ok(Next::Stop) => break,
                Err(error) => {
                    served.end = Some(error);
                    break;
                }
            }
        }

        if let Some(request) = self.ask_for_credits() {
            served.messages.push(request);
        }

        // A page from disk is kept only for the next time slice. Otherwise a client that has stopped reading
        // would hold one in every partition.
        if !served.is_interrupted
            && let Some(backlog) = &mut self.backlog
        {
            backlog.drop_page();
        }
        served
    }

    /// Does the next piece of work of the current phase. An error ends the subscription.
    fn step(
        &mut self,
        source: &FeedInput<'_>,
        entries: &mut Entries<'_>,
        messages: &mut Vec<Message>,
    ) -> Result<Next, Error> {
        match &self.phase {
            Phase::Beginning { overrun } => {
                if *overrun && !Mutant::HidesOverrun.is_on() {
                    messages.push(Message::Overrun);
                }

                // The subscriber skips to the end of the log, past any entry that has changed the map's
                // schema.
                self.filter.catch_up(source)?;
                let log_end = source.log.last();
                if self.kinds.contains(EventKind::Snapshot) {
                    self.begin_snapshot(log_end);
                } else {
                    self.end_snapshot(log_end, messages);
                }
                Ok(Next::Continue)
            }
            Phase::Scanning(_) => self.scan(source, entries, messages),
            Phase::Following { .. } => self.follow(source, entries, messages),
        }
    }

    /// Reads on in the log, and sends at most one message of changes.
    fn follow(
        &mut self,
        source: &FeedInput<'_>,
        entries: &mut Entries<'_>,
        messages: &mut Vec<Message>,
    ) -> Result<Next, Error> {
        let Phase::Following { sent, read } = &mut self.phase else { return Ok(Next::Stop) };
        if *read == source.log.last() {
            self.return_loan(messages);
            return Ok(Next::Stop);
        }

        // A subscriber that is behind the log in memory reads a page from disk, and may have to wait for it.
        let log = match &mut self.backlog {
            Some(backlog) => backlog.log(*read, source.log),
            None => Some(source.log),
        };
        let Some(log) = log else { return Ok(Next::Stop) };

        let mut batch = Batch::new(self.kinds, self.credits, source.steps);
        let source = &FeedInput { log, ..*source };
        let reading = batch.read(&mut self.filter, &mut self.partial, source, entries, *read, |_| true);
        if let Reading::UpTo(position) | Reading::Ended(position, _) = &reading {
            *read = *position;
        }

        // The range begins where the last message ended, so it also covers the entries that had no events.
        let after = *sent;
        let upto = *read;
        if !batch.events.is_empty() {
            debug_assert!(after.seq < upto.seq, "changes cover an empty range");
            *sent = upto;
            self.spend_down_to(batch.credits_left());
            messages.push(Message::Changes { after, upto, events: batch.events });
        } else if let Some(cost) = batch.unaffordable {
            self.wait_for_credits(cost, messages);
            return Ok(Next::Stop);
        }

        match reading {
            Reading::UpTo(_) => Ok(Next::Continue),
            Reading::Ended(_, error) => Err(error),
            Reading::Gone => {
                self.phase = Phase::Beginning { overrun: true };
                Ok(Next::Continue)
            }
        }
    }

    /// Advances the snapshot. The rows of the last scanned shard come first, then the changes to the shards
    /// that are scanned so far, and only then the next shard.
    fn scan(
        &mut self,
        source: &FeedInput<'_>,
        entries: &mut Entries<'_>,
        messages: &mut Vec<Message>,
    ) -> Result<Next, Error> {
        let Phase::Scanning(scan) = &mut self.phase else { return Ok(Next::Stop) };
        let mut batch = Batch::new(self.kinds, self.credits, source.steps);

        let had_rows = batch.fill(&self.filter, &mut scan.rows)?;
        if had_rows {
            return Ok(self.send_snapshot_batch(batch, messages));
        }

        if scan.read != source.log.last() {
            let map = self.filter.map();
            let read = scan.read;
            let is_unseen = |change: &_| scan.is_unseen(source.reader, map, change);
            match batch.read(&mut self.filter, &mut self.partial, source, entries, read, is_unseen) {
                Reading::UpTo(position) => scan.read = position,
                Reading::Ended(_, error) => return Err(error),
                Reading::Gone => self.phase = Phase::Beginning { overrun: true },
            }
            return Ok(self.send_snapshot_batch(batch, messages));
        }

        // Rows that had expired before this primary got its lease are overdue, and no client may see them
        // (rule 108). The snapshot waits for their removal, and tries again with each heartbeat.
        if source.reader.check_not_overdue(self.filter.map()) == Err(NotServing::Overdue) {
            // The check may have visited many rows, and a thousand waiting snapshots must not delay the
            // writes.
            source.steps.spend(source.reader.len(self.filter.map())? as u64);
            return Ok(Next::Stop);
        }

        let has_scanned_shard = scan.next_shard(source, self.filter.map())?;
        if !has_scanned_shard {
            let position = scan.read;
            self.end_snapshot(position, messages);
        }
        Ok(Next::Continue)
    }

    fn begin_snapshot(&mut self, position: Position) {
        self.phase = Phase::Scanning(Scan::new(position));

        // Narrow the window to `snapshot_window`. Credits that are in flight cannot be withheld.
        let withheld = self.window.saturating_sub(self.snapshot_window).min(self.credits);
        self.withheld += withheld;
        self.window -= withheld;
        self.credits -= withheld;
    }

    fn end_snapshot(&mut self, position: Position, messages: &mut Vec<Message>) {
        messages.push(Message::SnapshotEnd { at: position });
        self.phase = Phase::Following { sent: position, read: position };

        let withheld = mem::take(&mut self.withheld);
        self.window += withheld;
        self.credits = self.credits.saturating_add(withheld);
    }

    /// Sends a batch as part of the snapshot, or waits for credits if not even its first event was
    /// affordable.
    fn send_snapshot_batch(&mut self, batch: Batch, messages: &mut Vec<Message>) -> Next {
        if !batch.events.is_empty() {
            self.spend_down_to(batch.credits_left());
            messages.push(Message::Snapshot { events: batch.events });
        } else if let Some(cost) = batch.unaffordable {
            self.wait_for_credits(cost, messages);
            return Next::Stop;
        }
        Next::Continue
    }

    /// Blocks the subscriber at a row or entry that costs more than the remaining credits.
    fn wait_for_credits(&mut self, cost: u32, messages: &mut Vec<Message>) {
        self.is_blocked = true;
        self.return_loan(messages);

        // Usually the subscriber returns enough credits once it has read its messages. If it has none left to
        // return, only a loan helps.
        if self.credits >= self.window {
            self.borrowed = cost - self.credits;
            messages.push(Message::Blocked { credits: self.borrowed });
        }
    }

    /// Pays for a message. Borrowed credits are spent first.
    fn spend_down_to(&mut self, credits_left: u32) {
        let spent = self.credits - credits_left;
        self.borrowed = self.borrowed.saturating_sub(spent);
        self.credits = credits_left;
    }

    /// Returns the borrowed credits that are left. Other partitions of the subscription may be waiting for
    /// them.
    fn return_loan(&mut self, messages: &mut Vec<Message>) {
        let beyond_window = self.credits.saturating_sub(self.window);
        let credits = mem::take(&mut self.borrowed).min(beyond_window);
        if credits > 0 {
            self.credits -= credits;
            messages.push(Message::Unused { credits });
        }
    }
}

/// Rows that have been scanned and not sent.
pub(super) type Rows = vec::IntoIter<Record>;
