//! The properties of a map that drift monitoring depends on.
//!
//! Drift monitoring watches for changes in the data of live writes. Among other things it watches *labels*,
//! the columns whose value becomes known after a row was scored. It counts their *shares*: the rows in which
//! a label such as `is_fraud` is set, and for a text label the rows of each class. A label often arrives in a
//! later write than its row, so each write reports only the shares that it adds its row to.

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
    /// Finds the columns of the map's present `schema` that are periodic functions of time, such as the hour
    /// of the day.
    pub fn periodicity(&self, schema: &Schema) -> Periodicity {
        Periodicity::new(schema, self.enricher.iter().flat_map(|enricher| enricher.computed.iter()))
    }

    /// The shares of labels that the row `new` counts in, and the row `old` did not. A map that no model
    /// scores and no rules decide reports none.
    pub(crate) fn new_labels(&self, old: Option<&Record>, new: &Record) -> impl Iterator<Item = NewLabel> {
        let is_bound = !self.bindings.is_empty() || !self.deciders.is_empty();
        let enricher = if is_bound { self.enricher.as_deref() } else { None };
        enricher.into_iter().flat_map(move |enricher| {
            enricher
                .labels
                .iter()
                .flat_map(move |label| self.new_shares(&enricher.schema, label.column, old, new))
        })
    }

    /// Like [`new_labels`](Self::new_labels), for the label in one column.
    fn new_shares(
        &self,
        schema: &Schema,
        column: usize,
        old: Option<&Record>,
        new: &Record,
    ) -> impl Iterator<Item = NewLabel> {
        let shares = |record: &Record| {
            let value = RowRef::trusted(schema, record.value()).map_or(Scalar::Null, |row| row.value(column));
            label_shares(&schema.columns()[column].name, value)
        };
        let old_shares = old.map(shares).unwrap_or_default();
        let added = shares(new).into_iter().filter(move |name| !old_shares.contains(name));

        added.map(move |name| {
            let old_row = old.and_then(|old| RowRef::trusted(schema, old.value()).ok());
            NewLabel { map: self.map.id, name, row_time: old_row.and_then(|row| self.event_time(&row)) }
        })
    }

    /// The [event time](embergrid_catalog::Map::time_column) of a row of the present schema.
    pub fn event_time(&self, row: &RowRef<'_>) -> Option<Timestamp> {
        row.i64(self.time_column?).map(Timestamp)
    }
}
