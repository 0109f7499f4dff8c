//! The order of a source's records in the windows of other entities (protocol rule 93).
//!
//! A *round* has the oldest records of all lanes, and takes turns like the batch of a client. The next one
//! begins when all of its batches are answered. A label takes no turns, so a record with a true one ends its
//! round: the later records then count it.
//!
//! The partitions admit the records in any order, so the reader gives them their admission times, by which a
//! backfill repeats its order (rule 67). It does so also without rounds, because windows of other entities
//! may be added later.

use std::{cmp::Reverse, collections::BinaryHeap, num::NonZeroI64};

use embergrid_base::{load::assign_turns, row::RowRef};
use embergrid_types::WindowKey;

use super::{BATCH_BYTES, BATCH_RECORDS, Lane, LaneState, Payload, SourceReader};
use crate::partition::{MapView, SnapshotKind, SourceRecord};

/// The properties of a record that decide its turns.
#[derive(Debug)]
pub struct RecordEvent {
    /// The window states of other entities that it reads or counts in.
    pub(super) windows: Vec<WindowKey>,
    /// Whether its row has a true label that windows count.
    pub(super) has_label: bool,
}

impl RecordEvent {
    pub(super) const NONE: Self = RecordEvent { windows: Vec::new(), has_label: false };

    /// The event that a record is if it creates its row.
    #[inline]
    pub fn of(map: &MapView, record: &SourceRecord) -> Self {
        // History reads no windows, so its order among other entities' events does not matter.
        if record.snapshot == Some(SnapshotKind::History) {
            return Self::NONE;
        }
        let (Some(row), Some(_)) = (record.op.row(), &map.rolling) else { return Self::NONE };

        let is_event = record.op.event_row().is_some();
        let windows = if is_event { map.window_keys(&record.key, row) } else { Vec::new() };

        // The other rows of a snapshot only refresh their labels, and no event waits behind them.
        let has_label = (is_event || record.snapshot.is_none()) && has_counted_label(map, row);
        RecordEvent { windows, has_label }
    }

    /// Whether its place among the records of other partitions matters.
    pub(super) fn needs_rounds(&self) -> bool {
        self.has_label || !self.windows.is_empty()
    }
}

fn has_counted_label(map: &MapView, row: &[u8]) -> bool {
    let (Some(enricher), Some(schema)) = (&map.enricher, map.map.schema()) else { return false };
    let mut labels = enricher.windows().filter_map(|(_, windows)| windows.on);
    labels.any(|label| RowRef::trusted(schema, row).is_ok_and(|row| label.is_true(row)))
}

/// The rounds of one reader.
#[derive(Debug)]
pub(super) struct Rounds {
    /// False until a record has a window state of another entity, or a label. Until then no lane waits for
    /// another.
    pub(super) are_needed: bool,
    /// The id of the last round in its turns.
    id: u64,
    /// All records with lower numbers have been selected for a round.
    end: u64,
    /// The next admission time: cluster time in microseconds, or later if that was given already.
    time_us: i64,
    /// All records with lower numbers have an admission time.
    dated: u64,
}

impl Rounds {
    pub(super) fn new(seed: u64) -> Self {
        Rounds { are_needed: false, id: seed, end: 0, time_us: 0, dated: 0 }
    }

    /// Advances to cluster time, and dates the records that were queued since the last call. `pushed` is the
    /// next number.
    pub(super) fn date_new_records<P>(&mut self, lanes: &mut [Lane<P>], pushed: u64, now_us: i64) {
        self.time_us = self.time_us.max(now_us);
        if self.dated == pushed {
            return;
        }

        for lane in lanes {
            for queued in lane.queue.iter_mut().rev().take_while(|queued| queued.number >= self.dated) {
                let time_us = self.time_us.saturating_add_unsigned(queued.number - self.dated);
                queued.record.batch_time_us = NonZeroI64::new(time_us);
            }
        }
        self.time_us = self.time_us.saturating_add_unsigned(pushed - self.dated);
        self.dated = pushed;
    }

    /// The number of records that a lane may send. A stalled one takes no part in rounds, so that the others
    /// go on.
    pub(super) fn allowance<P>(&self, lane: &Lane<P>) -> usize {
        let most = if self.are_needed && !lane.is_stalled() { lane.released } else { BATCH_RECORDS };
        most.min(lane.queue.len())
    }

    /// Releases the records of the next round, and gives them their turns. Returns false if the last one is
    /// still under way.
    pub(super) fn begin<P: Payload>(&mut self, lanes: &mut [Lane<P>]) -> bool {
        let is_done = |lane: &Lane<P>| matches!(lane.state, LaneState::Idle) || lane.is_stalled();
        if !self.are_needed || !lanes.iter().all(is_done) {
            return false;
        }
        // Turns agree with the order of each lane, because a partition may not admit a record until the
        // earlier ones are done.
        let round = self.select(lanes);
        let windows = Vec::from_iter(round.iter().map(|&(at, index)| &lanes[at].queue[index].event.windows));
        self.id = self.id.wrapping_add(1);
        let turns = assign_turns(self.id, &windows);
        for ((at, index), turns) in round.into_iter().zip(turns) {
            let record = &mut lanes[at].queue[index].record;
            record.turns = turns;
            // The record may have waited for many rounds, and reads its windows only now.
            record.batch_time_us = NonZeroI64::new(self.time_us);
            self.time_us += 1;
            lanes[at].released = index + 1;
        }
        true
    }

    /// The oldest records in order, by lane and index. Those that earlier rounds have left go alone: their
    /// partition may still fail, and new records would wait in vain for their turns.
    fn select<P: Payload>(&mut self, lanes: &[Lane<P>]) -> Vec<(usize, usize)> {
        let head = |at: usize, index: usize| Some(Reverse((lanes[at].queue.get(index)?.number, at)));
        let healthy = (0..lanes.len()).filter(|at| !lanes[*at].is_stalled());
        let mut heads = BinaryHeap::from_iter(healthy.filter_map(|at| head(at, 0)));
        let has_leftovers = heads.peek().is_some_and(|Reverse((number, _))| *number < self.end);
        let mut counts = vec![0; lanes.len()];
        let mut sizes = vec![0; lanes.len()];
        let mut round = Vec::new();
        let mut bytes = 0;
        while let Some(Reverse((number, at))) = heads.pop()
            && (number < self.end || !has_leftovers)
            && (counts[at] < BATCH_RECORDS && sizes[at] < BATCH_BYTES)
            && (round.len() < SourceReader::ROUND_RECORDS && bytes < SourceReader::ROUND_BYTES)
        {
            let queued = &lanes[at].queue[counts[at]];
            let size = queued.size;
            round.push((at, counts[at]));
            (counts[at], sizes[at]) = (counts[at] + 1, sizes[at] + size);
            (bytes, self.end) = (bytes + size, self.end.max(number + 1));
            if queued.event.has_label {
                break;
            }
            heads.extend(head(at, counts[at]));
        }
        round
    }
}
