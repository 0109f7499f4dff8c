//! The properties of a map that drift monitoring depends on.

use embergrid_base::row::{RowRef, Scalar, Schema};
use embergrid_definitions::expr::Periodicity;
use embergrid_types::{MapId, Timestamp};

use super::MapView;
use crate::{drift::label_shares, store::Record};

/// A [share of a label](label_shares) that a live write has added its row to.
#[derive(Clone, Debug)]
pub struct NewLabel {
    /// The row's map.
    pub map: MapId,
    /// The share's name.
    pub name: String,
    /// The event time of the row, if it has one and was stored before this write.
    pub row_time: Option<Timestamp>,
}

impl MapView {
    /// Finds the periodic functions of time among the columns of its present `schema`.
    pub fn periodicity(&self, schema: &Schema) -> Periodicity {
        Periodicity::new(schema, self.enricher.iter().flat_map(|enricher| enricher.computed.iter()))
    }

    /// The shares of labels that `new` counts in, and `old` did not. A map without bindings reports none.
    pub(crate) fn new_labels(&self, old: Option<&Record>, new: &Record) -> impl Iterator<Item = NewLabel> {
        let is_bound = !self.bindings.is_empty() || !self.deciders.is_empty();
        let enricher = self.enricher.iter().filter(move |_| is_bound);
        let labels = enricher.flat_map(|it| it.labels.iter().map(|label| (&it.schema, label.column)));
        labels.flat_map(move |(schema, column)| {
            let shares = |record: &Record| {
                let value =
                    RowRef::trusted(schema, record.value()).map_or(Scalar::Null, |row| row.value(column));
                label_shares(&schema.columns()[column].name, value)
            };
            let known = old.map(shares).unwrap_or_default();
            shares(new).into_iter().filter(move |name| !known.contains(name)).map(move |name| NewLabel {
                map: self.map.id,
                name,
                row_time: old.and_then(|old| self.event_time(&RowRef::trusted(schema, old.value()).ok()?)),
            })
        })
    }

    /// The [event time](embergrid_catalog::Map::time_column) of a row of the present schema.
    pub fn event_time(&self, row: &RowRef<'_>) -> Option<Timestamp> {
        row.i64(self.time_column?).map(Timestamp)
    }
}
