//! Drops the window states of idle entities, through entries of the log (protocol rule 33).
//!
//! The window states are swept shard by shard. An expiry queue, as rows have, would take a third of their
//! memory again.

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
            entry::Change,
            window_states::{Definition, Fold, WindowChange},
        },
    },
    store::Record,
};

/// Window states that are dropped in one tick at most, so that a tick stays short.
const DROPPED_PER_TICK: usize = 256;
/// The pause before the next of them.
const DROP_PAUSE_US: u64 = 1_000;

/// Takes the next step of a sweep that is due.
pub(crate) fn sweep(log: &mut LogWriter<'_>, effects: &mut Vec<Effect>) {
    let now_us = log.env.now.mono_us;
    let now = log.partition_time();
    let Some(sweep) = log.maintenance.sweeps.0.iter_mut().find(|sweep| sweep.next_us <= now_us) else {
        return;
    };
    let map = sweep.map;
    if sweep.idle.is_empty() {
        let window_states = log.state.store.shard(map.window_states(), sweep.shard);
        sweep.shard = if window_states.is_some() { sweep.shard + 1 } else { 0 };
        let definition = log.head.definitions.get(&map);
        let is_idle = |window_state: &&Record| {
            definition.is_some_and(|definition| is_idle(window_state, definition, now))
        };
        sweep.idle = window_states.iter().flatten().filter(is_idle).cloned().collect();
    }
    let idle = sweep.idle.split_off(sweep.idle.len().saturating_sub(DROPPED_PER_TICK));
    sweep.next_us = now_us + if sweep.idle.is_empty() { sweep.pause_us } else { DROP_PAUSE_US };
    let changes = idle.into_iter().filter_map(|window_state| admit_drop(log, map, window_state)).collect();
    let entry = NewEntry { changes, ..NewEntry::default() };
    if !entry.changes.is_empty() {
        log.append(entry, effects);
    }
}

/// Whether no event on time can read a window state any more. One from before the lateness was raised is kept
/// so much longer.
fn is_idle(window_state: &Record, definition: &Definition, now: Timestamp) -> bool {
    let shortfall_ms = WindowState(window_state.value()).lateness_shortfall_ms(&definition.layout);
    window_state.expires_at() <= Some(Timestamp(now.0.saturating_sub(shortfall_ms)))
        || Mutant::DropsActiveEntities.is_on()
}

/// The change that drops a window state; none if the entity has had an event since it was found idle.
fn admit_drop(log: &mut LogWriter<'_>, map: MapId, window_state: Record) -> Option<Change> {
    let is_pending = log.head.entities.queue(map, window_state.key()).is_some();
    if is_pending || !committed(&log.state.store, map, window_state.key())?.same(&window_state) {
        return None;
    }
    let change = WindowChange::Drop(Record::of(window_state.key(), &[]));
    let definition = log.head.definition(map).ok()?;
    log.head.entities.admit(map, Fold::new(Some(window_state), change.clone(), definition));
    Some(Change::Window { map, change })
}
