//! Coordinates backfills with the source connectors that copy a whole database table, a *snapshot*, into a
//! map (protocol rule 98).
//!
//! A *backfill* is the job that computes features from the stored rows, which it reads once. If it ran while
//! a source is still loading them, or filling in a new column, the features would lack those values for good.
//! So the catalog knows how far each source has come, and backfills wait for it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_api::resource::source::WriteMode;
use embergrid_types::{MapId, Timestamp};

use super::Source;
use crate::{
    change::listing,
    job::{Job, JobTask, NewJob},
    map::Map,
    state::Catalog,
};

impl Map {
    /// The number of columns that clients and sources write or have written. It counts dropped ones, so it
    /// rises with every new one and never falls.
    pub fn written_columns(&self) -> usize {
        let columns = self.schema().into_iter().flat_map(|schema| schema.history().columns());
        columns.filter(|column| !column.is_generated()).count()
    }
}

impl NewJob {
    /// The backfill that computes the context (the values read from other entities and maps) of the old rows
    /// that a source loads. `None` if the map has no context: those rows are then complete.
    pub fn replay(map: &Map, at: Timestamp) -> Option<Self> {
        if map.enrichment.sections.is_empty() {
            return None;
        }
        Some(NewJob::new(&map.name, JobTask::Backfill { features: Vec::new(), recompute: false }, at))
    }
}

impl Source {
    /// Whether it reads a table, and may set this column of its map.
    fn fills(&self, column: &str) -> bool {
        let is_left_out = match (self.spec.write, &self.spec.set) {
            (WriteMode::Update, Some(set)) => set.iter().all(|name| name != column),
            _ => false,
        };
        self.spec.table.is_some() && !is_left_out
    }
}

impl Catalog {
    /// The source that a backfill waits for, because it has yet to read its table into the job's map, or into
    /// a map whose windows that one looks up.
    pub fn awaited_source(&self, job: &Job) -> Option<&Source> {
        if !job.is_backfill() || job.state.is_over() {
            return None;
        }

        let own = self.map_by_id(job.map)?;
        let looked_up = own.replayed_lookups().filter_map(|lookup| self.map(&lookup.map).ok());
        std::iter::once(own).chain(looked_up).find_map(|map| {
            let columns = map.written_columns();
            self.sources_of(map.id)
                .find(|source| source.spec.table.is_some() && source.filled_columns < columns)
        })
    }

    /// The warnings of an apply that adds columns to an event map, which sources then fill from the present
    /// state of their tables.
    pub(crate) fn filled_column_warnings(&self, before: &Map, after: &Map) -> Vec<String> {
        let (Some(old), Some(new)) = (before.schema(), after.schema()) else { return Vec::new() };
        if before.id != after.id || !after.is_event_map() {
            return Vec::new();
        }

        // A label, a column that becomes known after the event, is meant to follow its table and needs no
        // warning.
        let added: Vec<&str> = new.columns()[..new.data_columns()]
            .iter()
            .map(|column| column.name.as_str())
            .filter(|name| old.column(name).is_none() && after.enrichment.label_of(new, name).is_none())
            .collect();

        let mut warnings = Vec::new();
        for source in self.sources_of(after.id) {
            let filled = listing(added.iter().copied().filter(|name| source.fills(name)));
            if !filled.is_empty() {
                warnings.push(format!(
                    "the source `{}` fills in {filled} from its table, and backfills wait for that. \
                     Stored rows get today's values, not those at the time of their events: \
                     declare a column that changes in the table as a label",
                    source.connector.name
                ));
            }
        }
        warnings
    }

    fn sources_of(&self, map: MapId) -> impl Iterator<Item = &Source> {
        self.sources().values().map(Arc::as_ref).filter(move |source| source.connector.map == map)
    }
}
