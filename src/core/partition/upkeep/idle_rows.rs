//! Idle expiry (`max_idle`): the primary sweeps a map shard by shard, and expires rows through the log (rule
//! 24).
//!
//! Idle time is counted in steps of the sweep, which are at least a pause apart on the monotonic clock. So a
//! stall or a jump of the time of day can only make a row expire later.

use std::collections::BTreeMap;

use embergrid_types::MapId;

use crate::{
    partition::{Effect, View, replica::env::ReplicaEnv, write::WritePath},
    store::{Record, SHARDS, Writer},
};

/// Steps of a sweep within `max_idle`, at most: about eight rounds.
const STEPS: u64 = 8 * SHARDS as u64 - 1;
/// The shortest pause between two steps.
const MIN_PAUSE_US: u64 = 125_000;
/// Rows of a map that expire in one tick at most, so that a tick stays short.
const EXPIRED_PER_TICK: usize = 256;

/// The sweep of each map with `max_idle`.
#[derive(Debug, Default)]
pub(crate) struct IdleRows(BTreeMap<MapId, RowSweep>);

#[derive(Debug)]
struct RowSweep {
    max_idle_ms: u64,
    pause_us: u64,
    /// A row that is older has been idle for `max_idle`.
    max_age: u8,
    next_step_us: u64,
    shard: usize,
    /// Rows that were found idle, and are yet to expire.
    idle: Vec<Record>,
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

    /// Takes the steps that are due, and expires the rows that they find.
    pub(crate) fn sweep(path: &mut WritePath<'_>, effects: &mut Vec<Effect>) {
        let mut sweeps = std::mem::take(&mut path.log.maintenance.idle_rows);
        for (map, sweep) in &mut sweeps.0 {
            sweep.step(*map, path);
            sweep.expire(*map, path, effects);
        }
        path.log.maintenance.idle_rows = sweeps;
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

    fn step(&mut self, map: MapId, path: &WritePath<'_>) {
        let now_us = path.log.env.now.mono_us;
        if self.idle.is_empty() && self.next_step_us <= now_us {
            self.idle = path.log.state.store.age_shard(map, self.shard, self.max_age);
            self.shard = (self.shard + 1) % SHARDS;
            self.next_step_us = now_us + self.pause_us;
        }
    }

    /// Expires idle rows, except those that were accessed since the step, or are being written.
    fn expire(&mut self, map: MapId, path: &mut WritePath<'_>, effects: &mut Vec<Effect>) {
        for row in self.idle.drain(self.idle.len().saturating_sub(EXPIRED_PER_TICK)..) {
            let store = &path.log.state.store;
            if store.age(map, store.hash(row.key())) > self.max_age
                && let Some(old) = path.evictable(map, &row)
                && old.row_version() == row.row_version()
            {
                path.append_expiry(map, old, effects);
            }
        }
        if self.idle.is_empty() {
            self.idle.shrink_to_fit();
        }
    }
}
