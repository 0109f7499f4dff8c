//! The order of a source's records in the windows of other entities (protocol rule 93).
//!
//! A *round* has the oldest records of all lanes, and takes turns like the batch of a client. The next one begins when all of its
//! batches are answered.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use embergrid_base::{
    load::assign_turns,
    row::RowRef,
    types::{Timestamp, WindowKey},
};

use super::{BATCH_BYTES, BATCH_RECORDS, Lane, LaneState, Queued, SourceReader};
use crate::partition::{MapView, RecordOp, SourceRecord};

/// The properties of a record that decide its turns.
#[derive(Debug)]
pub struct RecordEvent {
    pub(super) time: Timestamp,
    /// The window states of other entities that it reads or counts in.
    pub(super) windows: Vec<WindowKey>,
}

impl RecordEvent {
    pub(super) const NONE: Self = RecordEvent { time: Timestamp(i64::MIN), windows: Vec::new() };

    /// The event that a record is if it creates its row.
    pub fn of(map: &MapView, record: &SourceRecord) -> Self {
        let (RecordOp::Put(value), Some(plan)) = (&record.op, &map.rolling) else { return Self::NONE };
        let Ok(row) = RowRef::trusted(&plan.schema, value) else { return Self::NONE };
        RecordEvent { time: plan.stated_time(row), windows: map.window_keys(&record.key, value) }
    }
}

/// The rounds of one reader.
#[derive(Debug)]
pub(super) struct Rounds {
    /// False until a record has a window state of another entity. Until then no lane waits for another.
    pub(super) are_needed: bool,
    /// The id of the last round in its turns.
    id: u64,
    /// All records with lower numbers have been selected for a round.
    end: u64,
}

impl Rounds {
    pub(super) fn new(seed: u64) -> Self {
        Rounds { are_needed: false, id: seed, end: 0 }
    }

    /// The number of records that a lane may send. A stalled one takes no part in rounds, so that the others go on.
    pub(super) fn allowance(&self, lane: &Lane) -> usize {
        let most = if self.are_needed && !lane.is_stalled() { lane.released } else { BATCH_RECORDS };
        most.min(lane.queue.len())
    }

    /// Releases the records of the next round, and gives them their turns. Returns false if the last one is still under way.
    pub(super) fn begin(&mut self, lanes: &mut [Lane]) -> bool {
        let is_done = |lane: &Lane| matches!(lane.state, LaneState::Idle) || lane.is_stalled();
        if !self.are_needed || !lanes.iter().all(is_done) {
            return false;
        }
        let mut round = Vec::new();
        for (at, count) in self.select(lanes).into_iter().enumerate().filter(|(_, count)| *count > 0) {
            let records = &mut lanes[at].queue.make_contiguous()[..count];
            merge_splits(records);
            round.extend(records.iter().enumerate().map(|(index, one)| (one.sort_key(), at, index)));
        }
        // Turns agree with the order of each lane, because a partition may not admit a record until the earlier ones are done.
        round.sort_unstable();
        let windows =
            Vec::from_iter(round.iter().map(|&(_, at, index)| &lanes[at].queue[index].event.windows));
        self.id = self.id.wrapping_add(1);
        let turns = assign_turns(self.id, &windows);
        for ((_, at, index), turns) in round.into_iter().zip(turns) {
            lanes[at].queue[index].record.turns = turns;
            lanes[at].released = index + 1;
        }
        true
    }

    /// The number of records of each lane that are oldest. Those that earlier rounds have left go alone: their partition may still
    /// fail, and new records would wait in vain for their turns.
    fn select(&mut self, lanes: &[Lane]) -> Vec<usize> {
        let head = |at: usize, index: usize| Some(Reverse((lanes[at].queue.get(index)?.number, at)));
        let healthy = (0..lanes.len()).filter(|at| !lanes[*at].is_stalled());
        let mut heads = BinaryHeap::from_iter(healthy.filter_map(|at| head(at, 0)));
        let has_leftovers = heads.peek().is_some_and(|Reverse((number, _))| *number < self.end);
        let (mut counts, mut sizes) = (vec![0; lanes.len()], vec![0; lanes.len()]);
        let (mut records, mut bytes) = (0, 0);
        while let Some(Reverse((number, at))) = heads.pop()
            && (number < self.end || !has_leftovers)
            && (counts[at] < BATCH_RECORDS && sizes[at] < BATCH_BYTES)
            && (records < SourceReader::ROUND_RECORDS && bytes < SourceReader::ROUND_BYTES)
        {
            let size = lanes[at].queue[counts[at]].size();
            (counts[at], sizes[at]) = (counts[at] + 1, sizes[at] + size);
            (records, bytes, self.end) = (records + 1, bytes + size, self.end.max(number + 1));
            heads.extend(head(at, counts[at]));
        }
        counts
    }
}

impl Queued {
    fn sort_key(&self) -> (Timestamp, u64) {
        (self.event.time, self.number)
    }
}

/// Sorts the records of a lane by time. None overtakes one of its split or its row: it takes on that one's time instead.
fn merge_splits(records: &mut [Queued]) {
    let (mut of_splits, mut of_rows) = (BTreeMap::new(), BTreeMap::new());
    for Queued { record, event, .. } in records.iter_mut() {
        let of_split = of_splits.entry(record.split).or_insert(event.time);
        let of_row = of_rows.entry(&record.key).or_insert(event.time);
        event.time = event.time.max(*of_split).max(*of_row);
        (*of_split, *of_row) = (event.time, event.time);
    }
    drop(of_rows);
    records.sort_unstable_by_key(Queued::sort_key);
}
