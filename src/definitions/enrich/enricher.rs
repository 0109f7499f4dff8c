//! The compiled enrichment of a map, and the hidden columns that say how much of it a row has.
//!
//! Enrichment is what the grid adds to a written row: the times of its *labels* (columns whose values become
//! known later), its *context* (values from other partitions), and its computed columns. The context is read
//! in *sections*, each of which is the rolling windows of another entity or a lookup in another map.
//!
//! Sections and features can be added to a map that already has rows. Each row therefore stores its
//! [`Progress`], from which a backfill job knows what the row still lacks.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{ops::Range, sync::Arc};

use embergrid_base::{
    row::{RowRef, Scalar, Schema, enrichment::ContextStatus},
    topology::partition_of,
};
use embergrid_types::{Key, MapId, PartitionId, Result, SchemaId, Timestamp};

use super::{ComputedColumns, Labels, Section, SectionEvent, Windows};
use crate::expr::{Expr, RowInput};

/// The labels, the context and the computed columns of a map, compiled for one schema.
#[derive(Debug)]
pub struct Enricher {
    /// The map.
    pub map: MapId,
    /// The schema that reads the rows.
    pub schema: Arc<Schema>,
    /// The labels.
    pub labels: Labels,
    /// The sections, in the order of their numbers. Lookups that the user has removed (*retired*) are left
    /// out. Retired windows stay, because their layouts are needed to read the summaries of events (window
    /// states) that are still stored.
    pub sections: Vec<Section>,
    /// The computed columns that read no score. They are evaluated before the models.
    pub computed: ComputedColumns,
    /// The computed columns that read a score, directly or through others.
    pub computed_from_scores: ComputedColumns,
    /// The hidden columns, or `None` if the map has never had a section.
    pub context: Option<ContextColumns>,
    /// The longest wait of a write for its reads, and again for the delivery of its events, in microseconds.
    pub deadline_us: u64,
    /// The progress of a row that is written now.
    pub progress: Progress,
    /// The number of partitions of the cluster.
    pub(super) partitions: u16,
}

/// The indices of the hidden columns of a map with context.
#[derive(Clone, Copy, Debug)]
pub struct ContextColumns {
    /// The column of the [`ContextStatus`].
    pub status: usize,
    /// The column of the [`Progress`].
    pub progress: usize,
}

/// The parts of the context that a row has (protocol rule 67). A backfill adds the others.
///
/// Schema ids rise with each change of the map, so one id stands for everything that was added up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The windows of other entities count the row in the series (aggregated values) that were added up to
    /// this schema.
    pub sent: SchemaId,
    /// The row has the values of the features that were added up to this schema.
    pub filled: SchemaId,
}

impl Progress {
    /// The value of its column, with `sent` in the high 32 bits and `filled` in the low ones.
    pub fn scalar(self) -> Scalar<'static> {
        let packed = (u64::from(self.sent.0) << 32) | u64::from(self.filled.0);
        Scalar::I64(packed.cast_signed())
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
    /// A write's labels were older than the stored ones or contradicted them, so some of its values were
    /// ignored.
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

    /// The sections that a write reads: all that are not retired.
    pub fn active(&self) -> impl Iterator<Item = &Section> {
        self.sections.iter().filter(|section| match section.windows() {
            Some(windows) => !windows.plan.is_retired(),
            None => true,
        })
    }

    /// The sections of windows that are not retired.
    pub fn windows(&self) -> impl Iterator<Item = (&Section, &Windows)> {
        self.active().filter_map(|section| Some((section, section.windows()?)))
    }

    /// All computed columns with their expressions, each after those that it reads.
    pub fn all_computed(&self) -> impl Iterator<Item = (usize, &Expr)> {
        self.computed.iter().chain(self.computed_from_scores.iter())
    }

    /// The columns that a context column or a computed column is directly derived from, apart from the event
    /// time and labels. Empty for any other column.
    pub fn inputs_of(&self, column: usize) -> impl Iterator<Item = usize> + '_ {
        // A context column depends on the key and the entity of its section, and on what its window
        // aggregates.
        let sections = self.active().filter(move |section| section.columns().any(|filled| filled == column));
        let of_context = sections.flat_map(move |section| {
            let aggregated = section
                .windows()
                .into_iter()
                .flat_map(move |windows| windows.plan.inputs_of(column))
                .filter(|input| !self.labels.contains(*input));
            section.key.columns().chain(section.entity_columns()).chain(aggregated)
        });

        let computed = self.all_computed().filter(move |(filled, _)| *filled == column);
        of_context.chain(computed.flat_map(|(_, expression)| expression.columns()))
    }

    /// The written columns that the sections of windows read: their entities, the event time, and the values
    /// and conditions of their features.
    pub fn window_inputs(&self) -> impl Iterator<Item = usize> + '_ {
        self.windows().flat_map(|(section, windows)| {
            let values = self.computed.roots(windows.plan.inputs());
            section.entity_columns().chain([windows.plan.time]).chain(values)
        })
    }

    /// The partition of an entity's window state, or of a row of another map.
    pub fn partition_of(&self, key: &Key) -> PartitionId {
        partition_of(key, self.partitions)
    }

    /// The status of a row's context, or `None` if the row was written before the map had one.
    pub fn status<'a>(&self, row: RowRef<'a>) -> Option<ContextStatus<'a>> {
        let text = row.variable_bytes(self.context?.status)?;

        // The usual status needs no parsing.
        if text == ContextStatus::Served.text().as_bytes() {
            return Some(ContextStatus::Served);
        }
        ContextStatus::parse(str::from_utf8(text).ok()?)
    }

    /// The parts of the context that a row has. This is the inverse of [`Progress::scalar`], and a null
    /// stands for no parts.
    pub fn progress_of(&self, row: RowRef<'_>) -> Progress {
        let packed = self.context.and_then(|context| row.i64(context.progress)).unwrap_or(0).cast_unsigned();
        Progress { sent: SchemaId((packed >> 32) as u32), filled: SchemaId(packed as u32) }
    }

    /// The events by which the windows of other entities count a new row with the event time `time`.
    ///
    /// They cover the series that were added after the schema `added.start`, up to and including `added.end`.
    /// An event that no such series takes is left out. `failed` gets the column of each feature whose `where`
    /// fails.
    ///
    /// # Errors
    /// `invalid` if an expression fails on the row.
    pub fn events(
        &self,
        row: &RowInput<'_>,
        added: Range<SchemaId>,
        time: Timestamp,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Vec<SectionEvent>> {
        let mut events = Vec::new();
        for (section, windows) in self.windows() {
            // Windows with `on` count the changes of a label, and not new rows.
            if windows.on.is_some() {
                continue;
            }
            if let Some(event) = section.event(row, time, &added, failed)? {
                events.push(event);
            }
        }
        Ok(events)
    }
}
