//! Shadow scoring: a throttled thread runs the stable revision and the candidate on a sample of the live
//! writes.
//!
//! This compares a new revision of a binding (the candidate) with the one that serves (the stable revision)
//! on real traffic. A binding is the definition that scores a map with a model. The results feed reports, and
//! the *guards*: limits that decide whether a step of the candidate's rollout passes.
//!
//! A label usually arrives long after its row was served. The write that brings it is sampled like any other,
//! and both revisions are then run on the stored row, so the shadow keeps no scores until then.
//!
//! Workers only count their writes and add them to a bounded backlog, under one lock per *tick* (batch of
//! messages). The backlog is a stack, so that a shadow which cannot keep up still sees current traffic.

use std::{collections::BTreeMap, mem, sync::Arc};

use arc_swap::ArcSwap;
use embergrid_catalog::GuardCounts;
use embergrid_core::{
    comparison::{Case, Pairing, Summary, Timeline, Traffic},
    partition::{MapView, Served, View},
};
use embergrid_types::{MapId, Result};
use parking_lot::Mutex;

use super::batch::{BatchSize, compare, measured};
use crate::runtime::{Grid, shared::Shared, throttled::Throttled};

/// The share of one core for all shadows of a node.
const CORE_PERCENT: u32 = 10;
/// The maximum number of shadows that wait for the thread. Each has at most one task queued, so they run
/// round robin.
const MAX_WAITING: usize = 4_096;
// The limits of one backlog.
const BACKLOG_ROWS: usize = 4_096;
const BACKLOG_BYTES: usize = 4 << 20;

/// The shadows of a node: one for each map with a candidate.
pub(in crate::runtime) struct Shadows {
    thread: Throttled,
    by_map: ArcSwap<BTreeMap<MapId, Arc<Shadow>>>,
}

/// The shadow of one candidate. The results have their own lock, which workers never take, because a report
/// holds it for a long time.
struct Shadow {
    binding: Arc<str>,
    revision: u32,
    /// Both sides, compiled for the latest view (the compiled metadata), which reads the rows of all earlier
    /// ones.
    pairing: ArcSwap<Pairing>,
    backlog: Mutex<Backlog>,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Backlog {
    /// The writes since the last batch.
    traffic: Traffic,
    cases: Vec<Case>,
    bytes: usize,
    /// The last `sampled` cases are a uniform sample of the `offered` rows since the last batch.
    sampled: usize,
    offered: usize,
    batch: BatchSize,
    is_scheduled: bool,
}

#[derive(Default)]
struct Results {
    timeline: Timeline,
    /// The step of the rollout that `guards` counts.
    step: u32,
    guards: GuardCounts,
}

impl Shadows {
    pub(in crate::runtime) fn start() -> Result<Self> {
        Ok(Shadows {
            thread: Throttled::start("shadow", CORE_PERCENT, MAX_WAITING)?,
            by_map: ArcSwap::default(),
        })
    }

    /// Starts, advances and ends shadows as the candidates of a view require. Call it before the workers get
    /// the view.
    pub(in crate::runtime) fn follow(&self, view: &View, now_us: u64) {
        let before = self.by_map.load();
        let shadow = |(id, map): (&MapId, &Arc<MapView>)| {
            let candidate = map.candidate.as_ref()?;
            let pairing = Arc::new(Pairing::live(map)?);
            let shadow = match before.get(id).filter(|shadow| shadow.is_for(map)) {
                Some(shadow) => shadow.clone(),
                None => Arc::new(Shadow {
                    binding: candidate.name.clone(),
                    revision: candidate.revision,
                    pairing: ArcSwap::new(pairing.clone()),
                    backlog: Mutex::default(),
                    results: Mutex::default(),
                }),
            };

            shadow.pairing.store(pairing);
            shadow.enter_step(candidate.step, now_us);
            Some((*id, shadow))
        };
        self.by_map.store(Arc::new(view.maps.iter().filter_map(shadow).collect()));
    }

    fn find(&self, binding: &str, revision: u32) -> Option<Arc<Shadow>> {
        self.by_map.load().values().find(|shadow| shadow.is_of(binding, revision)).cloned()
    }
}

impl Shared {
    /// Hands the writes of a tick to their shadows, leaving the vector empty.
    pub(in crate::runtime) fn shadow(self: &Arc<Self>, served: &mut Vec<Served>) {
        for writes in served.chunk_by(|a, b| Arc::ptr_eq(&a.map, &b.map)) {
            let map = &writes[0].map;
            let shadows = self.shadows.by_map.load();
            let Some(shadow) = shadows.get(&map.map.id).filter(|shadow| shadow.is_for(map)) else { continue };

            let mut backlog = shadow.backlog.lock();
            for write in writes {
                backlog.offer(write);
            }
            if !backlog.is_scheduled {
                backlog.is_scheduled = shadow.schedule(self);
            }
        }
        served.clear();
    }
}

impl Shadow {
    fn is_of(&self, binding: &str, revision: u32) -> bool {
        self.revision == revision && *self.binding == *binding
    }

    fn is_for(&self, map: &MapView) -> bool {
        map.candidate.as_ref().is_some_and(|candidate| self.is_of(&candidate.name, candidate.revision))
    }

