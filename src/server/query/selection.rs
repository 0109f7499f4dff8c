//! Selection: which rows a query returns, and in which form.

use std::sync::Arc;

use crate::server::{pipeline::stored, rows};
use embergrid_base::types::{Key, Result, Timestamp};
use embergrid_client::wire::v1::{self, keyed_row};
use embergrid_core::{expr::StepBudget, filter::RowFilter, partition::MapView, store::Record};

/// Which rows a query returns, and in which form.
#[derive(Debug)]
pub(in crate::server) struct Selection {
    pub(super) map: Arc<MapView>,
    /// A SQL condition; all rows if it is blank.
    pub(super) condition: String,
    /// The value of `now()` in it, at every node.
    pub(super) now: Timestamp,
    /// Rows as they are stored, for the SDK; else by column names.
    pub(super) packed: bool,
    filter: RowFilter,
}

impl Selection {
    pub(in crate::server) fn new(
        map: Arc<MapView>,
        condition: String,
        now: Timestamp,
        packed: bool,
    ) -> Result<Self> {
        let text = Some(condition.as_str()).filter(|text| !text.trim().is_empty());
        Ok(Selection { filter: RowFilter::compile_at(&map.map, text, now)?, map, condition, now, packed })
    }

    /// The row in the form of the query, if it is selected.
    pub(super) fn row(&self, record: &Record, steps: &StepBudget) -> Result<Option<v1::KeyedRow>> {
        if !self.filter.matches(record, steps)? {
            return Ok(None);
        }
        if self.packed {
            let row = Some(keyed_row::Row::Stored(stored(&self.map, record)));
            return Ok(Some(v1::KeyedRow { key: Some(rows::packed_key(record)), row }));
        }
        let key = Some(rows::wire_key(&Key::from_packed(record.key())?));
        let row = Some(keyed_row::Row::View(rows::view(&self.map, record)?));
        Ok(Some(v1::KeyedRow { key, row }))
    }
}
