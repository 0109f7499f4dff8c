//! State transfer, the primary's side: sends a *fill*, a copy of the partition, to a learner (a new replica).
//!
//! A [`Sender`] makes the parts of the copy one at a time from the live state, and repeats each until the
//! learner has answered it (stop-and-wait). Between parts it pauses, so that the copy does not slow down
//! writes. The primary polls it for the next part, and passes it the learner's answers.
//!
//! The first part *pins* the last committed entry. The copy has to bring only the state up to there, because
//! the learner follows the log from that entry on. The answer to that part chooses one of three ways through
//! the [`Stage`]s:
//!
//! ```text
//! no disk          Begin -> Rows -> Ended -> Sessions -> Log -> Check
//! an empty disk    Begin -> Shipping -> Rows -> Ended -> Sessions -> Check
//! an older state   Begin -> (Reading ->) Resume -> Check
//! ```
//!
//! If the log no longer reaches back to an older state, that learner continues like one with an empty disk.

use std::{sync::Arc, vec};

use embergrid_types::{Epoch, MapId, Position, Seq};

use super::{PART_BYTES, shipping::Shipper};
use crate::{
    partition::replica::{entry::Entry, log::LogRange, sessions, snapshot::Part, state::ReplicaState},
    store::Record,
};

/// Rate control: after each part a fill pauses for this many round trips of the part, so that copies give way
/// to writes. A round trip takes a millisecond or two on an idle node, and tens of milliseconds beside many
/// writers.
const PAUSE_ROUND_TRIPS: u64 = 3;
/// The longest such pause. A very late answer has mostly waited in a queue, so it does not mean that the part
/// was more work.
const MAX_PAUSE_US: u64 = 50_000;
/// The retransmission timeout of a part doubles at most this many times.
const MAX_BACKOFF_SHIFT: u32 = 4;

/// Sends a fill.
#[derive(Debug)]
pub(crate) struct Sender {
    /// The epoch in which the fill began.
    fill: Epoch,
    stage: Stage,
    /// The number of the part in flight, or of the next one.
    number: u32,
    /// The part that is sent and not answered yet.
    in_flight: Option<Part>,
    /// The number of rows that the learner has taken, without those of hidden tables.
    copied: u64,
    /// The start of the wait for the answer to the part in flight.
    sent_us: u64,
    retransmit_at_us: u64,
    /// The number of retransmissions of the part in flight.
    retransmissions: u32,
    /// The earliest time to send the next part.
    paused_until_us: u64,
    /// Whether the older log is shipped to the learner's disk. The stage `Log` is then left out.
    has_shipped: bool,
    /// The pinned entry, once the learner follows the log from there.
    pub(crate) pinned: Option<Position>,
}

/// The stage of a fill, which determines its next part.
#[derive(Debug)]
enum Stage {
    /// The first part, which pins an entry.
    Begin,
    /// The learner has the state up to here, and the entries after it are being read from the primary's disk.
    Reading(Position),
    /// The learner has the state up to here, and the log in memory has the entries after it.
    Resume(Position),
    /// The older log goes to the learner's disk. The last part of this stage pins an entry again.
    Shipping(Box<Shipper>),
    /// The rows of all tables, shard by shard.
    Rows(Rows),
    /// The ids of the sessions that have ended.
    Ended,
    /// The other sessions, with the answers that they keep for retries.
    Sessions(sessions::Cursor),
    /// The retained log, newest first. The entries up to this one are left.
    Log(Seq),
    /// The checksum of the rows.
    Check,
}

/// A cursor over the rows that are left to copy.
#[derive(Debug)]
struct Rows {
    /// The tables that are left, the current one last.
    maps: Vec<MapId>,
    /// The next shard of the current table.
    shard: usize,
    /// The rest of the shard that was read last.
    rows: vec::IntoIter<Record>,
}

impl Sender {
    pub(crate) fn new(fill: Epoch) -> Self {
        Sender {
            fill,
            stage: Stage::Begin,
            number: 0,
            in_flight: None,
            copied: 0,
            sent_us: 0,
            retransmit_at_us: 0,
            retransmissions: 0,
            paused_until_us: 0,
            has_shipped: false,
            pinned: None,
        }
    }

    /// The epoch in which the fill began, which names it.
    pub(crate) fn fill(&self) -> Epoch {
        self.fill
    }

    /// The number of the part in flight.
    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    /// The number of rows that the learner has taken.
    pub(crate) fn copied(&self) -> u64 {
        self.copied
    }

    /// The time of the next retransmission, or the end of a pause. Returns `None` if no timer is running.
    pub(crate) fn next_us(&self, now_us: u64) -> Option<u64> {
        if self.in_flight.is_some() {
            Some(self.retransmit_at_us)
        } else if self.paused_until_us > now_us {
            Some(self.paused_until_us)
        } else {
            None
        }
    }

