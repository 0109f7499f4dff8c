//! The schedule and the progress of the sweeps that find idle rows (protocol rule 24).
//!
//! In a map with `max_idle`, a row expires when it has not been read or written for that long. An access
//! reads no clock. Instead the primary visits the shards of the map in a circle, one in each *step*, and
//! raises the *age* of every row there. An access resets the age to 0. So the age counts full rounds without
//! an access, and a high enough age proves that the row is idle. `upkeep::idle_rows` takes the steps.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeMap;

use embergrid_types::MapId;

use crate::{
    partition::{replication::env::ReplicaEnv, view::View},
    store::{Record, SHARDS, Writer},
};

/// The most steps that a sweep takes within `max_idle`. With the extra step that `RowSweep::new` adds, they
/// make eight rounds.
const STEPS: u64 = 8 * SHARDS as u64 - 1;

/// The shortest pause between two steps, in microseconds.
const MIN_PAUSE_US: u64 = 125_000;

/// The sweep of each map with `max_idle`.
#[derive(Debug, Default)]
pub(crate) struct IdleRows(pub(crate) BTreeMap<MapId, RowSweep>);

/// The sweep over the rows of one map.
#[derive(Debug)]
pub(crate) struct RowSweep {
    /// The setting that the sweep was planned for.
    max_idle_ms: u64,
    /// The pause between two steps.
    pub(crate) pause_us: u64,
    /// A row with a higher age has been idle for at least `max_idle`.
    pub(crate) max_age: u8,
    /// The time of the next step, on the monotonic clock.
    pub(crate) next_step_us: u64,
    /// The index of the shard that the next step visits.
    pub(crate) shard: usize,
    /// The rows that were found idle, and have yet to expire.
    pub(crate) idle: Vec<Record>,
}

impl IdleRows {
    /// Follows a new version of the catalog: begins the sweeps of new maps, and ends those of dropped ones.
    pub(crate) fn cut_over(&mut self, view: &View, env: &ReplicaEnv, store: &Writer) {
        // A sweep also ends if `max_idle` changes, and then begins again below. The old ages count rounds of
        // another length, so rows could expire early by them.
        let ended = self.0.extract_if(.., |map, sweep| view.max_idle_ms.get(map) != Some(&sweep.max_idle_ms));
        for (map, _) in ended {
            store.reset_ages(map);
        }

        for (map, max_idle_ms) in &view.max_idle_ms {
            self.0.entry(*map).or_insert_with(|| RowSweep::new(*max_idle_ms, env));
        }
    }

    /// The earliest time at which a sweep has work. Rows that were found idle are due at once.
    pub(crate) fn next_due_us(&self, now_us: u64) -> Option<u64> {
        self.0.values().map(|sweep| if sweep.idle.is_empty() { sweep.next_step_us } else { now_us }).min()
    }
}

impl RowSweep {
    fn new(max_idle_ms: u64, env: &ReplicaEnv) -> Self {
        let max_idle_us = max_idle_ms.saturating_mul(1_000);
        let pause_us = max_idle_us.div_ceil(STEPS).max(MIN_PAUSE_US);

        // The first pause does not count. A step reads the clock before it raises the ages, and a row may
        // have been accessed in between, less than a pause before the next step.
        let steps = max_idle_us.div_ceil(pause_us) + 1;
        let max_age = steps.div_ceil(SHARDS as u64) as u8;

        // The first steps of the partitions are spread over 256 slots within one pause, so that they do not
        // all sweep at once.
        let next_step_us = env.now.mono_us + pause_us / 256 * u64::from(env.partition.0 % 256 + 1);
        RowSweep { max_idle_ms, pause_us, max_age, next_step_us, shard: 0, idle: Vec::new() }
    }
}
