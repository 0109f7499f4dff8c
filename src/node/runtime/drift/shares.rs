//! Counts the decisions and labels of this node's live writes, from which drift reports compute *shares*: the
//! fractions of rows with each outcome, rule and label.
//!
//! A *binding* scores a map's rows, and its *rules* give each write a *decision*: an outcome, such as
//! "decline". A *label* is a fact that becomes known later, such as a chargeback.
//!
//! Rare outcomes would be lost in a sample, so every write counts. It increments one atomic counter of the
//! binding's revision. Once per period, a background task moves the counters into the time windows of the
//! binding.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
};

use arc_swap::ArcSwap;
use embergrid_base::row::RowRef;
use embergrid_core::{
    drift::{MIN_ROWS, SharePlan, ShareTraffic, ShareWindows},
    partition::{Decided, NewLabel, ScoreTask},
};
use embergrid_types::{BindingId, MapId, Timestamp};
use parking_lot::Mutex;

use super::DriftSubject;

/// A monitor for each binding that has rules or labels.
#[derive(Default)]
pub(in crate::runtime) struct ShareMonitors(ArcSwap<Registry>);

#[derive(Default)]
struct Registry {
    /// By map and name.
    bindings: BTreeMap<MapId, BTreeMap<String, ShareMonitor>>,
    /// By the binding's id and revision.
    revisions: BTreeMap<(BindingId, u32), RevisionCounters>,
}

struct ShareMonitor {
    /// The stable revision.
    subject: DriftSubject,
    since: Arc<Start>,
    windows: Arc<Mutex<ShareWindows>>,
}

struct RevisionCounters {
    plan: Arc<SharePlan>,
    /// The writes of this period, as [`SharePlan::count`] takes them.
    writes: Arc<[AtomicU64]>,
    /// The start and the windows of its binding.
    since: Arc<Start>,
    windows: Arc<Mutex<ShareWindows>>,
}

/// The event time at which counting began, by which the labels of older rows are told apart. Event time may
/// lag the clock, so this is moved back to the earliest time among the first [`MIN_ROWS`] rows.
struct Start {
    rows: AtomicU64,
    time_ms: AtomicI64,
}

impl Start {
    fn at(now: Timestamp) -> Self {
        Start { rows: AtomicU64::new(0), time_ms: AtomicI64::new(now.0) }
    }

    fn observe(&self, row_time: impl FnOnce() -> Option<Timestamp>) {
        if self.rows.load(Relaxed) < MIN_ROWS as u64 {
            self.rows.fetch_add(1, Relaxed);
            self.time_ms.fetch_min(row_time().map_or(i64::MAX, |time| time.0), Relaxed);
        }
    }
}

impl Registry {
    fn monitor(&self, map: MapId, name: &str) -> Option<&ShareMonitor> {
        self.bindings.get(&map)?.get(name)
    }

    /// Adds a revision. It keeps the counts that it or its binding has in `before`, the previous registry.
    fn add(&mut self, subject: &DriftSubject, before: &Registry, now: Timestamp) {
        // A revision with rules has one counter for each possible decision. One without rules only counts its
        // writes.
        let (id, counters) = match (subject.shares.decider(), &subject.binding) {
            (Some(decider), _) => ((decider.binding, decider.revision), decider.decisions.len()),
            (None, Some(binding)) if !subject.shares.is_empty() => ((binding.id, binding.revision), 1),
            (None, _) => return,
        };

        let kept = before.monitor(subject.map, &subject.name);
        let kept = kept.filter(|kept| kept.subject.reference_shares == subject.reference_shares);
        let (since, windows) = kept.map_or((Arc::new(Start::at(now)), Arc::default()), |kept| {
            (kept.since.clone(), kept.windows.clone())
        });
        let monitor = self.bindings.entry(subject.map).or_default().entry(subject.name.clone());
        let monitor = monitor.or_insert(ShareMonitor { subject: subject.clone(), since, windows });
        let since = monitor.since.clone();
        let windows = monitor.windows.clone();

        let writes = match before.revisions.get(&id) {
            Some(known) => known.writes.clone(),
            None => (0..counters).map(|_| AtomicU64::new(0)).collect(),
        };
        self.revisions.insert(id, RevisionCounters { plan: subject.shares.clone(), writes, since, windows });
    }
}

