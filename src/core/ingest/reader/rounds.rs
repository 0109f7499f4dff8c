//! Keeps the order of a source connector's records across partitions, where their rolling features depend on
//! that order (protocol rule 93).
//!
//! The reader has a *lane*, a queue of records, for each partition, and normally sends from each at its own
//! pace. But two payments of different cards may be in different lanes, and still count in the same
//! merchant's *window state*, the summary of its events from which features are read. Their features then
//! depend on which gets there first. So once such records occur, the reader sends in *rounds*.
//!
//! A round has the oldest records of all lanes. Like the rows in a client's batch, those that share a window
//! state get *ranks*, and the partition of that state serves them in that order. The next round begins when
//! all batches of this one are answered. A *label*, such as `is_fraud`, may be counted by windows too, but
//! gets no rank. So a record whose label is true ends its round, and the later records then count it.
//!
//! The partitions admit the records in any order. So the reader also gives them their *admission times*, by
//! which a later backfill repeats its order (protocol rule 67). It does that even without rounds, because
//! windows of other entities may be added later.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{cmp::Reverse, collections::BinaryHeap, num::NonZeroI64};

use embergrid_base::{load::assign_ranks, row::RowRef};
use embergrid_types::WindowKey;

use super::{BATCH_BYTES, BATCH_RECORDS, Lane, LaneState, Payload, SourceReader};
use crate::partition::{MapView, SnapshotKind, SourceRecord};

/// The properties of a record that decide its place in a round.
#[derive(Debug)]
pub struct RecordEvent {
    /// The window states of other entities that it reads or counts in.
    pub(super) windows: Vec<WindowKey>,
    /// Whether its row has a true label that windows count.
    pub(super) has_label: bool,
}

impl RecordEvent {
    /// The properties of a record whose order among other partitions' records does not matter.
    pub(super) const NONE: Self = RecordEvent { windows: Vec::new(), has_label: false };

    /// The properties that a record has if it creates its row. Only its partition can tell whether it does.
    #[inline]
    pub fn of(map: &MapView, record: &SourceRecord) -> Self {
        // A row that is loaded as history reads no windows, so its order among other entities' events does
        // not matter.
        if record.snapshot == Some(SnapshotKind::History) || map.rolling.is_none() {
            return Self::NONE;
        }
        let Some(row) = record.op.row() else { return Self::NONE };

        let is_event = record.op.event_row().is_some();
        let windows = if is_event { map.window_keys(&record.key, row) } else { Vec::new() };

        // A row of a table's snapshot that is no event only refreshes its labels, and no event needs to wait
        // behind it.
        let has_label = (is_event || record.snapshot.is_none()) && has_counted_label(map, row);
        RecordEvent { windows, has_label }
    }

    /// Whether its place among the records of other partitions matters.
    pub(super) fn needs_rounds(&self) -> bool {
        self.has_label || !self.windows.is_empty()
    }
}

/// Whether a packed row has a true label that the windows of some other entity count.
fn has_counted_label(map: &MapView, row: &[u8]) -> bool {
    let Some(enricher) = &map.enricher else { return false };
    let Some(schema) = map.map.schema() else { return false };

    let mut labels = enricher.windows().filter_map(|(_, windows)| windows.on);
    labels.any(|label| RowRef::trusted(schema, row).is_ok_and(|row| label.is_true(row)))
}

/// The rounds of one reader. They refer to records by the numbers that the reader gives them in the order of
/// their arrival.
#[derive(Debug)]
pub(super) struct Rounds {
    /// False until a record has a window state of another entity, or a label. Until then no lane waits for
    /// another.
    pub(super) are_needed: bool,
    /// The id of the last round, which its ranks carry. It starts at a random value, so that the ids of
    /// different readers do not collide.
    id: u64,
    /// All records with lower numbers have been selected for a round.
    end: u64,
    /// The next admission time, in microseconds. It is cluster time, or later if that was given out already.
    time_us: i64,
    /// All records with lower numbers have an admission time.
    dated: u64,
}

impl Rounds {
    pub(super) fn new(seed: u64) -> Self {
        Rounds { are_needed: false, id: seed, end: 0, time_us: 0, dated: 0 }
    }

