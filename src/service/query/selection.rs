//! The filter and row format of a query.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{pipeline::stored, rows};
use embergrid_base::types::{Key, Result, Timestamp};
use embergrid_client::wire::v1::{self, keyed_row};
use embergrid_core::{expr::StepBudget, filter::RowFilter, partition::MapView, store::Record};

/// The form in which a query returns rows.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum RowForm {
    /// By column names.
    Columns,
    /// As they are stored, for the SDK.
    Packed,
    /// Only their packed keys.
    Keys,
}

/// Selects the rows that a query returns, and their format.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(super) map: Arc<MapView>,
    /// A SQL condition; all rows if it is blank.
    pub(super) condition: String,
    /// The value of `now()` in the condition, the same on every node.
    pub(super) now: Timestamp,
    pub(super) form: RowForm,
    filter: RowFilter,
}

impl Selection {
    pub(crate) fn new(map: Arc<MapView>, condition: String, now: Timestamp, form: RowForm) -> Result<Self> {
        let text = Some(condition.as_str()).filter(|text| !text.trim().is_empty());
        Ok(Selection { filter: RowFilter::compile_at(&map.map, text, now)?, map, condition, now, form })
    }

    /// Returns the row in the query's format, if it matches.
    pub(super) fn row(&self, record: &Record, steps: &StepBudget) -> Result<Option<v1::KeyedRow>> {
        if !self.filter.matches(record, steps)? {
            return Ok(None);
        }
        let (key, row) = match self.form {
            RowForm::Columns => {
                let view = rows::view(&self.map, record)?;
                (rows::wire_key(&Key::from_packed(record.key())?), Some(keyed_row::Row::View(view)))
            }
            RowForm::Packed => {
                (rows::packed_key(record), Some(keyed_row::Row::Stored(stored(&self.map, record))))
            }
            RowForm::Keys => (rows::packed_key(record), None),
        };
        Ok(Some(v1::KeyedRow { key: Some(key), row }))
    }
}
