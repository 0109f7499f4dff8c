//! The sections of a context: each reads one record of another partition.

use std::{ops::Range, sync::Arc};

use embergrid_base::row::{Kind, RowRef, Scalar, Schema, entity_key, label::BoolLabel};
use embergrid_types::{Error, Key, KeyRef, MapId, Result, SchemaId, Timestamp};

use super::ComputedColumns;
use crate::{
    expr::{Expr, Source},
    rolling::{Features, Plan, Untimely, WindowState},
};

/// A compiled section.
#[derive(Debug)]
pub struct Section {
    /// Its index among all sections that the map has had.
    pub number: u8,
    /// Its name in a row's status and in metrics: the entity of windows, or the name of a lookup.
    pub name: String,
    /// The expression of the entity that a row reads, or of the key in the other map.
    pub(super) key: Expr,
    /// What it reads.
    pub kind: SectionKind,
}

/// The two kinds of sections.
#[derive(Debug)]
pub enum SectionKind {
    /// The window state of an entity.
    Windows(Windows),
    /// A row of another map.
    Lookup(Lookup),
}

/// The windows of another entity.
#[derive(Debug)]
pub struct Windows {
    /// The id under which partitions define and change its window states: see [`MapId::section`].
    pub id: MapId,
    /// The expression of the entity that counts a row. It is the section's key, unless the definition has
    /// `read_by`.
    pub(super) entity: Expr,
    /// The features.
    pub plan: Arc<Plan>,
    /// The label whose changes are the events; none if the event is the creation of the row.
    pub on: Option<BoolLabel>,
    /// The computed columns that its events read.
    pub(super) computed: ComputedColumns,
    /// The series that were added after rows had expired, each with the latest event time among those rows.
    pub(super) horizons: Vec<(usize, Timestamp)>,
}

/// A lookup in another map.
#[derive(Debug)]
pub struct Lookup {
    /// The other map.
    pub map: MapId,
    /// Its schema; none for a plain map.
    pub schema: Option<Arc<Schema>>,
    /// The column that says whether the row was found.
    pub found: usize,
    /// Columns of the other map, each with the column of its copy.
    pub columns: Vec<(usize, usize)>,
    /// Whether old rows may take its values.
    pub is_static: bool,
    /// The schema version that added this lookup, re-added it or made it static.
    pub level: SchemaId,
}

/// An event for the window state of another entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SectionEvent {
    /// The [number](Section::number) of the section.
    pub section: u8,
    /// The key of the window state.
    pub entity: Key,
    /// The packed [`Event`](crate::rolling::Event).
    pub event: Vec<u8>,
}

impl Section {
    /// Its windows; none for a lookup.
    pub fn windows(&self) -> Option<&Windows> {
        match &self.kind {
            SectionKind::Windows(windows) => Some(windows),
            SectionKind::Lookup(_) => None,
        }
    }

