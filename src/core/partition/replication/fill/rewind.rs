//! A complete copy has the rows of its retained log twice: in the store, and in the entries. It keeps them once (rule 51).
//!
//! The rows are rewound to the start of the retained log, and the entries are applied again. Then the store shares its
//! rows with the entries, as at the primary. The snapshot for the disk is taken in between, so it lacks what the
//! entries after it bring.
//!
//! Maps, histories and sessions are not rewound. In that snapshot they are ahead of the log, as in any copy, and the replay of
//! the entries leaves them as they are.

use std::{mem, sync::Arc};

use embergrid_base::{mutant::Mutant, types::MapId};

use super::Snapshot;
use crate::{
    partition::{Change, Entry, Limits, Log, state::ReplicaState},
    store::{Record, Writer},
};

/// Calls `look` on the state as of the start of the retained log, and restores it with shared rows.
fn rewound<T>(state: &mut ReplicaState, look: impl FnOnce(&ReplicaState) -> T) -> T {
    let floor = Log::new(state.log.floor(), state.log.catalog(), &Limits::default());
    let (mut log, tail) = (mem::replace(&mut state.log, floor), mem::take(&mut state.tail));
    let changes = log.entries_mut().rev().flat_map(|entry| entry.changes.iter().rev());
    // Reapplying the entries would repair the damage of these mutants, and so hide them.
    let is_rewound = !Mutant::spoils_copies();
    for (map, old, new) in changes.filter_map(Change::row).filter(|_| is_rewound) {
        replace(&mut state.store, map, new, old);
    }
    let seen = look(state);
    log.entries_mut().filter(|_| is_rewound).for_each(|entry| redo(entry, &mut state.store));
    (state.log, state.tail) = (log, tail);
    seen
}

/// Has the store share its rows with the retained log.
pub(in crate::partition) fn share_rows(state: &mut ReplicaState) {
    rewound(state, |_| ());
}

/// Like [`share_rows`], and returns a snapshot as of the start of the retained log.
pub(in crate::partition) fn snapshot_at_floor(state: &mut ReplicaState) -> Snapshot {
    rewound(state, Snapshot::of)
}

/// Applies the rows of an entry. It takes the rows that it replaces from the store, which has them from earlier entries.
fn redo(entry: &mut Arc<Entry>, store: &mut Writer) {
    let Entry { changes, answered, .. } = Arc::make_mut(entry);
    let mut answer = answered.as_mut().and_then(|answered| answered.answer.as_mut().ok()?.old.as_mut());
    for change in changes {
        let Some((map, old, new)) = change.row() else { continue };
        let stored = old.and_then(|old| store.find(map, store.hash(old.key()), old.key()));
        replace(store, map, old, new);
        for copy in [change.old_mut(), answer.as_deref_mut()].into_iter().flatten() {
            if let Some(stored) = stored.as_ref().filter(|stored| *stored == copy) {
                copy.clone_from(stored);
            }
        }
    }
}

fn replace(store: &mut Writer, map: MapId, from: Option<&Record>, to: Option<&Record>) {
    let Some(key) = to.or(from).map(Record::key) else { return };
    let hash = store.hash(key);
    match to {
        Some(row) => store.put(map, hash, row.clone()),
        None => store.remove(map, hash, key),
    }
}
