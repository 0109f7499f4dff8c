//! The compiled sections of a map's *context*, the values that a write reads from other partitions.
//!
//! Each section reads one record. For [`Windows`], that is the *window state* of another entity, such as a
//! payment's merchant: the stored summary of its events, from which rolling features are read. For a
//! [`Lookup`], it is a row of another map, and for a [`WindowsLookup`] a window state of another map.
//!
//! The partition of the written row evaluates [`Section::key`], and asks the partition of that key, which
//! turns its record into column values with [`Section::read`]. For windows, the row also becomes a
//! [`SectionEvent`], which the entity's partition adds to its window state.
//!
//! A *series* is the part of a window state that covers one aggregated value. Series are ordered by the
//! schema that added them.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{ops::Range, sync::Arc};

use embergrid_base::row::{Kind, RowRef, Scalar, Schema, entity_key, label::BoolLabel};
use embergrid_types::{Error, Key, KeyRef, MapId, Result, SchemaId, Timestamp};

use super::{ComputedColumns, WindowsLookup};
use crate::{
    expr::{Expr, RowInput},
    rolling::{Features, Plan, WindowState},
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
    /// The kind of record that it reads, and the columns that it fills from that.
    pub kind: SectionKind,
}

/// The kinds of sections.
#[derive(Debug)]
pub enum SectionKind {
    /// The window state of an entity.
    Windows(Windows),
    /// A row of another map.
    Lookup(Lookup),
    /// A window state of another map.
    WindowsLookup(Box<WindowsLookup>),
}

/// The windows of another entity.
#[derive(Debug)]
pub struct Windows {
    /// The id under which partitions define and change its window states: see [`MapId::section`].
    pub id: MapId,
    /// The expression of the entity that counts a row. It is the section's key, unless the definition has
    /// `read_by`: a transfer may be counted for its receiver, and read the windows of its sender.
    pub(super) entity: Expr,
    /// The features.
    pub plan: Arc<Plan>,
    /// The label whose changes are the events, or `None` if the event is the creation of the row.
    pub on: Option<BoolLabel>,
    /// The computed columns that its events read.
    pub(super) computed: ComputedColumns,
    /// The index of each series that was added after rows had expired, with its *horizon*: the latest event
    /// time among those rows. The series lacks their events, because they could not be replayed.
    pub(super) horizons: Vec<(usize, Timestamp)>,
}

