//! The schedule and the progress of the sweeps that find the window states of idle entities (protocol rule
//! 33).

use embergrid_types::MapId;
use smallvec::SmallVec;

use crate::{
    partition::{replica::window_states::Definition, replication::env::ReplicaEnv},
    store::Record,
};

/// Shards that are swept while a window state is retained, at least.
const SHARDS_PER_RETENTION: u64 = 32;

/// The longest pause between two shards. A new primary begins with the first one, so a slower sweep might
/// never reach the last.
const MAX_PAUSE_US: u64 = 600_000_000;

/// The sweep of each map with rolling features. Every tick asks when the next is due, so the first is kept
/// inline.
#[derive(Debug, Default)]
pub(crate) struct Sweeps(pub(crate) SmallVec<[Sweep; 1]>);

#[derive(Debug)]
pub(crate) struct Sweep {
    pub(crate) map: MapId,
    pub(crate) next_us: u64,
    pub(crate) pause_us: u64,
    pub(crate) shard: usize,
    /// Window states that were found idle.
    pub(crate) idle: Vec<Record>,
}

impl Sweeps {
    /// Begins to sweep a map. Partitions begin at different times.
    pub(crate) fn begin(&mut self, map: MapId, definition: &Definition, env: &ReplicaEnv) {
        let pause_us = definition.layout.retention_ms().unsigned_abs() * 1_000 / SHARDS_PER_RETENTION;
        let pause_us = pause_us.min(MAX_PAUSE_US);
        let next_us = env.now.mono_us + pause_us / 256 * u64::from(env.partition.0 % 256 + 1);
        self.keep_maps(|other| other != map);
        self.0.push(Sweep { map, next_us, pause_us, shard: 0, idle: Vec::new() });
    }

    pub(crate) fn keep_maps(&mut self, is_kept: impl Fn(MapId) -> bool) {
        self.0.retain(|sweep| is_kept(sweep.map));
    }

    pub(crate) fn next_due_us(&self) -> Option<u64> {
        self.0.iter().map(|sweep| sweep.next_us).min()
    }
}
