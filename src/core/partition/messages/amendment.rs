//! Amendments: the changes that jobs compute for stored rows (protocol rule 25).
//!
//! A job, such as a backfill or a scoring job, reads rows and computes on them while writes go on. It hands
//! the primary each row as it was read and as it should be, and the primary does a compare-and-swap. If the
//! row has changed meanwhile, the job's [`Rebase`] decides what is left of the amendment, so a job never
//! overwrites a newer row.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::fmt::Debug;

use embergrid_definitions::enrich::{Incident, SectionEvent};
use embergrid_types::Timestamp;

use crate::{partition::view::MapView, store::Record};

/// A change that a job has computed for a row. It keeps the row's version.
#[derive(Clone, Debug)]
pub struct Amendment {
    /// The row as the job has read it.
    pub(crate) before: Record,
    /// The row as it should be.
    pub(crate) after: Record,
    /// The events for other entities that commit with it.
    pub(crate) events: Vec<SectionEvent>,
    /// The failures of expressions on the row, to be counted.
    pub(crate) incidents: Vec<Incident>,
}

/// The way in which one kind of job treats rows that have changed since it read them.
pub trait Rebase: Debug + Send + Sync {
    /// Adapts a `stale` amendment to the `latest` state of its row. Returns `None` if it no longer applies.
    fn rebase(&self, stale: &Amendment, latest: &Record, map: &MapView, now: Timestamp) -> Option<Amendment>;

    /// Whether a batch is rejected if the map's bindings, which tie models to it, have changed since the job
    /// computed it. Otherwise all of its amendments are rebased then, because the bindings determine which
    /// scores an amendment invalidates.
    fn needs_same_bindings(&self) -> bool {
        false
    }

    /// Whether its amendments make rows larger, and so have to wait while a node is at its memory limit.
    fn needs_memory(&self) -> bool {
        true
    }

    /// Whether the map's archive needs its amendments. It does not need values that its readers compute
    /// themselves, such as those of a feature that was added later.
    fn is_archived(&self) -> bool {
        false
    }

    /// Whether its amendments change anything that a reader can see. If not, subscribers get no events.
    fn changes_values(&self) -> bool {
        true
    }
}

impl Amendment {
    pub(crate) fn new(before: &Record, after: Record) -> Self {
        Amendment { before: before.clone(), after, events: Vec::new(), incidents: Vec::new() }
    }

    /// Returns the amendment, or `None` if it has no effect.
    pub(crate) fn if_effective(self) -> Option<Self> {
        let has_effect = self.after != self.before || !self.events.is_empty() || !self.incidents.is_empty();
        has_effect.then_some(self)
    }

    /// The approximate number of bytes that it adds to an entry.
    pub(crate) fn size(&self) -> usize {
        let events = self.events.iter().map(|event| event.entity.packed().len() + event.event.len());
        self.after.size() + events.sum::<usize>()
    }
}