    /// Switches to a step of the rollout, if it is a new one. The backlog of the previous step is discarded,
    /// because each step must pass on its own rows.
    fn enter_step(&self, step: u32, now_us: u64) {
        let mut results = self.results.lock();
        if mem::replace(&mut results.step, step) != step {
            let (traffic, _skipped) = self.backlog.lock().take(BACKLOG_ROWS);
            results.timeline.add(now_us, traffic.into());
            results.guards = GuardCounts::default();
        }
    }

    /// Queues its next batch; false if the queue is full.
    fn schedule(self: &Arc<Self>, shared: &Arc<Shared>) -> bool {
        let shadow = Arc::downgrade(self);
        let node = Arc::downgrade(shared);
        shared.shadows.thread.try_run(move || {
            if let (Some(shadow), Some(shared)) = (shadow.upgrade(), node.upgrade()) {
                shadow.run_batch(&shared);
            }
        })
    }

    fn run_batch(self: &Arc<Self>, shared: &Arc<Shared>) {
        let step = self.results.lock().step;
        let mut backlog = self.backlog.lock();
        let rows = backlog.batch.rows();
        let (traffic, cases) = backlog.take(rows);
        // Schedule the next batch before the models run, so that a panic in a model does not end the shadow.
        backlog.is_scheduled = !backlog.cases.is_empty() && self.schedule(shared);
        drop(backlog);

        let mut summary = Summary::from(traffic);
        let pairing = self.pairing.load_full();

        let ((), cost) = measured(|| compare(&shared.models, &pairing, &cases, &mut summary, |_, _| ()));
        self.backlog.lock().batch = BatchSize::after(cases.len(), cost, shared.shadows.thread.quota());

        let mut results = self.results.lock();
        if results.step == step {
            results.guards.merge(&summary.guard_counts());
        }
        results.timeline.add(shared.clock.mono_us(), summary);
    }
}

impl Backlog {
    fn offer(&mut self, write: &Served) {
        if let Some(by) = write.by {
            self.traffic.count(by);
        }
        self.sample(|| Case {
            record: write.record.clone(),
            label: write.label.clone(),
            is_late_label: write.by.is_none(),
        });
    }

    /// Reservoir sampling into the free slots. Otherwise a shadow that cannot keep up would see only the
    /// first rows of each burst.
    fn sample(&mut self, case: impl FnOnce() -> Case) {
        self.offered += 1;
        if self.is_full() {
            let slot = fastrand::usize(..self.offered);
            if slot >= self.sampled {
                return;
            }
            let replaced = self.cases.swap_remove(self.cases.len() - 1 - slot);
            self.bytes -= replaced.record.size();
            self.sampled -= 1;
        }

        // The replaced row may have freed too few bytes.
        if !self.is_full() {
            let case = case();
            self.bytes += case.record.size();
            self.sampled += 1;
            self.cases.push(case);
        }
    }

    fn is_full(&self) -> bool {
        self.cases.len() >= BACKLOG_ROWS || self.bytes >= BACKLOG_BYTES
    }

    /// Takes the counts, and up to `rows` of the newest cases.
    fn take(&mut self, rows: usize) -> (Traffic, Vec<Case>) {
        let cases = self.cases.split_off(self.cases.len().saturating_sub(rows));
        self.bytes -= cases.iter().map(|case| case.record.size()).sum::<usize>();
        self.sampled = 0;
        self.offered = 0;
        (mem::take(&mut self.traffic), cases)
    }
}

impl Grid {
    /// This node's counts for one step of a candidate; zeros unless that is the present one.
    pub fn guard_counts(&self, binding: &str, revision: u32, step: u32) -> GuardCounts {
        let Some(shadow) = self.inner.shared.shadows.find(binding, revision) else {
            return GuardCounts::default();
        };
        let results = shadow.results.lock();
        if results.step == step { results.guards.clone() } else { GuardCounts::default() }
    }

    /// This node's summary of a candidate over the last `window_us` microseconds, rounded up as a
    /// [`Timeline`] does; none if it has no such candidate.
    pub fn shadow_summary(&self, binding: &str, revision: u32, window_us: u64) -> Option<Summary> {
        let shadow = self.inner.shared.shadows.find(binding, revision)?;
        Some(shadow.results.lock().timeline.since(self.mono_us().saturating_sub(window_us)))
    }
}

#[cfg(test)]
mod tests {
    use embergrid_core::store::Record;
    use embergrid_types::Key;

    use super::*;

    #[test]
    fn a_full_backlog_samples_all_of_a_burst() {
        fastrand::seed(1);
        let mut backlog = Backlog::default();
        let key = Key::from(0_i64);
        let [head, tail] = [b"head", b"tail"].map(|value| Record::of(key.packed(), value));
        let case = |record: &Record| Case { record: record.clone(), label: None, is_late_label: false };
        (0..BACKLOG_ROWS).for_each(|_| backlog.sample(|| case(&head)));
        backlog.take(200);
        (0..2_000).for_each(|row| backlog.sample(|| case(if row < 1_000 { &head } else { &tail })));
        assert_eq!((backlog.cases.len(), backlog.bytes), (BACKLOG_ROWS, BACKLOG_ROWS * head.size()));
        let tails = backlog.take(200).1.iter().filter(|case| case.record.value() == tail.value()).count();
        assert!((60..140).contains(&tails), "{tails}");
    }
}
