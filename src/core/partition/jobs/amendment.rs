//! Amendments: the compare-and-swap by which jobs change stored rows (protocol rule 25).
//!
//! A job hands in each row as it was read and as it is to be. So no concurrent write, score or change of
//! expiry is overwritten, and the partition keeps no state while a job computes.

use std::fmt::Debug;

use embergrid_base::mutant::Mutant;
use embergrid_definitions::{
    enrich::{Incident, SectionEvent},
    rolling::RowId,
};
use embergrid_types::{Result, Timestamp};

use super::results::{Stored, outdated};
use crate::{
    partition::{
        Change, MapView, WorkReply,
        delivery::outbox::{check_targets, outbox_puts},
        write::{WritePath, key_locks::MapKeyHash},
    },
    store::Record,
};

/// A change that a job has computed for a row. It keeps the row's version.
#[derive(Clone, Debug)]
pub struct Amendment {
    pub(crate) before: Record,
    pub(crate) after: Record,
    /// The events that commit with it.
    pub(crate) events: Vec<SectionEvent>,
    /// The expressions that have failed on the row.
    pub(crate) incidents: Vec<Incident>,
}

/// The rule of a kind of job for rows that have changed since it read them.
pub trait Rebase: Debug + Send + Sync {
    /// The amendment for the `latest` state of its row; none if it does not apply to that.
    fn rebase(&self, stale: &Amendment, latest: &Record, map: &MapView, now: Timestamp) -> Option<Amendment>;

    /// Whether a change of the map's bindings voids a batch. Otherwise all of it is rebased, since the
    /// bindings determine the scores that an amendment voids.
    fn needs_same_bindings(&self) -> bool {
        false
    }

    /// Whether its amendments add to their rows, and so wait at the memory limit.
    fn needs_memory(&self) -> bool {
        true
    }
}

impl Amendment {
    pub(crate) fn new(before: &Record, after: Record) -> Self {
        Amendment { before: before.clone(), after, events: Vec::new(), incidents: Vec::new() }
    }

    /// None if it has no effect.
    pub(crate) fn if_effective(self) -> Option<Self> {
        (self.after != self.before || !self.events.is_empty() || !self.incidents.is_empty()).then_some(self)
    }

    /// About how many bytes it adds to an entry.
    pub(crate) fn size(&self) -> usize {
        let events = self.events.iter().map(|event| event.entity.packed().len() + event.event.len());
        self.after.size() + events.sum::<usize>()
    }
}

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
