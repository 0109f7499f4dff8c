//! State transfer, the primary's side.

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
/// The longest such pause. A very late answer has waited in a queue, and caused no more work for it.
const MAX_PAUSE_US: u64 = 50_000;
/// The retransmission timeout of a part doubles this many times.
const MAX_BACKOFF_SHIFT: u32 = 4;

/// Sends a fill.
#[derive(Debug)]
pub(crate) struct Sender {
    fill: Epoch,
    stage: Stage,
    /// The number of the part in flight, or of the next one.
    number: u32,
    in_flight: Option<Part>,
    /// Rows that the learner has taken.
    copied: u64,
    sent_us: u64,
    retransmit_at_us: u64,
    /// The number of retransmissions of the part in flight.
    retransmissions: u32,
    /// The next part is not sent before.
    paused_until_us: u64,
    /// The learner has the retained log on its disk, and needs none in memory.
    has_shipped: bool,
    /// The pinned entry, once the learner follows the log from there.
    pub(crate) pinned: Option<Position>,
}

/// The stage of a fill. The stages follow each other in this order.
#[derive(Debug)]
enum Stage {
    Begin,
    /// The learner has the state up to here, and the entries after it are being read from disk.
    Reading(Position),
    /// The log has these entries. Only the check follows.
    Resume(Position),
    /// Instead of these two: the log goes to the disk of a learner that is copied.
    Shipping(Box<Shipper>),
    Rows(Rows),
    Ended,
    Sessions(sessions::Cursor),
    /// Entries up to this one are left.
    Log(Seq),
    Check,
}

/// The rows that are left.
#[derive(Debug)]
struct Rows {
    /// The next map last.
    maps: Vec<MapId>,
    shard: usize,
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

    /// When the next step is due: a retransmission, or the end of a pause. None if the next step depends on
    /// frames alone.
    pub(crate) fn next_us(&self, now_us: u64) -> Option<u64> {
        match self.in_flight {
            Some(_) => Some(self.retransmit_at_us),
            None => Some(self.paused_until_us).filter(|until_us| *until_us > now_us),
        }
    }

    /// Since when the part in flight is unanswered.
    pub(crate) fn waiting_since_us(&self) -> Option<u64> {
        self.in_flight.as_ref().map(|_| self.sent_us)
    }

    /// The epoch has changed, so the part in flight will be dropped: sends it again.
    pub(crate) fn retransmit(&mut self, now_us: u64) {
        self.sent_us = now_us;
        self.retransmit_at_us = now_us;
        self.retransmissions = 0;
    }

    /// The part to send now, if one is due. `sent` is the last entry that was sent to the learner: a checksum
    /// waits until all committed entries were sent.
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
        match self.in_flight {
            Some(_) => self.retransmissions = (self.retransmissions + 1).min(MAX_BACKOFF_SHIFT),
            None => {
                self.in_flight = Some(self.next(state, sent)?);
                self.sent_us = now_us;
                self.retransmissions = 0;
            }
        }
        // Parts are large. If the receiver is only slow, a retransmission makes it slower still.
        self.retransmit_at_us = now_us.saturating_add(retry_us.saturating_mul(1 << self.retransmissions));
        self.in_flight.clone()
    }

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
                    let at = state.committed();
                    return (sent >= at.seq).then(|| Part::Check { at, checksum: state.store.checksum() });
                }
            }
        }
    }

    /// The learner has taken the part in flight. True if it was the last one.
    pub(crate) fn taken(&mut self, state: &ReplicaState, now_us: u64) -> bool {
        let round_trip_us = now_us.saturating_sub(self.sent_us);
        if !matches!(&self.stage, Stage::Shipping(shipper) if shipper.is_catching_up()) {
            self.paused_until_us =
                now_us.saturating_add(round_trip_us.saturating_mul(PAUSE_ROUND_TRIPS).min(MAX_PAUSE_US));
        }
        self.number += 1;
        match self.in_flight.take() {
            Some(Part::Begin { at, .. }) => {
                self.pinned = Some(at);
                self.stage = Stage::Rows(Rows::new(state));
                false
            }
            Some(Part::Rows { map, rows }) if map < MapId::HIDDEN => {
                self.copied += rows.len() as u64;
                false
            }
            Some(Part::Resume { at }) => {
                self.pinned = Some(at);
                self.stage = Stage::Check;
                false
            }
            Some(Part::Check { .. }) => true,
            _ => false,
        }
    }

    /// The learner has kept the state up to `has`. Returns what has to be read from disk for it.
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
            None => self.begin_shipping(state),
        }
        range
    }

    /// The learner has a disk and no state, and has not taken the first part.
    pub(crate) fn ship_log(&mut self, state: &ReplicaState) {
        self.number += 1;
        self.in_flight = None;
        self.begin_shipping(state);
    }

    fn begin_shipping(&mut self, state: &ReplicaState) {
        (self.stage, self.has_shipped) = (Stage::Shipping(Box::new(Shipper::new(state))), true);
    }

    /// The page of the log that has to be read from disk now.
    pub(crate) fn take_wanted(&mut self) -> Option<LogRange> {
        let Stage::Shipping(shipper) = &mut self.stage else { return None };
        shipper.take_wanted()
    }

    /// Takes the entries that were read for the learner. If they do not close the gap, it gets a full copy.
    pub(crate) fn take_read(&mut self, entries: &[Arc<Entry>], state: &mut ReplicaState) {
        let has = match &mut self.stage {
            Stage::Reading(has) => *has,
            Stage::Shipping(shipper) => return shipper.take_read(entries),
            _ => return,
        };
        let missing = entries.partition_point(|entry| entry.position.seq <= state.log.floor().seq);
        state.prepend_log(has, &entries[..missing]);
        match state.log.after(has).is_ok() {
            true => self.stage = Stage::Resume(has),
            false => self.begin_shipping(state),
        }
    }

    /// The learner is alive, and waits for its disk.
    pub(crate) fn keep_waiting(&mut self, now_us: u64) {
        self.sent_us = now_us;
    }

    /// The parts of a whole fill at once, without the retained log.
    pub(super) fn all_parts(state: &ReplicaState) -> Vec<Part> {
        let mut sender = Sender::new(Epoch(0));
        let end = state.end().seq;
        let mut parts = Vec::from_iter(sender.next(state, end));
        sender.stage = Stage::Rows(Rows::new(state));
        while !matches!(sender.stage, Stage::Check) {
            parts.extend(sender.next(state, end));
        }
        parts
    }

    /// The checksum was outdated: another one is sent under the same number.
    pub(crate) fn missed(&mut self) {
        self.in_flight = None;
    }

    /// The log must be retained after this entry for a learner that does not follow it yet.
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

    fn next(&mut self, state: &ReplicaState) -> Option<Part> {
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

/// The newest retained entries up to `upto`, and the seq before them.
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
