//! The columns that windows read. A live window counts a value once, and a replay counts the stored one, so a later change is
//! training-serving skew.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::row::RowRef;

use super::Enricher;
use crate::rolling::Plan;

/// The columns that a map's windows read and a later write can change: values, conditions, entities and the event time.
///
/// Each has the events that read it, as in [`Windows::on`](super::Windows::on).
#[derive(Clone, Debug, Default)]
pub struct WindowInputs(BTreeMap<usize, BTreeSet<Option<usize>>>);

impl WindowInputs {
    /// The inputs of a map's rolling features and context windows.
    pub fn of(rolling: Option<&Plan>, enricher: Option<&Enricher>) -> Self {
        let mut inputs = WindowInputs::default();
        let Some(own) = rolling else { return inputs };
        inputs.add(own.inputs().chain((!own.is_retired()).then_some(own.time)), None);
        for (section, windows) in enricher.into_iter().flat_map(Enricher::windows) {
            inputs.add(section.key.columns().chain([own.time]), None);
            inputs.add(windows.plan.inputs(), windows.on);
        }
        // The affinity is a part of the key, and dated labels are read as of the event.
        let is_dated = |at: usize| enricher.is_some_and(|enricher| enricher.labels.is_dated(at));
        inputs.0.retain(|at, _| Some(*at) != own.schema.affinity() && !is_dated(*at));
        inputs
    }

    fn add(&mut self, columns: impl Iterator<Item = usize>, on: Option<usize>) {
        for column in columns {
            self.0.entry(column).or_default().insert(on);
        }
    }

    /// The columns, in ascending order.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.keys().copied()
    }

    /// The columns that an overwrite changes after an event of the row has read them.
    pub fn changed<'a>(&'a self, old: RowRef<'a>, new: RowRef<'a>) -> impl Iterator<Item = usize> + 'a {
        let has_happened = move |on: &Option<usize>| on.is_none_or(|time| !old.is_null(time));
        let read = self.0.iter().filter(move |(_, events)| events.iter().any(has_happened));
        read.map(|(at, _)| *at).filter(move |at| !old.value(*at).is_identical(new.value(*at)))
    }
}
