//! Amendments: the changes that jobs compute for stored rows (protocol rule 25).

use std::fmt::Debug;

use embergrid_definitions::enrich::{Incident, SectionEvent};
use embergrid_types::Timestamp;

use crate::{partition::view::MapView, store::Record};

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
