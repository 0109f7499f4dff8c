//! The state of one subscription in one partition.

use std::{mem, vec};

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, Position};

use super::{
    EventKind, EventKinds, Message, Source, Start,
    backlog::Backlog,
    index::Entries,
    reading::{Batch, Partial, Reading},
    scan::Scan,
};
use crate::{
    filter::RowFilter,
    store::{NotServing, Record},
};

/// A subscriber is asked to return its credits once it has used one in so many of them. Returning them for
/// each message would cost as much as the delivery. Waiting until they run out would stall the events for a
/// round trip.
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
    /// The subscriber's window during a snapshot.
    pub(super) snapshot_window: u32,
    /// The credits by which its window grows at the end of its snapshot.
    withheld: u32,
    /// Whether the subscriber has been asked to return credits, and has given none since.
    is_asked: bool,
    /// The next row or entry has cost more than its credits, and it has given none since.
    is_blocked: bool,
    /// The credits beyond its window that it was asked for, less those spent since.
    borrowed: u32,
    phase: Phase,
    /// Of the entry after those that are read.
    partial: Partial,
    /// None if the replica keeps nothing on disk.
    pub(super) backlog: Option<Backlog>,
}

/// The place of a subscriber in its feed's schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It has work to do, and is queued for a turn.
    Ready,
    /// It cannot go on yet: it needs credits or entries from disk, or its snapshot waits.
    Paused,
    /// It has read the whole log, and waits in the index for an entry that concerns it. Its positions are not
    /// updated meanwhile.
    Waiting {
        /// The number of bookmarks that the feed had sent when the wait began.
        bookmarks: u64,
    },
}

/// The phase of a subscription.
#[derive(Debug)]
enum Phase {
    /// Must be given a snapshot, after being told of the overrun if there was one.
    Beginning { overrun: bool },
    /// Is being given a snapshot.
    Scanning(Scan),
    /// Has been told of everything up to `told`; entries up to `read` are known not to concern it.
    Following { told: Position, read: Position },
}

/// The result of serving a subscriber once.
#[derive(Debug, Default)]
pub(super) struct Served {
    pub(super) messages: Vec<Message>,
    pub(super) end: Option<Error>,
    /// The turn ended before everything was sent.
    pub(super) is_interrupted: bool,
}