impl RevisionCounters {
    fn count(&self, index: usize) {
        if let Some(writes) = self.writes.get(index) {
            writes.fetch_add(1, Relaxed);
        }
    }

    fn end_period(&self, now_us: u64) {
        // The lock comes first, so that a concurrent report finds each write in a counter or in the windows.
        let mut windows = self.windows.lock();
        let writes: Vec<u64> = self.writes.iter().map(|writes| writes.swap(0, Relaxed)).collect();
        if writes.iter().any(|writes| *writes > 0) {
            windows.add(now_us, &self.plan.count(&writes));
        }
    }
}

impl ShareMonitors {
    /// Adapts the monitors to a new view. Counts outlast revisions, and start again with another reference.
    pub(in crate::runtime) fn follow(&self, subjects: &[DriftSubject], now: Timestamp, now_us: u64) {
        let before = self.0.load();
        let mut registry = Registry::default();
        for subject in subjects {
            registry.add(subject, &before, now);
        }

        self.end_period(now_us);
        self.0.store(Arc::new(registry));
    }

    /// Counts a decision.
    #[inline]
    pub(in crate::runtime) fn decided(&self, Decided { decider, index, row_time }: &Decided) {
        if let Some(counters) = self.0.load().revisions.get(&(decider.binding, decider.revision)) {
            counters.count(*index);
            counters.since.observe(|| *row_time);
        }
    }

    /// Counts a live write of a binding without rules, for the rates of labels.
    #[inline]
    pub(in crate::runtime) fn scored(
        &self,
        ScoreTask { binding, map, row, counts_for_drift, .. }: &ScoreTask,
    ) {
        if *counts_for_drift
            && !map.map.enrichment.labels.is_empty()
            && let Some(counters) = self.0.load().revisions.get(&(binding.id, binding.revision))
            && counters.plan.decider().is_none()
        {
            counters.count(0);
            counters.since.observe(|| map.event_time(&RowRef::trusted(map.map.schema()?, row).ok()?));
        }
    }

    /// Counts a label for each binding of its map.
    pub(in crate::runtime) fn labelled(&self, label: &NewLabel, now_us: u64) {
        for monitor in self.0.load().bindings.get(&label.map).into_iter().flat_map(BTreeMap::values) {
            let is_of_older_row =
                label.row_time.is_some_and(|time| time.0 < monitor.since.time_ms.load(Relaxed));
            monitor.windows.lock().add_label(now_us, &label.name, is_of_older_row);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.load().revisions.is_empty()
    }

    /// Moves all counters into their windows.
    pub(super) fn end_period(&self, now_us: u64) {
        for counters in self.0.load().revisions.values() {
            counters.end_period(now_us);
        }
    }

    /// The stable revisions that are monitored.
    pub(super) fn subjects(&self) -> Vec<DriftSubject> {
        self.0
            .load()
            .bindings
            .values()
            .flat_map(BTreeMap::values)
            .map(|monitor| monitor.subject.clone())
            .collect()
    }

    /// This node's counts for a binding, up to the latest write.
    pub(super) fn traffic(&self, map: MapId, name: &str, now_us: u64) -> ShareTraffic {
        let registry = self.0.load();
        let Some(ShareMonitor { windows, .. }) = registry.monitor(map, name) else {
            return ShareTraffic::default();
        };

        let revisions =
            registry.revisions.values().filter(|counters| Arc::ptr_eq(&counters.windows, windows));
        for counters in revisions {
            counters.end_period(now_us);
        }
        windows.lock().traffic(now_us)
    }
}