    /// Advances the clock to cluster time `now_us`, and gives admission times to the records that were queued
    /// since the last call. `pushed` is the number that the next record will get.
    pub(super) fn date_new_records<P>(&mut self, lanes: &mut [Lane<P>], pushed: u64, now_us: i64) {
        self.time_us = self.time_us.max(now_us);
        if self.dated == pushed {
            return;
        }

        // The new records are at the ends of their lanes. They get consecutive microseconds, in the order of
        // their numbers.
        for lane in lanes {
            for queued in lane.queue.iter_mut().rev().take_while(|queued| queued.number >= self.dated) {
                let time_us = self.time_us.saturating_add_unsigned(queued.number - self.dated);
                queued.record.batch_time_us = NonZeroI64::new(time_us);
            }
        }
        self.time_us = self.time_us.saturating_add_unsigned(pushed - self.dated);
        self.dated = pushed;
    }

    /// The number of records that a lane may send now.
    pub(super) fn allowance<P>(&self, lane: &Lane<P>) -> usize {
        // A lane whose partition keeps failing takes no part in rounds, so that the others go on.
        let limit = if self.are_needed && !lane.is_stalled() { lane.round_records } else { BATCH_RECORDS };
        limit.min(lane.queue.len())
    }

    /// Begins the next round: releases its records in their lanes, and gives them their ranks. Returns
    /// `false` if no rounds are needed, or the last one is still under way.
    pub(super) fn begin<P: Payload>(&mut self, lanes: &mut [Lane<P>]) -> bool {
        let is_done = |lane: &Lane<P>| matches!(lane.state, LaneState::Idle) || lane.is_stalled();
        if !self.are_needed || !lanes.iter().all(is_done) {
            return false;
        }

        // The ranks follow the order of arrival, and so agree with the order of each lane. They must: a
        // partition may not admit a record until the earlier ones of its batch are done, so a record could
        // otherwise wait for one behind it.
        let round = self.select(lanes);
        let windows: Vec<_> =
            round.iter().map(|&(lane, index)| &lanes[lane].queue[index].event.windows).collect();
        self.id = self.id.wrapping_add(1);
        let ranks = assign_ranks(self.id, &windows);

        // If a window state runs out of ranks, the list ends early. The remaining records are left for the
        // next round.
        for ((lane, index), ranks) in round.into_iter().zip(ranks) {
            let record = &mut lanes[lane].queue[index].record;
            record.ranks = ranks;
            // The record may have waited for many rounds, and reads its windows only now. So it gets a new
            // admission time.
            record.batch_time_us = NonZeroI64::new(self.time_us);
            self.time_us += 1;
            lanes[lane].round_records = index + 1;
        }
        true
    }

    /// Selects the records of the next round, oldest first, by a k-way merge of the lanes. Returns the lane
    /// of each, and its index in that lane's queue.
    fn select<P: Payload>(&mut self, lanes: &[Lane<P>]) -> Vec<(usize, usize)> {
        // A min-heap with the number of the next record in each lane.
        let mut heads: BinaryHeap<Reverse<(u64, usize)>> = BinaryHeap::new();
        for (lane, state) in lanes.iter().enumerate() {
            if !state.is_stalled()
                && let Some(first) = state.queue.front()
            {
                heads.push(Reverse((first.number, lane)));
            }
        }

        // Records that an earlier round has left behind get a round of their own. Their partition may still
        // be failing, and new records would then wait in vain for these predecessors.
        let has_leftovers = heads.peek().is_some_and(|Reverse((number, _))| *number < self.end);

        let mut lane_records = vec![0; lanes.len()];
        let mut lane_bytes = vec![0; lanes.len()];
        let mut round = Vec::new();
        let mut round_bytes = 0;
        while let Some(Reverse((number, lane))) = heads.pop() {
            if has_leftovers && number >= self.end {
                break;
            }

            // A lane sends one batch in a round. If that is full, the whole round ends, or later records of
            // other lanes would overtake this one.
            let index = lane_records[lane];
            let is_batch_full = index >= BATCH_RECORDS || lane_bytes[lane] >= BATCH_BYTES;
            let is_round_full =
                round.len() >= SourceReader::ROUND_RECORDS || round_bytes >= SourceReader::ROUND_BYTES;
            if is_batch_full || is_round_full {
                break;
            }

            let queued = &lanes[lane].queue[index];
            round.push((lane, index));
            round_bytes += queued.size;
            lane_records[lane] += 1;
            lane_bytes[lane] += queued.size;
            self.end = self.end.max(number + 1);

            if queued.event.has_label {
                break;
            }
            if let Some(next) = lanes[lane].queue.get(index + 1) {
                heads.push(Reverse((next.number, lane)));
            }
        }
        round
    }
}
