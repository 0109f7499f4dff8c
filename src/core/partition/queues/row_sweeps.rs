//! The schedule and the progress of the sweeps that find idle rows (`max_idle`, protocol rule 24).

use std::collections::BTreeMap;

use embergrid_types::MapId;

use crate::{
    partition::{replication::env::ReplicaEnv, view::View},
    store::{Record, SHARDS, Writer},
};

/// Steps of a sweep within `max_idle`, at most: about eight rounds.
const STEPS: u64 = 8 * SHARDS as u64 - 1;

/// The shortest pause between two steps.
const MIN_PAUSE_US: u64 = 125_000;

/// The sweep of each map with `max_idle`.
#[derive(Debug, Default)]
pub(crate) struct IdleRows(pub(crate) BTreeMap<MapId, RowSweep>);

#[derive(Debug)]
pub(crate) struct RowSweep {
    max_idle_ms: u64,
    pub(crate) pause_us: u64,
    /// A row that is older has been idle for `max_idle`.
    pub(crate) max_age: u8,
    pub(crate) next_step_us: u64,
    pub(crate) shard: usize,
    /// Rows that were found idle, and are yet to expire.
    pub(crate) idle: Vec<Record>,
}

impl IdleRows {
    /// Begins the sweeps of new maps, and ends those of dropped ones. With another `max_idle` a sweep
    /// restarts: ages count steps of another length.
    pub(crate) fn cut_over(&mut self, view: &View, env: &ReplicaEnv, store: &Writer) {
        let ended = self.0.extract_if(.., |map, sweep| view.max_idle_ms.get(map) != Some(&sweep.max_idle_ms));
        ended.for_each(|(map, _)| store.reset_ages(map));
        for (map, max_idle_ms) in &view.max_idle_ms {
            self.0.entry(*map).or_insert_with(|| RowSweep::new(*max_idle_ms, env));
        }
    }

    pub(crate) fn next_due_us(&self, now_us: u64) -> Option<u64> {
        self.0.values().map(|sweep| if sweep.idle.is_empty() { sweep.next_step_us } else { now_us }).min()
    }
}

impl RowSweep {
    fn new(max_idle_ms: u64, env: &ReplicaEnv) -> Self {
        let max_idle_us = max_idle_ms.saturating_mul(1_000);
        let pause_us = max_idle_us.div_ceil(STEPS).max(MIN_PAUSE_US);
        // The first pause does not count: the row may have been read after the clock was, during that step.
        let steps = max_idle_us.div_ceil(pause_us) + 1;
        let max_age = steps.div_ceil(SHARDS as u64) as u8;
        // Partitions begin at different times.
        let next_step_us = env.now.mono_us + pause_us / 256 * u64::from(env.partition.0 % 256 + 1);
        RowSweep { max_idle_ms, pause_us, max_age, next_step_us, shard: 0, idle: Vec::new() }
    }
}
