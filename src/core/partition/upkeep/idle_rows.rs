//! Idle expiry (`max_idle`): the primary sweeps a map shard by shard, and expires rows through the log (rule
//! 24).
//!
//! Idle time is counted in steps of the sweep, which are at least a pause apart on the monotonic clock. So a
//! stall or a jump of the time of day can only make a row expire later.

use embergrid_types::MapId;

use crate::{
    partition::{
        messages::effect::Effect,
        queues::row_sweeps::{IdleRows, RowSweep},
        write::WritePath,
    },
    store::SHARDS,
};

/// Rows of a map that expire in one tick at most, so that a tick stays short.
const EXPIRED_PER_TICK: usize = 256;

impl IdleRows {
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