/// A lookup in another map.
#[derive(Debug)]
pub struct Lookup {
    /// The other map.
    pub map: MapId,
    /// Its schema, or `None` for a plain map, of which a lookup only tells whether it has the key.
    pub schema: Option<Arc<Schema>>,
    /// The column that says whether the row was found.
    pub found: usize,
    /// Columns of the other map, each with the column of its copy in this one.
    pub columns: Vec<(usize, usize)>,
    /// Whether the other map's rows never change, so that a backfill may give old rows their present values.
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
            SectionKind::Lookup(_) | SectionKind::WindowsLookup(_) => None,
        }
    }

    /// Its lookup of another map's windows, if it is one.
    pub fn windows_lookup(&self) -> Option<&WindowsLookup> {
        match &self.kind {
            SectionKind::WindowsLookup(lookup) => Some(lookup),
            SectionKind::Windows(_) | SectionKind::Lookup(_) => None,
        }
    }

    /// The column in which a lookup says whether it has found anything; none for the map's own windows.
    fn found_column(&self) -> Option<usize> {
        match &self.kind {
            SectionKind::Windows(_) => None,
            SectionKind::Lookup(lookup) => Some(lookup.found),
            SectionKind::WindowsLookup(lookup) => Some(lookup.found),
        }
    }

    /// The columns that are missing in a live read for an event at `time`, because their windows reach back
    /// to a horizon and so would count too little.
    #[inline]
    pub fn incomplete_columns(&self, time: Timestamp) -> impl Iterator<Item = usize> + '_ {
        self.windows().into_iter().flat_map(move |Windows { plan, horizons, .. }| {
            horizons.iter().flat_map(move |&(series, horizon)| {
                plan.incomplete_columns(series..series + 1, time, horizon)
            })
        })
    }

    /// Whether it can have [incomplete columns](Self::incomplete_columns) at all.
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
            SectionKind::WindowsLookup(lookup) => lookup.windows.table(),
        }
    }

    /// The columns that it fills. For a lookup, the one that says whether the row was found comes first.
    #[inline]
    pub fn columns(&self) -> impl ExactSizeIterator<Item = usize> + '_ {
        let len = match &self.kind {
            SectionKind::Windows(windows) => windows.plan.columns.len(),
            SectionKind::Lookup(lookup) => 1 + lookup.columns.len(),
            SectionKind::WindowsLookup(lookup) => 1 + lookup.columns.len(),
        };
        (0..len).map(|index| match &self.kind {
            SectionKind::Windows(windows) => windows.plan.columns[index],
            SectionKind::Lookup(lookup) if index == 0 => lookup.found,
            SectionKind::Lookup(lookup) => lookup.columns[index - 1].1,
            SectionKind::WindowsLookup(lookup) if index == 0 => lookup.found,
            SectionKind::WindowsLookup(lookup) => lookup.columns[index - 1].1,
        })
    }

    /// The key of the record that a row reads, or `None` if its expression is null.
    ///
    /// # Errors
    /// `invalid` if the expression fails on the row, or the key is too long.
    pub fn key(&self, row: &RowInput<'_>) -> Result<Option<Key>> {
        self.evaluate(&self.key, row)
    }

    /// The key of the window state that counts a row. `None` for a lookup, and if the entity is null. The
    /// errors are those of [`key`](Self::key).
    pub fn entity(&self, row: &RowInput<'_>) -> Result<Option<Key>> {
        let Some(windows) = self.windows() else { return Ok(None) };
        self.evaluate(&windows.entity, row)
    }

    /// Evaluates the section's key or its entity on a row.
    fn evaluate(&self, expression: &Expr, row: &RowInput<'_>) -> Result<Option<Key>> {
        // The lookup of a row needs a key of the other map's type. The key of a window state is always bytes,
        // in which an integer is written in decimal.
        let evaluated = expression.with_scalar(row, |value| match (value, &self.kind) {
            (Scalar::I64(number), SectionKind::Lookup(_)) => Key::new(KeyRef::I64(number), None).map(Some),
            (Scalar::Str(text), SectionKind::Lookup(_)) => Key::new(KeyRef::Str(text), None).map(Some),
            _ => entity_key(value),
        });

        // The outer error is that of the expression, and the inner one is that of the key.
        let in_section = |error: Error| error.within(format_args!("context `{}`", self.name));
        let key = evaluated.map_err(in_section)?;
        key.map_err(|error| in_section(error.into()))
    }

    /// Whether it has windows whose events are new rows, and not labels.
    pub fn counts_rows(&self) -> bool {
        self.windows().is_some_and(|windows| windows.on.is_none())
    }

    /// Whether its [entity](Self::entity) is another expression than its [key](Self::key).
    pub fn is_read_by_another_key(&self) -> bool {
        self.windows().is_some_and(|windows| windows.entity.text() != self.key.text())
    }

    /// The columns of its [key](Self::key) and of its [entity](Self::entity). Each is `None` unless that
    /// expression is simply a column.
    pub fn plain_columns(&self) -> [Option<usize>; 2] {
        [self.key.as_column(), self.windows().and_then(|windows| windows.entity.as_column())]
    }

    /// The event of a row for the series that were added after the schema `added.start`, up to and including
    /// `added.end`. `None` if the row has no entity, or no such series takes it. `failed` gets the column of
    /// each feature whose `where` fails.
    #[inline]
    pub(super) fn event(
        &self,
        row: &RowInput<'_>,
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
        self.key.columns().any(|column| row.lacks(column))
    }

    /// Whether it is a lookup, and the row says that the other map did not have its key.
    pub fn has_found_nothing(&self, row: RowRef<'_>) -> bool {
        self.found_column().is_some_and(|found| row.value(found) == Scalar::Bool(false))
    }

    /// The values of a row whose key is null: a lookup finds nothing, and all other columns are null.
    pub fn without_key(&self) -> impl Iterator<Item = (usize, Scalar<'_>)> {
        let found = self.found_column();
        self.columns().map(move |column| {
            if found == Some(column) { (column, Scalar::Bool(false)) } else { (column, Scalar::Null) }
        })
    }

    /// The values of the section's columns for an event at `time`. `record` is what is stored under the
    /// section's key, if anything, and `row` is the row that reads it.
    ///
    /// Missing values are left out: window features that were added after the schema `ready` and so await
    /// their backfill, `unseen` without `row`, and columns that a looked-up row lacks.
    ///
    /// Returns `None` if the record cannot be read, or if the event is too late: further behind the entity's
    /// newest one than the window state reaches (protocol rule 31). A lookup of windows needs to know more
    /// than its record, and has its own [`WindowsLookup::read`].
    pub fn read<'a>(
        &'a self,
        record: Option<&'a [u8]>,
        time: Timestamp,
        ready: SchemaId,
        row: Option<&RowInput<'_>>,
    ) -> Option<Features<'a>> {
        match &self.kind {
            SectionKind::Windows(Windows { plan, .. }) => {
                // An entity without a record has had no events, which is the empty window state.
                let window_state = WindowState(record.unwrap_or_default());
                plan.features_in_time(window_state, plan.series_upto(ready), time, row)
            }
            SectionKind::Lookup(lookup) => match record {
                Some(record) => lookup.read(record),
                None => Some(self.without_key().collect()),
            },
            SectionKind::WindowsLookup(_) => None,
        }
    }
}

impl Lookup {
    /// The values that the lookup copies from a packed row of the other map. `None` if its schema cannot read
    /// the row.
    fn read<'a>(&'a self, record: &'a [u8]) -> Option<Features<'a>> {
        let mut values = Features::default();
        values.push(self.found, Scalar::Bool(true));

        if let Some(schema) = &self.schema {
            let row = RowRef::trusted(schema, record).ok()?;
            for &(original, copy) in &self.columns {
                if !row.lacks(original) {
                    values.push(copy, row.value(original));
                }
            }
        }
        Some(values)
    }
}
