//! Drops the histories of idle entities, through entries of the log (protocol rule 33).
//!
//! The histories are swept shard by shard. An expiry queue, as rows have, would take a third of their memory again.

use embergrid_base::{
    mutant::Mutant,
    types::{MapId, Timestamp},
};
use smallvec::SmallVec;

use crate::{
    partition::{
        Change, Definition, Effect, HistoryChange,
        primary::{
            entities::committed,
            log_writer::{LogWriter, NewEntry},
        },
        replica::env::Context,
    },
    rolling::History,
    store::{Parts, Record},
};

/// Histories that are dropped in one tick at most, so that a tick stays short.
const DROPPED_PER_TICK: usize = 256;
/// The pause before the next of them.
const DROP_PAUSE_US: u64 = 1_000;
/// Shards that are swept while a history is retained, at least.
const SHARDS_PER_RETENTION: u64 = 32;
/// The longest pause between two shards. A new primary begins with the first one, so a slower sweep might never reach the last.
const MAX_PAUSE_US: u64 = 600_000_000;

/// The sweep of each map with rolling features. Every tick asks when the next is due, so the first is kept inline.
#[derive(Debug, Default)]
pub(crate) struct Sweeps(SmallVec<[Sweep; 1]>);

#[derive(Debug)]
struct Sweep {
    map: MapId,
    next_us: u64,
    pause_us: u64,
    shard: usize,
    /// Histories that were found idle.
    idle: Vec<Record>,
}

impl Sweeps {
    /// Begins to sweep a map. Partitions begin at different times.
    pub(crate) fn begin(&mut self, map: MapId, definition: &Definition, context: &Context) {
        let pause_us = definition.layout.retention_ms().unsigned_abs() * 1_000 / SHARDS_PER_RETENTION;
        let pause_us = pause_us.min(MAX_PAUSE_US);
        let next_us = context.now.mono_us + pause_us / 256 * u64::from(context.partition.0 % 256 + 1);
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

/// Takes the next step of a sweep that is due.
pub(crate) fn sweep(log: &mut LogWriter<'_>, effects: &mut Vec<Effect>) {
    let (now_us, now) = (log.context.now.mono_us, log.partition_time());
    let Some(sweep) = log.maintenance.sweeps.0.iter_mut().find(|sweep| sweep.next_us <= now_us) else {
        return;
    };
    let map = sweep.map;
    if sweep.idle.is_empty() {
        let histories = log.state.store.shard(map.histories(), sweep.shard);
        sweep.shard = if histories.is_some() { sweep.shard + 1 } else { 0 };
        let definition = log.head.definitions.get(&map);
        let is_idle =
            |history: &&Record| definition.is_some_and(|definition| is_idle(history, definition, now));
        sweep.idle = histories.iter().flatten().filter(is_idle).cloned().collect();
    }
    let idle = sweep.idle.split_off(sweep.idle.len().saturating_sub(DROPPED_PER_TICK));
    sweep.next_us = now_us + if sweep.idle.is_empty() { sweep.pause_us } else { DROP_PAUSE_US };
    let changes = idle.into_iter().filter_map(|history| admit_drop(log, map, history)).collect();
    let entry = NewEntry { changes, ..NewEntry::default() };
    if !entry.changes.is_empty() {
        log.append(entry, effects);
    }
}

/// Whether no event on time can read a history any more. One from before the lateness was raised is kept so much longer.
fn is_idle(history: &Record, definition: &Definition, now: Timestamp) -> bool {
    let shortfall_ms = History(history.value()).lateness_shortfall_ms(&definition.layout);
    history.expires_at() <= Some(Timestamp(now.0.saturating_sub(shortfall_ms)))
        || Mutant::DropsActiveEntities.is_on()
}

/// The change that drops a history; none if the entity has had an event since it was found idle.
fn admit_drop(log: &mut LogWriter<'_>, map: MapId, history: Record) -> Option<Change> {
    let is_pending = log.head.entities.queue(map, history.key()).is_some();
    if is_pending || !committed(&log.state.store, map, history.key())?.same(&history) {
        return None;
    }
    let change = HistoryChange::Drop(Record::new(&Parts::of(history.key(), &[])));
    let definition = log.head.definition(map).ok()?;
    log.head.entities.admit(map, Some(history), change.clone(), definition);
    Some(Change::History { map, change })
}