    /// The start of the wait for an answer, if a part is in flight.
    pub(crate) fn waiting_since_us(&self) -> Option<u64> {
        self.in_flight.is_some().then_some(self.sent_us)
    }

    /// Has the part in flight sent again at once. After a change of the epoch, the learner drops the frame
    /// that carried it.
    pub(crate) fn retransmit(&mut self, now_us: u64) {
        self.sent_us = now_us;
        self.retransmit_at_us = now_us;
        self.retransmissions = 0;
    }

    /// Returns the part to send now, if one is due: a new one, or the one in flight again. `sent` is the last
    /// entry that was sent to the learner.
    pub(crate) fn poll(
        &mut self,
        state: &ReplicaState,
        sent: Seq,
        now_us: u64,
        retry_us: u64,
    ) -> Option<Part> {
        if self.next_us(now_us).is_some_and(|next_us| now_us < next_us) {
            return None;
        }

        if self.in_flight.is_some() {
            self.retransmissions = (self.retransmissions + 1).min(MAX_BACKOFF_SHIFT);
        } else {
            self.in_flight = Some(self.next(state, sent)?);
            self.sent_us = now_us;
            self.retransmissions = 0;
        }

        // Exponential backoff, because parts are large. If the learner is only slow, a retransmission makes
        // it slower still.
        let timeout_us = retry_us.saturating_mul(1 << self.retransmissions);
        self.retransmit_at_us = now_us.saturating_add(timeout_us);
        self.in_flight.clone()
    }

    /// Makes the next part, and moves past the stages that have none left. Returns `None` if the part has to
    /// wait.
    fn next(&mut self, state: &ReplicaState, sent: Seq) -> Option<Part> {
        loop {
            match &mut self.stage {
                Stage::Begin => return Some(Part::begin(state)),
                Stage::Shipping(shipper) => return shipper.next(state),
                Stage::Reading(_) => return None,
                Stage::Resume(at) => return Some(Part::Resume { at: *at }),
                Stage::Rows(rows) => match rows.next(state) {
                    Some(part) => return Some(part),
                    None => self.stage = Stage::Ended,
                },
                Stage::Ended => {
                    self.stage = Stage::Sessions(state.sessions.copy());
                    return Some(Part::Ended(state.sessions.ended()));
                }
                Stage::Sessions(cursor) => {
                    let copies = state.sessions.copy_next(cursor, PART_BYTES);
                    if !copies.is_empty() {
                        return Some(Part::Sessions(copies));
                    }

                    let pinned = self.pinned.unwrap_or_default().seq;
                    self.stage = if self.has_shipped { Stage::Check } else { Stage::Log(pinned) };
                }
                Stage::Log(upto) => match log_part(state, *upto) {
                    Some((before, part)) => {
                        *upto = before;
                        return Some(part);
                    }
                    None => self.stage = Stage::Check,
                },
                Stage::Check => {
                    // The learner can compare the checksum only at the same entry, so all committed entries
                    // must be on their way first.
                    let committed = state.committed();
                    if sent < committed.seq {
                        return None;
                    }
                    return Some(Part::Check { at: committed, checksum: state.store.checksum() });
                }
            }
        }
    }

    /// Handles the answer that the learner has taken the part in flight. Returns true if the fill is
    /// complete.
    pub(crate) fn taken(&mut self, state: &ReplicaState, now_us: u64) -> bool {
        // Shipping that chases new writes must not pause, or it might never end.
        let is_catching_up = matches!(&self.stage, Stage::Shipping(shipper) if shipper.is_catching_up());
        if !is_catching_up {
            let round_trip_us = now_us.saturating_sub(self.sent_us);
            let pause_us = round_trip_us.saturating_mul(PAUSE_ROUND_TRIPS).min(MAX_PAUSE_US);
            self.paused_until_us = now_us.saturating_add(pause_us);
        }

        self.number += 1;
        match self.in_flight.take() {
            Some(Part::Begin { at, .. }) => {
                self.pinned = Some(at);
                self.stage = Stage::Rows(Rows::new(state));
            }
            Some(Part::Rows { map, rows }) if map < MapId::HIDDEN => self.copied += rows.len() as u64,
            Some(Part::Resume { at }) => {
                self.pinned = Some(at);
                self.stage = Stage::Check;
            }
            Some(Part::Check { .. }) => return true,
            _ => {}
        }
        false
    }

    /// Handles the answer that the learner has kept the state up to `has`, and so may only need the entries
    /// after it.
    ///
    /// Returns the range of those that have to be read from disk first. Pass them to [`Sender::take_read`].
    pub(crate) fn resume(
        &mut self,
        has: Position,
        state: &ReplicaState,
        max_bytes: usize,
    ) -> Option<LogRange> {
        self.number += 1;
        self.in_flight = None;

        if state.log.after(has).is_ok() {
            self.stage = Stage::Resume(has);
            return None;
        }

        let range = state.log.missing_after(has, max_bytes);
        match range {
            Some(_) => self.stage = Stage::Reading(has),
            // The learner's state is not part of this log, so it gets a full copy.
            None => self.begin_shipping(state),
        }
        range
    }

