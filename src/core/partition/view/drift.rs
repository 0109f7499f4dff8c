//! The properties of a map that drift monitoring depends on.

use super::MapView;
use crate::{drift::is_positive, expr::Periodicity, store::Record};
use embergrid_base::{
    row::{RowRef, Schema},
    types::{MapId, Timestamp},
};

/// A label that a live write has made [positive](is_positive).
#[derive(Clone, Debug)]
pub struct NewLabel {
    /// The row's map.
    pub map: MapId,
    /// The label's name.
    pub name: String,
    /// The event time of the row, if it has one and was stored before this write.
    pub row_time: Option<Timestamp>,
}

impl MapView {
    /// Finds the periodic functions of time among the columns of its present `schema`.
    pub fn periodicity(&self, schema: &Schema) -> Periodicity {
        Periodicity::new(schema, self.enricher.iter().flat_map(|enricher| enricher.computed.iter()))
    }

    /// The labels that are positive in `new`, and were not in `old`. A map without bindings reports none.
    pub(crate) fn new_labels(&self, old: Option<&Record>, new: &Record) -> impl Iterator<Item = NewLabel> {
        let is_bound = !self.bindings.is_empty() || !self.deciders.is_empty();
        let enricher = self.enricher.iter().filter(move |_| is_bound);
        let labels = enricher.flat_map(|it| it.labels.iter().map(|label| (&it.schema, label.column)));
        labels.filter_map(move |(schema, column)| {
            let has_label = |row: &RowRef<'_>| is_positive(row.value(column));
            RowRef::trusted(schema, new.value()).ok().filter(has_label)?;
            let old = old.and_then(|old| RowRef::trusted(schema, old.value()).ok());
            (!old.as_ref().is_some_and(has_label)).then(|| NewLabel {
                map: self.map.id,
                name: schema.columns()[column].name.clone(),
                row_time: old.and_then(|old| old.i64(self.map.time_column()?)).map(Timestamp),
            })
        })
    }
}
