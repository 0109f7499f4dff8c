//! Drops the window states of idle entities, through entries of the log (protocol rule 33).
//!
//! A window state summarizes the recent events of one entity, such as a card. It has an expiry time, which
//! every event extends. After that time, the state is too old for the window of any event that arrives on
//! time.
//!
//! The primary finds the expired states by a slow sweep, one shard in each step. An expiry queue, as rows
//! have, would add a third to their memory.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::WindowState;
use embergrid_types::{MapId, Timestamp};

use crate::{
    partition::{
        commit::{
            entities::committed,
            log_writer::{LogWriter, NewEntry},
        },
        messages::effect::Effect,
        replica::{
            entry::{Change, Changes},
            window_states::{Definition, Fold, WindowChange},
        },
    },
    store::Record,
};

/// The most window states that are dropped in one tick, so that a tick stays short.
const DROPPED_PER_TICK: usize = 256;
/// The pause before the next step while a shard has more window states to drop, in microseconds.
const DROP_PAUSE_US: u64 = 1_000;

/// Takes the next step of one sweep that is due, if there is any.
pub(crate) fn sweep(log: &mut LogWriter<'_>, effects: &mut Vec<Effect>) {
    let now_us = log.env.now.mono_us;
    let now = log.partition_time();
    let Some(sweep) = log.maintenance.sweeps.0.iter_mut().find(|sweep| sweep.next_us <= now_us) else {
        return;
    };
    let map = sweep.map;

    // The next shard is searched once the idle states of the previous one are gone. Past the last shard, the
    // sweep starts over.
    if sweep.idle.is_empty() {
        let shard = log.state.store.shard(map.window_states(), sweep.shard);
        sweep.shard = if shard.is_some() { sweep.shard + 1 } else { 0 };
        sweep.idle = match (shard, log.head.definitions.get(&map)) {
            (Some(states), Some(definition)) => {
                states.iter().filter(|state| is_idle(state, definition, now)).cloned().collect()
            }
            _ => Vec::new(),
        };
    }

    let batch = sweep.idle.split_off(sweep.idle.len().saturating_sub(DROPPED_PER_TICK));
    let pause_us = if sweep.idle.is_empty() { sweep.pause_us } else { DROP_PAUSE_US };
    sweep.next_us = now_us + pause_us;

    let mut changes = Changes::new();
    for window_state in batch {
        if let Some(change) = admit_drop(log, map, window_state) {
            changes.push(change);
        }
    }
    if !changes.is_empty() {
        log.append(NewEntry { changes, ..NewEntry::default() }, effects);
    }
}

/// Whether no event that arrives on time can read a window state any more.
fn is_idle(window_state: &Record, definition: &Definition, now: Timestamp) -> bool {
    // The lateness is the time by which an event may lag behind its entity's newest. If it has been raised
    // since the state got its expiry time, the state is kept that much longer.
    let shortfall_ms = WindowState(window_state.value()).lateness_shortfall_ms(&definition.layout);
    let cutoff = Timestamp(now.0.saturating_sub(shortfall_ms));
    window_state.expires_at() <= Some(cutoff) || Mutant::DropsActiveEntities.is_on()
}

/// The change that drops a window state. `None` if the entity has had an event since it was found idle,
/// whether committed or not.
fn admit_drop(log: &mut LogWriter<'_>, map: MapId, window_state: Record) -> Option<Change> {
    let entity = window_state.key();
    let is_uncommitted = log.head.entities.queue(map, entity).is_some();
    if is_uncommitted || !committed(&log.state.store, map, entity)?.same(&window_state) {
        return None;
    }

    // The drop is registered as uncommitted, so that the next event of the entity begins with an empty state.
    let change = WindowChange::Drop(Record::of(entity, &[]));
    let definition = log.head.definition(map).ok()?;
    log.head.entities.admit(map, Fold::new(Some(window_state), change.clone(), definition));
    Some(Change::Window { map, change })
}
