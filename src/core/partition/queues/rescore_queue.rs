//! Rows that were stored without a score, to be scored later.
//!
//! The mark in the row is what counts. This queue follows from the marks, and a new primary rebuilds it.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_types::{Key, MapId, RowVersion};

use crate::partition::scores::requests::{RowKey, ScoreSet};

/// After a failure, the pause before the next attempt doubles from the first to the longest.
const FIRST_BACKOFF_US: u64 = 1_000_000;
const MAX_BACKOFF_US: u64 = 64_000_000;

/// One row that lacks scores.
#[derive(Debug)]
struct Item {
    row_version: RowVersion,
    /// In-flight score requests, if any. Boxed, because few of a long backlog have them.
    scores: Option<Box<ScoreSet>>,
    failures: u32,
    due_us: u64,
    /// Whether a live write has stored it, and this is the first attempt to score it.
    is_live: bool,
}

/// The rows of one map: a slow model does not hold up the rows of other maps.
#[derive(Debug, Default)]
struct Schedule {
    /// The rows without a request in flight, by the time at which to make one.
    due: BTreeSet<(u64, Key)>,
    in_progress: usize,
}

/// A queue by due time, with a limit on the rows of each map that are being scored at one time. Every request
/// gets a result, however late, so none is repeated while it is in flight.
#[derive(Debug)]
pub(crate) struct RescoreQueue {
    items: BTreeMap<RowKey, Item>,
    /// Only for the maps with items.
    schedules: BTreeMap<MapId, Schedule>,
    max_in_progress: usize,
}

