//! Expires the rows that have not been read or written for their map's `max_idle` (protocol rule 24).
//!
//! The primary sweeps such a map in a circle, one shard in each *step*. A step raises the *age* of every row
//! in the shard, and an access resets it. A row whose age exceeds the sweep's `max_age` is idle, and is
//! expired by an entry of the log.
//!
//! Idle time is thus counted in steps, which are at least a pause apart on the monotonic clock. So a stall or
//! a jump of the time of day can only make a row expire later.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::MapId;

use crate::{
    partition::{
        messages::effect::Effect,
        queues::row_sweeps::{IdleRows, RowSweep},
        write::WritePath,
    },
    store::SHARDS,
};

/// The most rows of a map that expire in one tick, so that a tick stays short.
const EXPIRED_PER_TICK: usize = 256;

impl IdleRows {
    /// Takes the steps that are due, and expires the rows that they find.
    pub(crate) fn sweep(path: &mut WritePath<'_>, effects: &mut Vec<Effect>) {
        // The sweeps are taken out of `path` for the loop, which borrows all of it.
        let mut sweeps = std::mem::take(&mut path.log.maintenance.idle_rows);
        for (map, sweep) in &mut sweeps.0 {
            sweep.step(*map, path);
            sweep.expire(*map, path, effects);
        }
        path.log.maintenance.idle_rows = sweeps;
    }
}

impl RowSweep {
    /// Ages the rows of the next shard, if that is due and the idle rows of the previous shard are gone.
    fn step(&mut self, map: MapId, path: &WritePath<'_>) {
        let now_us = path.log.env.now.mono_us;
        if self.idle.is_empty() && self.next_step_us <= now_us {
            self.idle = path.log.state.store.age_shard(map, self.shard, self.max_age);
            self.shard = (self.shard + 1) % SHARDS;
            self.next_step_us = now_us + self.pause_us;
        }
    }

    /// Expires some of the rows that were found idle.
    fn expire(&mut self, map: MapId, path: &mut WritePath<'_>, effects: &mut Vec<Effect>) {
        let batch_start = self.idle.len().saturating_sub(EXPIRED_PER_TICK);
        for row in self.idle.drain(batch_start..) {
            // A row stays if it has been accessed since the step, or if a write of it is waiting or
            // uncommitted.
            let store = &path.log.state.store;
            if store.age(map, store.hash(row.key())) > self.max_age
                && let Some(latest) = path.evictable(map, &row)
                && latest.row_version() == row.row_version()
            {
                path.append_expiry(map, latest, effects);
            }
        }

        if self.idle.is_empty() {
            self.idle.shrink_to_fit();
        }
    }
}
