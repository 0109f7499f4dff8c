//! The compiled enrichment of a map, and the hidden columns that say how far it has got with a row.

use std::{ops::Range, sync::Arc};

use embergrid_base::{
    row::{RowRef, Scalar, Schema, enrichment::ContextStatus},
    topology::partition_of,
};
use embergrid_types::{Key, MapId, PartitionId, Result, SchemaId, Timestamp};

use super::{ComputedColumns, Labels, Section, SectionEvent, Windows};
use crate::expr::Source;

/// The labels, the context and the computed columns of a map, compiled for one schema.
#[derive(Debug)]
pub struct Enricher {
    /// The map.
    pub map: MapId,
    /// The schema that reads the rows.
    pub schema: Arc<Schema>,
    /// The labels.
    pub labels: Labels,
    /// The sections, by number. Retired lookups are left out; retired windows stay for their layouts.
    pub sections: Vec<Section>,
    /// The computed columns.
    pub computed: ComputedColumns,
    /// The hidden columns; none if the map has never had a section.
    pub context: Option<ContextColumns>,
    /// The longest wait of a write for its reads, and again for the delivery of its events, in microseconds.
    pub deadline_us: u64,
    /// The progress of a row that is written now.
    pub progress: Progress,
    /// The number of partitions of the cluster.
    pub(super) partitions: u16,
}

/// The hidden columns of a map with context.
#[derive(Clone, Copy, Debug)]
pub struct ContextColumns {
    /// The column of the [`ContextStatus`].
    pub status: usize,
    /// The column of the [`Progress`].
    pub progress: usize,
}

/// The parts of a context that a row has, each as the id of the schema that added the last of them (protocol
/// rule 67). A backfill adds the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Its events were sent with the series that were added up to here.
    pub sent: SchemaId,
    /// It has the features that were added up to here.
    pub filled: SchemaId,
}

impl Progress {
    /// The value of its column.
    pub fn scalar(self) -> Scalar<'static> {
        Scalar::I64((u64::from(self.sent.0) << 32 | u64::from(self.filled.0)).cast_signed())
    }
}

/// An irregularity of enrichment, which metrics count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incident {
    /// The section of this name could not be read for a write.
    MissedRead(String),
    /// A write was acknowledged before its events were delivered.
    LateDelivery,
    /// A write has stopped waiting for an earlier row of its batch.
    UnorderedWrite,
    /// The `where` of this feature has failed on an event, which its window skips.
    WindowError(String),
    /// The expression of this computed column has failed on a row.
    ComputeError(String),
    /// A write was outdated by the stored labels, or contradicted them, so some of its values were ignored.
    IgnoredReport,
}

impl Incident {
    /// The failure of the `where` of the feature in this column.
    pub fn window_error(schema: &Schema, column: usize) -> Incident {
        Incident::WindowError(schema.columns()[column].name.clone())
    }
}

impl Enricher {
    /// The section of this number.
    pub fn section(&self, number: u8) -> Option<&Section> {
        self.sections.iter().find(|section| section.number == number)
    }

    /// The sections that a write reads.
    pub fn active(&self) -> impl Iterator<Item = &Section> {
        self.sections
            .iter()
            .filter(|section| section.windows().is_none_or(|windows| !windows.plan.is_retired()))
    }

    /// The sections of windows that are not retired.
    pub fn windows(&self) -> impl Iterator<Item = (&Section, &Windows)> {
        self.active().filter_map(|section| Some((section, section.windows()?)))
    }

    /// The columns that a context column or a computed column is derived from directly, beside the event time
    /// and labels. None for any other.
    pub fn sources(&self, column: usize) -> impl Iterator<Item = usize> + '_ {
        let sections = self.active().filter(move |section| section.columns().any(|filled| filled == column));
        let context = sections.flat_map(move |section| {
            let aggregated =
                section.windows().into_iter().flat_map(move |windows| windows.plan.sources(column));
            section
                .key
                .columns()
                .chain(section.entity_columns())
                .chain(aggregated.filter(|at| !self.labels.contains(*at)))
        });
        let computed = self.computed.iter().filter(move |(filled, _)| *filled == column);
        context.chain(computed.flat_map(|(_, expression)| expression.columns()))
    }

    /// The written columns that its sections of windows read: their entities, and the values and conditions
    /// of their features.
    pub fn window_inputs(&self) -> impl Iterator<Item = usize> + '_ {
        self.windows().flat_map(|(section, windows)| {
            let values = self.computed.roots(windows.plan.inputs());
            section.entity_columns().chain([windows.plan.time]).chain(values)
        })
    }

    /// The partition of a window state, or of a row of another map.
    pub fn partition_of(&self, key: &Key) -> PartitionId {
        partition_of(key, self.partitions)
    }

    /// The status of a row's context; none if the row is older than the context.
    pub fn status<'a>(&self, row: RowRef<'a>) -> Option<ContextStatus<'a>> {
        match row.variable_bytes(self.context?.status)? {
            text if text == ContextStatus::Served.text().as_bytes() => Some(ContextStatus::Served),
            text => ContextStatus::parse(str::from_utf8(text).ok()?),
        }
    }

    /// The parts of the context that a row has.
    pub fn progress_of(&self, row: RowRef<'_>) -> Progress {
        let packed = self.context.and_then(|context| row.i64(context.progress)).unwrap_or(0).cast_unsigned();
        Progress { sent: SchemaId((packed >> 32) as u32), filled: SchemaId(packed as u32) }
    }

    /// The events of the creation of a row at `time`, with the series that were added after `added.start` and
    /// up to `added.end`. An event that no series takes is left out. `failed` gets the column of each feature
    /// whose `where` fails.
    ///
    /// # Errors
    /// `invalid` if an expression fails on the row.
    pub fn events(
        &self,
        row: &Source<'_>,
        added: Range<SchemaId>,
        time: Timestamp,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Vec<SectionEvent>> {
        let mut events = Vec::new();
        for (section, _) in self.windows().filter(|(_, windows)| windows.on.is_none()) {
            events.extend(section.event(row, time, &added, failed)?);
        }
        Ok(events)
    }
}