    /// Handles the answer that the learner has a disk but no state, and wants the older log before the copy.
    pub(crate) fn ship_log(&mut self, state: &ReplicaState) {
        self.number += 1;
        self.in_flight = None;
        self.begin_shipping(state);
    }

    fn begin_shipping(&mut self, state: &ReplicaState) {
        self.stage = Stage::Shipping(Box::new(Shipper::new(state)));
        self.has_shipped = true;
    }

    /// The page of the log that has to be read from disk now, for shipping. Each page is returned once.
    pub(crate) fn take_wanted(&mut self) -> Option<LogRange> {
        let Stage::Shipping(shipper) = &mut self.stage else { return None };
        shipper.take_wanted()
    }

    /// Takes the entries that were read from disk for the learner.
    pub(crate) fn take_read(&mut self, entries: &[Arc<Entry>], state: &mut ReplicaState) {
        let has = match &mut self.stage {
            Stage::Reading(has) => *has,
            Stage::Shipping(shipper) => return shipper.take_read(entries),
            _ => return,
        };

        // Extend the log in memory back to the learner's state, so that the entries can be sent like any
        // others. If they do not close the gap, the learner gets a full copy.
        let missing = entries.partition_point(|entry| entry.position.seq <= state.log.floor().seq);
        state.prepend_log(has, &entries[..missing]);
        if state.log.after(has).is_ok() {
            self.stage = Stage::Resume(has);
        } else {
            self.begin_shipping(state);
        }
    }

    /// Handles the answer that the learner waits for its disk. It is alive, so its failure timeout starts
    /// over.
    pub(crate) fn keep_waiting(&mut self, now_us: u64) {
        self.sent_us = now_us;
    }

    /// The parts of a whole fill at once, for a snapshot.
    pub(super) fn all_parts(state: &ReplicaState) -> Vec<Part> {
        let mut parts = vec![Part::begin(state)];

        // This sender pins no entry, so its stage `Log` has no parts. The call that reaches the stage `Check`
        // also returns the checksum.
        let mut sender = Sender::new(Epoch(0));
        sender.stage = Stage::Rows(Rows::new(state));
        let end = state.end().seq;
        while !matches!(sender.stage, Stage::Check) {
            if let Some(part) = sender.next(state, end) {
                parts.push(part);
            }
        }
        parts
    }

    /// Handles the answer that the learner was at another entry than the checksum. A new checksum is sent
    /// under the same number.
    pub(crate) fn missed(&mut self) {
        self.in_flight = None;
    }

    /// The entry after which the log must be retained, while the learner does not follow it yet.
    pub(crate) fn needs_after(&self) -> Option<Seq> {
        match (&self.stage, &self.in_flight) {
            (Stage::Reading(at) | Stage::Resume(at), _) | (_, Some(Part::Begin { at, .. })) => Some(at.seq),
            (Stage::Shipping(shipper), _) => shipper.needs_after(),
            _ => None,
        }
    }
}

impl Rows {
    fn new(state: &ReplicaState) -> Self {
        let mut maps: Vec<MapId> = state.store.tables().collect();
        maps.reverse();
        Rows { maps, shard: 0, rows: Vec::new().into_iter() }
    }

    /// The next part of rows, all from one shard. Returns `None` after the last table.
    fn next(&mut self, state: &ReplicaState) -> Option<Part> {
        // Read the next shard that has rows. A table ends after its last shard, or when its map is dropped.
        while self.rows.as_slice().is_empty() {
            match state.store.shard(*self.maps.last()?, self.shard) {
                Some(rows) => {
                    self.shard += 1;
                    self.rows = rows.into_iter();
                }
                None => {
                    self.maps.pop();
                    self.shard = 0;
                }
            }
        }

        let map = *self.maps.last()?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(row) = self.rows.next()
        {
            bytes += row.size();
            rows.push(row);
        }
        Some(Part::Rows { map, rows })
    }
}

/// A part with the newest retained entries up to `upto`, and the seq before its first entry. Returns `None`
/// if none of them is retained.
fn log_part(state: &ReplicaState, upto: Seq) -> Option<(Seq, Part)> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for entry in state.log.upto(upto).rev() {
        if bytes >= PART_BYTES {
            break;
        }
        bytes += entry.payload();
        entries.push(entry);
    }
    entries.reverse();

    let before = Seq(entries.first()?.position.seq.0 - 1);
    let floor = state.log.position_at(before)?;
    Some((before, Part::Log { floor, entries }))
}
