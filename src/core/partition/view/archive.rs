//! The columns by which an archive arranges the rows of a map.

use embergrid_types::{Error, Result};

use super::MapView;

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
}