    /// The columns that are missing in a live read at the time `at`, because their backfill lacked rows that
    /// their windows count.
    #[inline]
    pub fn incomplete_columns(&self, at: Timestamp) -> impl Iterator<Item = usize> + '_ {
        self.windows().into_iter().flat_map(move |Windows { plan, horizons, .. }| {
            horizons
                .iter()
                .flat_map(move |&(series, horizon)| plan.incomplete_columns(series..series + 1, at, horizon))
        })
    }

    /// Whether it has such columns at any time.
    #[inline]
    pub fn has_horizons(&self) -> bool {
        self.windows().is_some_and(|windows| !windows.horizons.is_empty())
    }

    /// The type of its entity or lookup key; none if that is always null.
    pub fn key_kind(&self) -> Option<Kind> {
        self.key.kind()
    }

    /// The table that holds the records that it reads.
    pub fn table(&self) -> MapId {
        match &self.kind {
            SectionKind::Windows(windows) => windows.id.window_states(),
            SectionKind::Lookup(lookup) => lookup.map,
        }
    }

    /// The columns that it fills.
    #[inline]
    pub fn columns(&self) -> impl ExactSizeIterator<Item = usize> + '_ {
        let len = match &self.kind {
            SectionKind::Windows(windows) => windows.plan.columns.len(),
            SectionKind::Lookup(lookup) => 1 + lookup.columns.len(),
        };
        (0..len).map(|at| match &self.kind {
            SectionKind::Windows(windows) => windows.plan.columns[at],
            SectionKind::Lookup(lookup) => {
                at.checked_sub(1).map_or(lookup.found, |copy| lookup.columns[copy].1)
            }
        })
    }

    /// The key of the record that a row reads; none if its expression is null. An integer entity is spelled
    /// as an affinity is.
    ///
    /// # Errors
    /// `invalid` if the expression fails on the row, or the key is too long.
    pub fn key(&self, row: &Source<'_>) -> Result<Option<Key>> {
        self.evaluate(&self.key, row)
    }

    /// The key of the window state that counts a row; none for a lookup, and if the entity is null. It is
    /// spelled as [`key`](Self::key) is, and has the same errors.
    pub fn entity(&self, row: &Source<'_>) -> Result<Option<Key>> {
        self.windows().map_or(Ok(None), |windows| self.evaluate(&windows.entity, row))
    }

    fn evaluate(&self, key: &Expr, row: &Source<'_>) -> Result<Option<Key>> {
        let within = |error: Error| error.within(format_args!("context `{}`", self.name));
        let key = key.with_scalar(row, |value| match (value, &self.kind) {
            (Scalar::I64(number), SectionKind::Lookup(_)) => Key::new(KeyRef::I64(number), None).map(Some),
            (Scalar::Str(text), SectionKind::Lookup(_)) => Key::new(KeyRef::Str(text), None).map(Some),
            _ => entity_key(value),
        });
        key.map_err(within)?.map_err(|error| within(error.into()))
    }

    /// Whether it has windows whose events are new rows, and not labels.
    pub fn counts_rows(&self) -> bool {
        self.windows().is_some_and(|windows| windows.on.is_none())
    }

    /// Whether its [entity](Self::entity) is another expression than its [key](Self::key).
    pub fn is_read_by_another_key(&self) -> bool {
        self.windows().is_some_and(|windows| windows.entity.text() != self.key.text())
    }

    /// The columns that are its [key](Self::key) and its [entity](Self::entity); none for any other
    /// expression.
    pub fn plain_columns(&self) -> [Option<usize>; 2] {
        [self.key.as_column(), self.windows().and_then(|windows| windows.entity.as_column())]
    }

    /// The event of a row for the series in `added`; none if it has no entity, or no series takes it.
    #[inline]
    pub(super) fn event(
        &self,
        row: &Source<'_>,
        time: Timestamp,
        added: &Range<SchemaId>,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Option<SectionEvent>> {
        let Some(Windows { plan, .. }) = self.windows() else { return Ok(None) };
        let series = plan.series_upto(added.start)..plan.series_upto(added.end);
        if series.is_empty() {
            return Ok(None);
        }
        let Some(entity) = self.entity(row)? else { return Ok(None) };
        let event = plan.partial_event(row, time, series, failed)?;
        Ok(event.map(|event| SectionEvent { section: self.number, entity, event }))
    }

    /// The columns that its key is computed from.
    pub fn key_columns(&self) -> impl Iterator<Item = usize> {
        self.key.columns()
    }

    /// The columns that the entity which counts a row is computed from.
    pub fn entity_columns(&self) -> impl Iterator<Item = usize> {
        self.windows().into_iter().flat_map(|windows| windows.entity.columns())
    }

    /// Whether a row lacks a column that the key is computed from. The section cannot be read then.
    pub fn lacks_key(&self, row: RowRef<'_>) -> bool {
        self.key.columns().any(|at| row.lacks(at))
    }

    /// Whether it is a lookup, and the row says that the other map did not have its key.
    pub fn has_found_nothing(&self, row: RowRef<'_>) -> bool {
        matches!(&self.kind, SectionKind::Lookup(lookup) if row.value(lookup.found) == Scalar::Bool(false))
    }

    /// The values of a row whose key is null: a lookup finds nothing, and all other columns are null.
    pub fn without_key(&self) -> impl Iterator<Item = (usize, Scalar<'_>)> {
        let is_found = move |at| matches!(&self.kind, SectionKind::Lookup(lookup) if lookup.found == at);
        self.columns().map(move |at| (at, if is_found(at) { Scalar::Bool(false) } else { Scalar::Null }))
    }

    /// The values for an event at time `at`, given the value of the record under its key. Missing values are
    /// left out: window features that were added after `ready`, `unseen` without the row, and columns that a
    /// looked-up row lacks.
    ///
    /// None if the event is too late for the entity (protocol rule 31), or the record cannot be read.
    pub fn read<'a>(
        &'a self,
        record: Option<&'a [u8]>,
        at: Timestamp,
        ready: SchemaId,
        row: Option<&Source<'_>>,
    ) -> Option<Features<'a>> {
        match &self.kind {
            SectionKind::Windows(Windows { plan, .. }) => {
                let window_state = WindowState(record.unwrap_or_default());
                let is_in_time = plan.untimely(window_state, at, at) != Some(Untimely::TooLate);
                is_in_time.then(|| plan.features(window_state, plan.series_upto(ready), at, row))
            }
            SectionKind::Lookup(lookup) => {
                record.map_or_else(|| Some(self.without_key().collect()), |record| lookup.read(record))
            }
        }
    }
}

impl Lookup {
    fn read<'a>(&'a self, record: &'a [u8]) -> Option<Features<'a>> {
        let mut values = Features::default();
        values.push(self.found, Scalar::Bool(true));
        if let Some(schema) = &self.schema {
            let row = RowRef::trusted(schema, record).ok()?;
            let known = self.columns.iter().filter(|(column, _)| !row.lacks(*column));
            known.for_each(|&(column, copy)| values.push(copy, row.value(column)));
        }
        Some(values)
    }
}
