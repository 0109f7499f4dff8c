//! The column [`AS_LABELLED`]: the values that windows have counted for a row's labels, where the row has others by now
//! (protocol rule 94).
//!
//! It is JSON, because an export carries it into another map. A label has one object for each time that it turned true:
//!
//! ```json
//! {"is_fraud": [{"loss": 120, "merchant": "m-1"}, {}]}
//! ```

use std::collections::BTreeMap;

use serde_json::Value;

use super::{AS_LABELLED, Builder, Editor, RowRef, Schema, scalar_to_json, set_json};
use crate::types::{Error, Result};

/// The former values of a row, by label, interval and column. They are copied on write, so most rows have none.
#[derive(Debug, Default)]
pub struct AsLabelled(BTreeMap<String, Vec<BTreeMap<String, Value>>>);

impl AsLabelled {
    /// The former values of a row.
    ///
    /// # Errors
    /// `invalid` if a row of history brings a malformed column.
    pub fn of(row: RowRef<'_>) -> Result<Self> {
        let text = row.schema().column(AS_LABELLED).and_then(|at| row.value(at).as_str());
        let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(Self::default()) };
        serde_json::from_str(text).map(AsLabelled).map_err(|error| {
            Error::invalid(format!("`{AS_LABELLED}` is malformed at character {}", error.column()))
                .hint("load it as it was exported, or leave it out")
        })
    }

    /// Remembers a column of `row` for the first `intervals` of a label, except for those that have an earlier value.
    pub fn remember(&mut self, label: &str, intervals: usize, row: RowRef<'_>, column: usize) {
        let all = self.0.entry(label.to_owned()).or_default();
        all.resize_with(intervals, BTreeMap::new);
        for values in all {
            values
                .entry(row.schema().columns()[column].name.clone())
                .or_insert_with(|| scalar_to_json(row.value(column)));
        }
    }

    /// Drops all former values of a column.
    pub fn forget(&mut self, column: &str) {
        for values in self.0.values_mut().flatten() {
            values.remove(column);
        }
    }

    /// Drops the values of intervals that a label has not had, given the number of those that it has.
    pub fn truncate(&mut self, intervals: impl Fn(&str) -> usize) {
        self.0.iter_mut().for_each(|(label, all)| all.truncate(intervals(label)));
    }

    /// Gives a row the values of one interval of a label. Columns that its schema lacks are skipped.
    ///
    /// # Errors
    /// `invalid` if clients could not have written such a value.
    pub fn restore(&self, label: &str, interval: usize, schema: &Schema, row: &mut Editor<'_>) -> Result<()> {
        let Some(values) = self.0.get(label).and_then(|all| all.get(interval)) else { return Ok(()) };
        let known = values.iter().filter_map(|(name, value)| Some((schema.column(name)?, value)));
        let mut former = Builder::new(schema);
        for (at, value) in known.clone() {
            set_json(&mut former, at, value)
                .map_err(|error| error.within(format_args!("`{AS_LABELLED}`")))?;
        }
        row.copy(RowRef::trusted(schema, &former.finish_partial()?)?, known.map(|(at, _)| at))
    }

    /// The value of the column; none if there are no former values.
    pub fn into_text(mut self) -> Option<String> {
        self.0.retain(|_, all| all.iter().any(|values| !values.is_empty()));
        serde_json::to_string(&self.0).ok().filter(|_| !self.0.is_empty())
    }
}
