//! A complete copy has the rows of its retained log twice: in the store, and in the entries. It keeps them once (rule 51).
//!
//! The rows are rewound to the start of the retained log, and the entries are applied again. Then the store shares its
//! rows with the entries, as at the primary.

use std::sync::Arc;

use embergrid_base::{mutant::Mutant, types::MapId};

use crate::{
    partition::{Change, Entry, replica::state::ReplicaState},
    store::{Record, Writer},
};

/// Has the store share its rows with the retained log.
pub(crate) fn share_rows(ReplicaState { store, log, .. }: &mut ReplicaState) {
    // Reapplying the entries would repair the damage of these mutants, and so hide them.
    if Mutant::spoils_copies() {
        return;
    }
    let changes = log.entries_mut().rev().flat_map(|entry| entry.changes.iter().rev());
    for (map, old, new) in changes.filter_map(Change::row) {
        replace(store, map, new, old);
    }
    log.entries_mut().for_each(|entry| redo(entry, store));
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
