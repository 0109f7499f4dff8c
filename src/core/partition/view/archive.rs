//! The columns by which an archive arranges the rows of a map, and the rules for rows that come back from it.

use embergrid_base::row::enrichment::recall_hint;
use embergrid_types::{Error, Result, Timestamp};

use super::MapView;

/// The longest time for which a recalled row stays in memory, in milliseconds.
const MAX_RECALL_MS: u64 = 3_600_000;

impl MapView {
    /// The column of event times, which assigns each row to a day of the archive.
    ///
    /// # Errors
    /// `invalid` if the map has no archive.
    pub(crate) fn archive_time_column(&self) -> Result<usize> {
        let time = &self.map.require_archive()?.time;
        let column = self.map.schema().and_then(|schema| schema.column(time));
        column.ok_or_else(|| Error::internal(format!("the archived map has no column `{time}`")))
    }

    /// For each label of the type `bool`, the column with the time of its latest change.
    pub(crate) fn label_time_columns(&self) -> impl Iterator<Item = usize> {
        let labels = self.enricher.iter().flat_map(|enricher| enricher.labels.iter());
        labels.filter_map(|label| Some(label.dated?.time))
    }

    /// The time until which a row stays in memory that is recalled from the archive at the time `now`.
    pub(crate) fn recalled_until(&self, now: Timestamp) -> Timestamp {
        let stay_ms = self.map.expiry.ttl_ms.unwrap_or(MAX_RECALL_MS).min(MAX_RECALL_MS);
        Timestamp(now.0.saturating_add_unsigned(stay_ms))
    }

    /// Adds a hint to the error for a missing row, if the map has an archive, which may have the row.
    pub fn suggest_recall(&self, error: Error) -> Error {
        if self.map.archive.is_none() {
            return error;
        }
        error.hint(recall_hint(&self.map.name))
    }
}
