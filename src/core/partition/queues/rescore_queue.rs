//! The queue of the rows that were stored without a score, and are to be scored later (protocol rule 23).
//!
//! A *binding* scores the rows of a map with a model. A row is stored without a score if the binding is
//! asynchronous, or if the model has missed its deadline. Such a row carries a replicated flag. This queue
//! only mirrors those flags, so a new primary can rebuild it. `upkeep::rescoring` takes the rows that are
//! due, and requests their scores.
//!
//! A queued row either waits for its due time, or has requests in flight. A failure sends it back to wait,
//! with exponential backoff. It leaves the queue when it lacks no score any more, or is gone.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_types::{Key, MapId, RowVersion};

use crate::partition::scores::requests::{RowKey, ScoreSet};

/// The pause after the first failure to score a row, in microseconds. It doubles with each further failure.
const FIRST_BACKOFF_US: u64 = 1_000_000;
/// The longest pause between two attempts, in microseconds.
const MAX_BACKOFF_US: u64 = 64_000_000;

/// One row that lacks scores.
#[derive(Debug)]
struct Item {
    /// The version of the row that is to be scored.
    row_version: RowVersion,
    /// In-flight score requests, if any. They are boxed, because few rows of a long backlog have them.
    scores: Option<Box<ScoreSet>>,
    /// The number of attempts that have failed.
    failures: u32,
    /// The time of the next attempt, on the monotonic clock.
    due_us: u64,
    /// Whether a live write, which drift monitoring counts, has stored the row, and this is the first attempt
    /// to score it. Only then may monitoring sample the row, which must not count twice.
    is_live: bool,
}

/// An index of the queued rows of one map. Each map has its own, so that a slow model does not hold up the
/// rows of other maps.
#[derive(Debug, Default)]
struct Schedule {
    /// The rows without a request in flight, sorted by their due time.
    due: BTreeSet<(u64, Key)>,
    /// The number of rows with requests in flight.
    in_progress: usize,
}

/// A queue by due time, with a limit on the rows of each map that are being scored at once.
///
/// Every request gets a result, however late, so none times out or is repeated while it is in flight.
#[derive(Debug)]
pub(crate) struct RescoreQueue {
    items: BTreeMap<RowKey, Item>,
    /// Has only the maps with items. [`insert`](Self::insert) and [`take`](Self::take) keep it in step with
    /// `items`.
    schedules: BTreeMap<MapId, Schedule>,
    /// The most rows of one map that may have requests in flight.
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
        let obsolete = self.remove(&row);
        self.insert(row, Item { row_version, scores: None, failures: 0, due_us: now_us, is_live: false });
        obsolete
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

    /// The next row whose scores are due to be requested. It stays the next one until the caller reports it
    /// as [`requested`](Self::requested), or removes it.
    pub(crate) fn next(&self, now_us: u64) -> Option<(RowKey, RowVersion)> {
        let (due_us, map, key) = self.first()?;
        if due_us > now_us {
            return None;
        }

        let row = (map, key.clone());
        let row_version = self.items.get(&row)?.row_version;
        Some((row, row_version))
    }

    /// The earliest time at which [`RescoreQueue::next`] has a row.
    pub(crate) fn next_due_us(&self) -> Option<u64> {
        if self.schedules.is_empty() {
            return None;
        }
        self.first().map(|(due_us, ..)| due_us)
    }

    /// The waiting row with the earliest due time, among the maps that are below their limit.
    fn first(&self) -> Option<(u64, MapId, &Key)> {
        self.schedules
            .iter()
            .filter(|(_, schedule)| schedule.in_progress < self.max_in_progress)
            .filter_map(|(map, schedule)| {
                let (due_us, key) = schedule.due.first()?;
                Some((*due_us, *map, key))
            })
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

    /// Notes that all requests of a row have been answered, and returns the row version that they were for.
    /// Returns `None` if the row had no requests in flight.
    ///
    /// The row stays queued until [`RescoreQueue::remove`], and is due again after a backoff. So the scores
    /// that have `failed` are requested again.
    pub(crate) fn answered(&mut self, row: &RowKey, failed: bool, now_us: u64) -> Option<RowVersion> {
        self.update(row, |item| {
            item.scores.take()?;
            item.is_live = false;

            // The exponent is capped so that the shift cannot overflow.
            let backoff_us = (FIRST_BACKOFF_US << item.failures.min(32)).min(MAX_BACKOFF_US);
            item.due_us = now_us.saturating_add(backoff_us);
            if failed {
                item.failures += 1;
            }
            Some(item.row_version)
        })?
    }

    /// Adapts the queue to another version of the catalog, and returns the requests that are obsolete.
    ///
    /// The rows of dropped maps are removed. Those of maps whose bindings or models have changed are due at
    /// once, to be scored by the new ones.
    pub(crate) fn invalidate(
        &mut self,
        now_us: u64,
        is_kept: impl Fn(MapId) -> bool,
        is_changed: impl Fn(MapId) -> bool,
    ) -> Vec<ScoreSet> {
        let affected: Vec<RowKey> =
            self.items.keys().filter(|(map, _)| !is_kept(*map) || is_changed(*map)).cloned().collect();

        let mut obsolete = Vec::new();
        for row in affected {
            if is_kept(row.0) {
                self.update(&row, |item| {
                    if let Some(scores) = item.scores.take() {
                        obsolete.push(*scores);
                        item.is_live = false;
                    }
                    item.due_us = now_us;
                });
            } else if let Some(scores) = self.remove(&row) {
                obsolete.push(scores);
            }
        }
        obsolete
    }

    /// Changes the item of a row, and moves it to its new place in the schedule. Returns `None` if the row is
    /// not queued.
    fn update<T>(&mut self, row: &RowKey, change: impl FnOnce(&mut Item) -> T) -> Option<T> {
        let mut item = self.take(row)?;
        let result = change(&mut item);
        self.insert(row.clone(), item);
        Some(result)
    }

    /// Adds the item of a row that is not queued.
    fn insert(&mut self, row: RowKey, item: Item) {
        let (map, key) = &row;
        let schedule = self.schedules.entry(*map).or_default();
        if item.scores.is_some() {
            schedule.in_progress += 1;
        } else {
            schedule.due.insert((item.due_us, key.clone()));
        }
        self.items.insert(row, item);
    }

    /// Removes the item of a row, and the schedule of its map if it was the last one there.
    fn take(&mut self, row: &RowKey) -> Option<Item> {
        let ((map, key), item) = self.items.remove_entry(row)?;

        let schedule = self.schedules.get_mut(&map)?;
        if item.scores.is_some() {
            schedule.in_progress -= 1;
        } else {
            schedule.due.remove(&(item.due_us, key));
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
