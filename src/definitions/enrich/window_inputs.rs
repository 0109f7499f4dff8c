//! The columns that windows read. A live window counts a value once, and a replay counts the stored one, so a later change is
//! training-serving skew.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::row::{RowRef, label::BoolLabel};

use super::Enricher;
use crate::rolling::Plan;

/// The columns that a map's windows read and a later write can change: values, conditions, entities and the event time.
#[derive(Clone, Debug, Default)]
pub struct WindowInputs(BTreeMap<usize, Input>);

#[derive(Clone, Debug, Default)]
struct Input {
    /// The events that read the column, as in [`Windows::on`](super::Windows::on).
    events: BTreeSet<Option<BoolLabel>>,
    /// Whether it is the time of a label, which stands for the label too. An event reads it only up to its own time.
    is_label_time: bool,
}

impl WindowInputs {
    /// The inputs of a map's rolling features and context windows.
    pub fn of(rolling: Option<&Plan>, enricher: Option<&Enricher>) -> Self {
        let mut inputs = WindowInputs::default();
        let Some(own) = rolling else { return inputs };
        let mut add = |column: usize, on: Option<BoolLabel>| {
            let time = enricher.and_then(|enricher| enricher.labels.dated(column)).map(|label| label.time);
            let column = time.unwrap_or(column);
            // The affinity never changes, and a change of the event's own label is an event.
            if ![own.schema.affinity(), on.map(|label| label.time)].contains(&Some(column)) {
                let input = inputs.0.entry(column).or_default();
                input.events.insert(on);
                input.is_label_time = time.is_some();
            }
        };
        own.inputs().chain((!own.is_retired()).then_some(own.time)).for_each(|at| add(at, None));
        let Some(enricher) = enricher else { return inputs };
        for (section, windows) in enricher.windows() {
            section.entity_columns().chain([own.time]).for_each(|at| add(at, None));
            enricher.computed.roots(windows.plan.inputs()).into_iter().for_each(|at| add(at, windows.on));
        }
        inputs
    }

    /// The columns, in ascending order.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.keys().copied()
    }

    /// The columns that an overwrite changes after an event of the row has read them.
    pub fn changed<'a>(&'a self, old: RowRef<'a>, new: RowRef<'a>) -> impl Iterator<Item = usize> + 'a {
        let changed = self.0.iter().filter(move |(at, _)| old.differs(&new, **at));
        changed.filter_map(move |(at, input)| {
            let is_visible =
                |event: i64| !input.is_label_time || new.i64(*at).is_some_and(|time| time <= event);
            // A label that is taken back, or returns, may bring other values.
            let stays_true = |label: BoolLabel| label.is_true(old) && !old.differs(&new, label.time);
            let has_read = |on: &Option<BoolLabel>| {
                on.is_none_or(|label| stays_true(label) && old.i64(label.time).is_some_and(is_visible))
            };
            input.events.iter().any(has_read).then_some(*at)
        })
    }
}