impl RescoreQueue {
    pub(crate) fn new(max_in_progress: usize) -> Self {
        RescoreQueue { items: BTreeMap::new(), schedules: BTreeMap::new(), max_in_progress }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The number of rows that lack scores.
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn contains(&self, row: &RowKey) -> bool {
        self.items.contains_key(row)
    }

    /// Adds a row that lacks scores, or replaces an earlier version of it. Returns the requests for the
    /// earlier version, which are obsolete.
    pub(crate) fn enqueue(&mut self, row: RowKey, row_version: RowVersion, now_us: u64) -> Option<ScoreSet> {
        let before = self.remove(&row);
        self.insert(row, Item { row_version, scores: None, failures: 0, due_us: now_us, is_live: false });
        before
    }

    /// Notes that a live write has stored a queued row.
    pub(crate) fn mark_live(&mut self, row: &RowKey) {
        if let Some(item) = self.items.get_mut(row) {
            item.is_live = true;
        }
    }

    /// Notes that the first attempt to score a row is over.
    pub(crate) fn end_live(&mut self, row: &RowKey) {
        if let Some(item) = self.items.get_mut(row) {
            item.is_live = false;
        }
    }

    /// Whether a live write has stored the row, and this is the first attempt to score it.
    pub(crate) fn is_live(&self, row: &RowKey) -> bool {
        self.items.get(row).is_some_and(|item| item.is_live)
    }

    /// Removes a row that lacks nothing, or is gone. Returns its requests, which are obsolete.
    pub(crate) fn remove(&mut self, row: &RowKey) -> Option<ScoreSet> {
        self.take(row)?.scores.map(|scores| *scores)
    }

    /// The next row whose scores are due to be requested, unless too many are in progress.
    pub(crate) fn next(&self, now_us: u64) -> Option<(RowKey, RowVersion)> {
        let (_, map, key) = self.first().filter(|(due_us, ..)| *due_us <= now_us)?;
        let row = (map, key.clone());
        self.items.get(&row).map(|item| (row, item.row_version))
    }

    /// When [`RescoreQueue::next`] has a row at the latest.
    pub(crate) fn next_due_us(&self) -> Option<u64> {
        if self.schedules.is_empty() {
            return None;
        }
        self.first().map(|(due_us, ..)| due_us)
    }

    fn first(&self) -> Option<(u64, MapId, &Key)> {
        let open = self.schedules.iter().filter(|(_, schedule)| schedule.in_progress < self.max_in_progress);
        open.filter_map(|(map, schedule)| schedule.due.first().map(|(due_us, key)| (*due_us, *map, key)))
            .min()
    }

    /// Notes that scores of a row were requested.
    pub(crate) fn requested(&mut self, row: &RowKey, scores: ScoreSet) {
        self.update(row, |item| item.scores = Some(Box::new(scores)));
    }

    /// The scores that are requested for a row.
    pub(crate) fn scores_mut(&mut self, row: &RowKey) -> Option<&mut ScoreSet> {
        self.items.get_mut(row)?.scores.as_deref_mut()
    }

    /// Notes that all requests of a row have been answered, and returns the version that they were for. The
    /// row stays until [`RescoreQueue::remove`]; if some scores failed, they are requested again after a
    /// backoff.
    pub(crate) fn answered(&mut self, row: &RowKey, failed: bool, now_us: u64) -> Option<RowVersion> {
        self.update(row, |item| {
            item.scores.take()?;
            item.due_us =
                now_us.saturating_add((FIRST_BACKOFF_US << item.failures.min(32)).min(MAX_BACKOFF_US));
            item.failures += u32::from(failed);
            item.is_live = false;
            Some(item.row_version)
        })?
    }

    /// Adapts the queue to another catalog: rows of dropped maps are removed, and scores of maps whose
    /// bindings or models have changed are requested again. Returns the requests that are obsolete.
    pub(crate) fn invalidate(
        &mut self,
        now_us: u64,
        is_kept: impl Fn(MapId) -> bool,
        is_changed: impl Fn(MapId) -> bool,
    ) -> Vec<ScoreSet> {
        let affected = self.items.keys().filter(|(map, _)| !is_kept(*map) || is_changed(*map));
        let affected: Vec<RowKey> = affected.cloned().collect();
        let mut obsolete = Vec::new();
        for row in affected {
            if is_kept(row.0) {
                self.update(&row, |item| {
                    item.is_live &= item.scores.is_none();
                    obsolete.extend(item.scores.take().map(|scores| *scores));
                    item.due_us = now_us;
                });
            } else {
                obsolete.extend(self.remove(&row));
            }
        }
        obsolete
    }

    fn update<T>(&mut self, row: &RowKey, change: impl FnOnce(&mut Item) -> T) -> Option<T> {
        let mut item = self.take(row)?;
        let result = change(&mut item);
        self.insert(row.clone(), item);
        Some(result)
    }

    fn insert(&mut self, row: RowKey, item: Item) {
        let schedule = self.schedules.entry(row.0).or_default();
        match item.scores {
            Some(_) => schedule.in_progress += 1,
            None => drop(schedule.due.insert((item.due_us, row.1.clone()))),
        }
        self.items.insert(row, item);
    }

    fn take(&mut self, row: &RowKey) -> Option<Item> {
        let ((map, key), item) = self.items.remove_entry(row)?;
        let schedule = self.schedules.get_mut(&map)?;
        match item.scores {
            Some(_) => schedule.in_progress -= 1,
            None => drop(schedule.due.remove(&(item.due_us, key))),
        }
        if schedule.in_progress == 0 && schedule.due.is_empty() {
            self.schedules.remove(&map);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(key: i64) -> RowKey {
        (MapId(1), Key::from(key))
    }

    #[test]
    fn few_rows_are_scored_at_one_time() {
        let mut queue = RescoreQueue::new(1);
        queue.enqueue(row(1), RowVersion(4), 10);
        queue.enqueue(row(2), RowVersion(5), 11);
        assert_eq!(queue.next(9), None);
        assert_eq!(queue.next(10), Some((row(1), RowVersion(4))));
        queue.requested(&row(1), ScoreSet::default());
        assert_eq!(queue.next(11), None, "one is in progress, and that is the limit");
        assert_eq!(queue.next_due_us(), None);
        queue.remove(&row(1));
        assert_eq!(queue.next(11), Some((row(2), RowVersion(5))));
        assert_eq!(queue.next_due_us(), Some(11));
    }

    #[test]
    fn the_backoff_doubles_up_to_a_limit() {
        let mut queue = RescoreQueue::new(9);
        queue.enqueue(row(1), RowVersion(4), 0);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            queue.requested(&row(1), ScoreSet::default());
            queue.answered(&row(1), true, 0);
            pauses.push(queue.next_due_us().unwrap() / 1_000_000);
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 64, 64]);
    }

    #[test]
    fn a_request_in_flight_is_not_repeated_and_holds_up_no_other_map() {
        let mut queue = RescoreQueue::new(1);
        queue.enqueue(row(1), RowVersion(4), 0);
        queue.requested(&row(1), ScoreSet::default());
        assert_eq!(queue.next(u64::MAX), None);
        queue.enqueue(row(2), RowVersion(5), 1);
        let other = (MapId(2), Key::from(1));
        queue.enqueue(other.clone(), RowVersion(6), 2);
        assert_eq!(queue.next(2), Some((other, RowVersion(6))));
    }

    #[test]
    fn a_later_version_replaces_the_earlier_one() {
        let mut queue = RescoreQueue::new(9);
        queue.enqueue(row(1), RowVersion(4), 0);
        queue.requested(&row(1), ScoreSet::default());
        assert!(queue.enqueue(row(1), RowVersion(6), 3).is_some());
        assert_eq!(queue.next(3), Some((row(1), RowVersion(6))));
        assert_eq!(queue.len(), 1);
    }

    #[test]
    fn rows_of_a_changed_map_are_scored_again_and_those_of_a_dropped_one_removed() {
        let mut queue = RescoreQueue::new(9);
        for (map, key) in [(1, 1), (2, 1), (3, 1)] {
            let row = (MapId(map), Key::from(key));
            queue.enqueue(row.clone(), RowVersion(1), 0);
            queue.requested(&row, ScoreSet::default());
        }
        let obsolete = queue.invalidate(5, |map| map != MapId(2), |map| map == MapId(1));
        assert_eq!(obsolete.len(), 2);
        assert_eq!(queue.len(), 2);
        assert_eq!(queue.next(5), Some(((MapId(1), Key::from(1)), RowVersion(1))));
    }
}
