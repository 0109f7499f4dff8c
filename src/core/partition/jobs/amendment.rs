//! Amendments: the compare-and-swap by which jobs change stored rows (protocol rule 25).
//!
//! A job hands in each row as it was read and as it is to be. So no concurrent write, score or change of
//! expiry is overwritten, and the partition keeps no state while a job computes.

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::RowId;
use embergrid_types::Result;

use super::results::{Stored, outdated};
use crate::partition::{
    commit::key_hash::MapKeyHash,
    delivery::outbox::{check_targets, outbox_puts},
    messages::{
        amendment::{Amendment, Rebase},
        reply::WorkReply,
    },
    replica::entry::Change,
    view::MapView,
    write::WritePath,
};

impl WritePath<'_> {
    /// Stores the amendments whose rows are unchanged, to the byte, and rebases the others. `known` is the
    /// map as the job has it.
    pub(super) fn amend(&self, known: &MapView, kind: &dyn Rebase, batch: &[Amendment]) -> Result<Stored> {
        let view = if kind.needs_memory() { self.amendable(known) } else { self.unchanged(known) }?;
        let log = &self.log;
        let map = known.map.id;
        let has_same_bindings = view.scores_like(known);
        if kind.needs_same_bindings() && !has_same_bindings {
            return Err(outdated());
        }
        let mut stored = Stored::default();
        let mut events = Vec::new();
        let mut locked = 0;
        let mut obsolete = 0;
        for amendment in batch {
            let hash = log.state.store.hash(amendment.before.key());
            let current = log.latest(map, hash, amendment.before.key()).and_then(|latest| {
                match has_same_bindings && latest == amendment.before {
                    true => Some(Amendment { before: latest, ..amendment.clone() }),
                    false => kind.rebase(amendment, &latest, view, log.partition_time()),
                }
            });
            match current {
                None => obsolete += 1,
                // A write that holds the key was resolved over the row already, and would undo the amendment.
                Some(_) if !self.table.locks.is_free(MapKeyHash::of(map, hash)) => {
                    locked += usize::from(!Mutant::JobSkipsLockedRows.is_on())
                }
                Some(Amendment { before: old, after: new, events: sent, incidents }) => {
                    if kind.needs_memory() {
                        check_targets(log.env, &sent)?;
                    }
                    events.extend(sent.into_iter().map(|event| (RowId::of(old.key()), event)));
                    stored.incidents.extend(incidents);
                    stored.changes.extend((new != old).then_some(Change::Scored { map, old, new }));
                }
            }
        }
        let events = events.iter().map(|(row, event)| (*row, event));
        stored.changes.extend(outbox_puts(log.next_position(), map, events));
        Ok(Stored { reply: WorkReply::Amended { locked, obsolete }, ..stored })
    }
}