impl Subscriber {
    pub(super) fn new(
        filter: RowFilter,
        kinds: EventKinds,
        start: Start,
        credits: u32,
        is_durable: bool,
        source: &Source<'_>,
    ) -> Self {
        let head = source.log.last();
        let phase = match start {
            Start::Snapshot => Phase::Beginning { overrun: false },
            Start::Now => Phase::Following { told: head, read: head },
            Start::Since(time) => match source.log.position_before(time) {
                Some(position) => Phase::Following { told: position, read: position },
                None => Phase::Beginning { overrun: true },
            },
            Start::After(position) if is_durable || source.log.after(position).is_ok() => {
                let is_early = Mutant::ResumesTooEarly.is_on();
                let read = if is_early { source.log.floor() } else { position };
                Phase::Following { told: position, read }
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

    pub(super) fn credit(&mut self, credits: u32) {
        self.credits = self.credits.saturating_add(credits);
        self.is_asked = false;
        self.is_blocked = false;
    }

    /// Asks for the used credits, if they are many or the next event needs them.
    ///
    /// Only one request is outstanding at a time, and none while a loan is. So any credit that arrives
    /// answers it.
    pub(super) fn ask_for_credits(&mut self) -> Option<Message> {
        let used = self.window.saturating_sub(self.credits);
        let is_needed = self.is_blocked || used >= self.window / RETURN_DIVISOR;
        if used == 0 || !is_needed || self.is_asked {
            return None;
        }

        self.is_asked = true;
        Some(Message::CreditsWanted)
    }

    /// The position that it was told last; `None` until its snapshot is complete.
    pub(super) fn position(&self) -> Option<Position> {
        match self.phase {
            Phase::Following { told, .. } => Some(told),
            Phase::Beginning { .. } | Phase::Scanning(_) => None,
        }
    }

    /// Whether it has credits, and the next event is not known to cost more.
    pub(super) fn has_credits(&self) -> bool {
        self.credits > 0 && !self.is_blocked
    }

    /// Whether it has read the whole log, and can take the next event.
    pub(super) fn is_caught_up(&self, source: &Source<'_>) -> bool {
        self.has_credits() && matches!(self.phase, Phase::Following { read, .. } if read == source.log.last())
    }

    /// Updates the positions after a wait. No entry up to `skipped` has concerned the subscriber, and
    /// `bookmark` is the last position that heartbeats have told it meanwhile.
    pub(super) fn end_wait(&mut self, skipped: Position, bookmark: Option<Position>) {
        if let Phase::Following { told, read } = &mut self.phase {
            *read = skipped;
            *told = bookmark.unwrap_or(*told);
        }
    }

    /// A bookmark for a subscriber that does not wait, if its position has advanced since the last message.
    pub(super) fn bookmark(&mut self) -> Option<Message> {
        let Phase::Following { told, read } = &mut self.phase else { return None };
        if told == read || self.credits == 0 {
            return None;
        }
        Some(Message::Changes { after: mem::replace(told, *read), upto: *read, events: Vec::new() })
    }

    /// Sends the pending events, as far as its credits allow.
    pub(super) fn serve(&mut self, source: &Source<'_>, entries: &mut Entries<'_>) -> Served {
        let mut served = Served::default();
        while self.has_credits() {
            if source.steps.is_exhausted() {
                served.is_interrupted = true;
                break;
            }
            match self.step(source, entries, &mut served.messages) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    served.end = Some(error);
                    break;
                }
            }
        }
        served.messages.extend(self.ask_for_credits());

        // A subscriber that reads nothing would keep a page in every partition.
        if let Some(backlog) = self.backlog.as_mut().filter(|_| !served.is_interrupted) {
            backlog.drop_page();
        }
        served
    }

    /// Returns false when there is nothing to send.
    fn step(
        &mut self,
        source: &Source<'_>,
        entries: &mut Entries<'_>,
        messages: &mut Vec<Message>,
    ) -> Result<bool, Error> {
        match &self.phase {
            Phase::Beginning { overrun } => {
                if *overrun && !Mutant::HidesOverrun.is_on() {
                    messages.push(Message::Overrun);
                }
                // It skips to the end of the log, past whatever changed the map's schema on the way.
                self.filter.catch_up(source)?;
                let at = source.log.last();
                if self.kinds.contains(EventKind::Snapshot) {
                    self.begin_snapshot(at);
                } else {
                    self.end_snapshot(at, messages);
                }
                Ok(true)
            }
            Phase::Scanning(_) => self.scan(source, entries, messages),
            Phase::Following { .. } => self.follow(source, entries, messages),
        }
    }

    /// Reads on in the log.
    fn follow(
        &mut self,
        source: &Source<'_>,
        entries: &mut Entries<'_>,
        messages: &mut Vec<Message>,
    ) -> Result<bool, Error> {
        let Phase::Following { told, read } = &mut self.phase else { return Ok(false) };
        if *read == source.log.last() {
            self.return_loan(messages);
            return Ok(false);
        }
        let log = self.backlog.as_mut().map_or(Some(source.log), |backlog| backlog.log(*read, source.log));
        let Some(log) = log else { return Ok(false) };
        let mut batch = Batch::new(self.kinds, self.credits, source.steps);
        let source = &Source { log, ..*source };
        let reading = batch.read(&mut self.filter, &mut self.partial, source, entries, *read, |_| true);
        let after = *told;
        if let Reading::UpTo(position) | Reading::Ended(position, _) = &reading {
            *read = *position;
        }
        let upto = *read;
        if !batch.events.is_empty() {
            debug_assert!(after.seq < upto.seq, "changes cover an empty range");
            *told = upto;
            self.spend_down_to(batch.left());
            messages.push(Message::Changes { after, upto, events: batch.events });
        } else if let Some(cost) = batch.unaffordable {
            return Ok(self.wait_for_credits(cost, messages));
        }
        match reading {
            Reading::UpTo(_) => Ok(true),
            Reading::Ended(_, error) => Err(error),
            Reading::Gone => {
                self.phase = Phase::Beginning { overrun: true };
                Ok(true)
            }
        }
    }

    /// Rows of a scanned shard first, then what changed in the shards scanned so far, then the next shard.
    fn scan(
        &mut self,
        source: &Source<'_>,
        entries: &mut Entries<'_>,
        messages: &mut Vec<Message>,
    ) -> Result<bool, Error> {
        let Phase::Scanning(scan) = &mut self.phase else { return Ok(false) };
        let mut batch = Batch::new(self.kinds, self.credits, source.steps);
        if batch.fill(&self.filter, &mut scan.rows)? {
            return Ok(self.send(batch, messages));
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
            return Ok(self.send(batch, messages));
        }
        // A snapshot waits for the removal of overdue rows (rule 108). It tries again with each heartbeat.
        if source.reader.check_not_overdue(self.filter.map()) == Err(NotServing::Overdue) {
            // The check may have visited many rows, and a thousand waiting snapshots must not delay the
            // writes.
            source.steps.spend(source.reader.len(self.filter.map())? as u64);
            return Ok(false);
        }
        if scan.next_shard(source, self.filter.map())? {
            return Ok(true);
        }
        let at = scan.read;
        self.end_snapshot(at, messages);
        Ok(true)
    }

    fn begin_snapshot(&mut self, at: Position) {
        self.phase = Phase::Scanning(Scan::new(at));

        // Credits that are on their way cannot be withheld.
        let withheld = self.window.saturating_sub(self.snapshot_window).min(self.credits);
        self.withheld += withheld;
        self.window -= withheld;
        self.credits -= withheld;
    }

    fn end_snapshot(&mut self, at: Position, messages: &mut Vec<Message>) {
        messages.push(Message::SnapshotEnd { at });
        self.phase = Phase::Following { told: at, read: at };

        let withheld = mem::take(&mut self.withheld);
        self.window += withheld;
        self.credits = self.credits.saturating_add(withheld);
    }

    fn send(&mut self, batch: Batch, messages: &mut Vec<Message>) -> bool {
        if !batch.events.is_empty() {
            self.spend_down_to(batch.left());
            messages.push(Message::Snapshot { events: batch.events });
        } else if let Some(cost) = batch.unaffordable {
            return self.wait_for_credits(cost, messages);
        }
        true
    }

    /// Handles a row or entry that costs more than the remaining credits. Usually the subscriber returns
    /// enough once it has read its messages; otherwise it is asked for more. Returns false, as nothing more
    /// can be sent.
    fn wait_for_credits(&mut self, cost: u32, messages: &mut Vec<Message>) -> bool {
        self.is_blocked = true;
        self.return_loan(messages);
        if self.credits >= self.window {
            self.borrowed = cost - self.credits;
            messages.push(Message::Blocked { credits: self.borrowed });
        }
        false
    }

    fn spend_down_to(&mut self, left: u32) {
        self.borrowed = self.borrowed.saturating_sub(self.credits - left);
        self.credits = left;
    }

    /// Returns the borrowed credits that are left. Other partitions of the subscription may be waiting for
    /// them.
    fn return_loan(&mut self, messages: &mut Vec<Message>) {
        let credits = mem::take(&mut self.borrowed).min(self.credits.saturating_sub(self.window));
        if credits > 0 {
            self.credits -= credits;
            messages.push(Message::Unused { credits });
        }
    }
}

/// Rows that have been scanned and not sent.
pub(super) type Rows = vec::IntoIter<Record>;
