//! Decides which values a stored row takes from a replay, and builds the *amendment*, a job's change to a
//! row, that stores them.
//!
//! A replay computes the features that old rows would have been served. A row has three kinds of them: the
//! *rolling* features of the map's own entity, the *windows* of other entities, and *lookups*, which copy
//! columns of another map's row or features of its windows. The last two are the *sections* of its context.
//!
//! With [`ReplayMode::Fill`], a row takes only what it lacks: features that were added after it, or its whole
//! context if it was loaded as history and has the status `pending`. Values that were served stay, and so do
//! the nulls of a *missed* read, a section that could not be read when the row was written. With
//! [`ReplayMode::Recompute`], all windows are replaced.
//!
//! [`Gaps`] makes that choice for one row. The replay asks it what to compute, and [`amend`] what to store.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::ops::Range;

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, enrichment, enrichment::ContextStatus},
};
use embergrid_definitions::{
    enrich::{Lookup, Progress, Section, SectionKind, Windows, WindowsLookup},
    expr::{RowInput, StepBudget},
};
use embergrid_types::{Error, Key, KeyRef, Result, SchemaId, Timestamp};

use crate::{
    partition::{Amendment, MapView, Rebase, ReplayMode, created, with_features},
    store::{Parts, Record},
};

/// The parts of one row that a replay computes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gaps<'a> {
    view: &'a MapView,
    mode: ReplayMode,
    record: &'a Record,
    pub(super) row: RowRef<'a>,
    /// The status of the row's context, if it has one.
    status: Option<ContextStatus<'a>>,
    /// The row has the features of sections that were added up to this schema version.
    filled: SchemaId,
}

impl<'a> Gaps<'a> {
    /// Returns the gaps of a row, or `None` if the replay leaves the row as it is.
    pub(super) fn of(view: &'a MapView, mode: ReplayMode, record: &'a Record) -> Result<Option<Self>> {
        let gaps = Gaps::new(view, mode, record)?;
        let predates_sections = gaps.filled < view.map.enrichment.ready && gaps.sections().next().is_some();
        let takes_values = mode == ReplayMode::Recompute
            || gaps.is_pending()
            || predates_sections
            || gaps.rolling().next().is_some()
            || gaps.windows_lookups().next().is_some();
        Ok(takes_values.then_some(gaps))
    }

    fn new(view: &'a MapView, mode: ReplayMode, record: &'a Record) -> Result<Self> {
        let row = read_row(view, record.value())?;
        let enricher = view.enricher.as_deref();
        let status = enricher.and_then(|enricher| enricher.status(row));
        let filled = enricher.map(|enricher| enricher.progress_of(row).filled).unwrap_or_default();
        Ok(Gaps { view, mode, record, row, status, filled })
    }

    /// Whether the row was loaded as history, and has no context yet.
    fn is_pending(self) -> bool {
        self.status == Some(ContextStatus::Pending)
    }

    /// The map's sections, without the retired ones.
    fn sections(self) -> impl Iterator<Item = &'a Section> {
        self.view.enricher.iter().flat_map(|enricher| enricher.active())
    }

    /// The columns of the rolling features that the row takes.
    pub(super) fn rolling(self) -> impl Iterator<Item = usize> + 'a {
        self.view.rolling.iter().flat_map(move |plan| {
            plan.columns_of(0..plan.layout.series()).filter(move |&column| {
                // If the row lacks a column that the feature aggregates, so do the rows before it. The replay
                // would take their missing values for nulls. A late score, such as one of history, is lacking
                // too.
                let is_wanted = self.mode == ReplayMode::Recompute || self.awaits_backfill(column);
                is_wanted
                    && !plan.lacks_inputs(self.row, column)
                    && !self.view.reads_late_score(self.record, column)
            })
        })
    }

    /// Whether a column is an added rolling feature that is still missing in the row.
    fn awaits_backfill(self, column: usize) -> bool {
        self.view.added_features.contains(&column) && self.row.is_null(column) && self.row.lacks(column)
    }

    /// The sections of windows that the row reads. Each comes with the range of its *series*, the aggregated
    /// values in the order in which they were added, that the row takes.
    pub(super) fn windows(self) -> impl Iterator<Item = (&'a Section, &'a Windows, Range<usize>)> {
        let takes_all = self.mode == ReplayMode::Recompute || Mutant::ReplayFillsMissed.is_on();
        let filled = if takes_all { SchemaId(0) } else { self.filled };
        self.sections().filter_map(move |section| {
            let windows = section.windows()?;
            let ready = self.view.map.enrichment.ready;
            let series = windows.plan.series_upto(filled)..windows.plan.series_upto(ready);

            // If the row lacks a column that names the entity, so do the rows before it. Their events are
            // unknown, so a count of them would be wrong.
            let lacks_entity =
                section.lacks_key(self.row) || section.entity_columns().any(|column| self.row.lacks(column));
            if series.is_empty() || lacks_entity {
                return None;
            }
            Some((section, windows, series))
        })
    }

    /// The lookups of which the row lacks columns. Only a *static* lookup is replayed: one whose present
    /// values also hold for old rows.
    pub(super) fn lookups(self) -> impl Iterator<Item = (&'a Section, &'a Lookup)> {
        self.sections().filter_map(move |section| {
            let SectionKind::Lookup(lookup) = &section.kind else { return None };
            let has_gaps = match self.row.value(lookup.found) {
                // The lookup was read for this row, but may have gained columns since.
                Scalar::Bool(_) => section.columns().any(|column| self.is_unfilled(column)),
                // It was never read. If that is because the read was missed, it stays missed.
                _ => lookup.level > self.filled && !self.has_missed(&section.name),
            };
            if !lookup.is_static || !has_gaps || section.lacks_key(self.row) {
                return None;
            }
            Some((section, lookup))
        })
    }

    /// The lookups of other maps' windows that the row reads.
    pub(super) fn windows_lookups(self) -> impl Iterator<Item = (&'a Section, &'a WindowsLookup)> {
        self.view.windows_lookups().filter(move |(section, lookup)| {
            lookup.has_event_time
                && !section.lacks_key(self.row)
                && section.columns().any(|column| self.takes_looked_up(section, column))
        })
    }

    /// Whether the row takes a column of a lookup of windows. It takes any that it lacks, also if it was
    /// written while the feature awaited its backfill in the other map.
    fn takes_looked_up(self, section: &Section, column: usize) -> bool {
        self.mode == ReplayMode::Recompute
            || (self.row.is_null(column) && self.row.lacks(column) && !self.has_missed(&section.name))
    }

    /// Whether a column is null and was added after the row was filled.
    fn is_unfilled(self, column: usize) -> bool {
        self.row.is_null(column) && self.row.schema().columns()[column].since() > self.filled
    }

    /// Whether the section of this name could not be read when the row was written.
    fn has_missed(self, section: &str) -> bool {
        self.status.is_some_and(|status| status.has_missed(section))
    }

    /// All columns that the row takes from the replay.
    fn columns(self) -> impl Iterator<Item = usize> + 'a {
        let is_recompute = self.mode == ReplayMode::Recompute;
        let windows = self.windows().flat_map(move |(_, windows, series)| {
            windows.plan.columns_of(series).filter(move |&column| {
                // As for rolling features, the row must have the columns that the feature aggregates. Windows
                // over a label are exempt, because their values arrive only with that label.
                let has_inputs = windows.on.is_some() || !windows.plan.lacks_inputs(self.row, column);
                has_inputs && (is_recompute || self.row.is_null(column))
            })
        });

        // A lookup that was never read fills all its null columns, and any other only the added ones.
        let lookups = self.lookups().flat_map(move |(section, lookup)| {
            let is_unread = self.row.is_null(lookup.found);
            section
                .columns()
                .filter(move |&column| self.is_unfilled(column) || (is_unread && self.row.is_null(column)))
        });

        let looked_up_windows = self.windows_lookups().flat_map(move |(section, _)| {
            section.columns().filter(move |&column| self.takes_looked_up(section, column))
        });

        self.rolling().chain(windows).chain(lookups).chain(looked_up_windows)
    }

    /// The text of the row's context status after the replay, or `None` if the status stays as it is.
    fn next_status(self) -> Option<String> {
        // A row that was served its context, and only gains added features, keeps its status.
        let replays_all = self.mode == ReplayMode::Recompute || self.status.is_none();
        let changes_status = self.is_pending() || (replays_all && self.sections().next().is_some());
        if !changes_status {
            return None;
        }

        // A recompute repairs missed windows, also those of other maps, but no missed lookup of a row.
        let mut missed_lookups = Vec::new();
        for section in &self.view.map.enrichment.sections {
            if let enrichment::Section::Lookup(lookup) = section
                && self.has_missed(&lookup.name)
                && !self.windows_lookups().any(|(replayed, _)| replayed.name == lookup.name)
            {
                missed_lookups.push(lookup.name.as_str());
            }
        }

        let missed = missed_lookups.join(",");
        let status = if missed.is_empty() { ContextStatus::Replayed } else { ContextStatus::Missed(&missed) };
        Some(status.text().into_owned())
    }
}

/// Reads a packed row by the map's schema.
fn read_row<'a>(view: &'a MapView, packed: &'a [u8]) -> Result<RowRef<'a>> {
    let schema = view.map.schema().ok_or_else(|| Error::internal("cannot replay a plain map"))?;
    RowRef::trusted(schema, packed)
}

/// Returns the amendment that fills the gaps of a row from `values`, a packed row with the results of the
/// replay. Returns `None` if that changes nothing.
pub(super) fn amend(
    view: &MapView,
    mode: ReplayMode,
    record: &Record,
    values: &[u8],
) -> Result<Option<Amendment>> {
    let Some(gaps) = Gaps::of(view, mode, record)? else { return Ok(None) };
    let values = read_row(view, values)?;
    let status = gaps.next_status();
    let mut editor = Editor::new(gaps.row.schema(), record.value())?;

    // The replay leaves a value missing if its window reaches back to an expired row. A recompute then keeps
    // the stored value, on which it cannot improve.
    let is_kept =
        |column: usize| mode == ReplayMode::Recompute && values.lacks(column) && !gaps.row.lacks(column);
    editor.copy(values, gaps.columns().filter(|column| !is_kept(*column)))?;

    // A row from before the map had rolling features has no `__created` yet. It gets its present version.
    if let Some(plan) = &view.rolling {
        editor.set(plan.created, Scalar::I64(created(plan, record)))?;
    }

    // Record how far the row is filled now, so that the next replay skips it.
    if let Some(enricher) = &view.enricher
        && let Some(context) = enricher.context
    {
        let progress = Progress { filled: view.map.enrichment.ready, ..enricher.progress_of(gaps.row) };
        editor.set(context.progress, progress.scalar())?;
        if let Some(status) = &status {
            editor.set(context.status, Scalar::Str(status))?;
        }
    }
    let filled = editor.finish()?;

    // Computed columns and scores follow the new values. If a value that was copied from another row is
    // replaced, the values that quote it are dropped too: an erasure of that other row could no longer find
    // them.
    let mut incidents = Vec::new();
    let after = with_features(view, record, &filled, mode, &mut incidents)?;
    let mut after = view.without_untraceable(gaps.row, after)?;

    // A row of history can be scored now that it has its context. It is marked as unscored, and loses any
    // rejections, so that the primary requests its scores.
    if gaps.is_pending() && !view.bindings.is_empty() {
        let lineage = after.lineage().filter(|lineage| !lineage.is_rejected()).collect();
        let unscored = Record::new(&Parts { unscored: true, lineage, ..after.parts() });
        after = unscored;
    }
    Ok(Amendment { incidents, ..Amendment::new(record, after) }.if_effective())
}

/// A row that has changed since the replay read it still takes the computed values, if it is the same event.
/// A row on which that fails keeps its gaps, so the next job reports it.
impl Rebase for ReplayMode {
    fn is_archived(&self) -> bool {
        *self == ReplayMode::Recompute
    }

    fn rebase(&self, stale: &Amendment, latest: &Record, map: &MapView, _: Timestamp) -> Option<Amendment> {
        if !is_same_event(map, &stale.before, latest).ok()? {
            return None;
        }
        let values = without_erased(map, stale, latest).ok()?;
        amend(map, *self, latest, &values).ok().flatten()
    }
}

/// Returns the amended row of `stale`, without the values that an erasure has cleared in the `latest` row
/// meanwhile (protocol rule 95).
///
/// An amended row also has the old values that the replay did not change. If it were applied as it is, it
/// could write an erased one back.
fn without_erased(view: &MapView, stale: &Amendment, latest: &Record) -> Result<Vec<u8>> {
    let before = read_row(view, stale.before.value())?;
    let after = read_row(view, stale.after.value())?;
    let latest = read_row(view, latest.value())?;
    let is_erased = |&column: &usize| {
        let was_cleared = latest.is_null(column) && !before.is_null(column);
        was_cleared && !before.differs(&after, column)
    };

    let mut editor = Editor::new(after.schema(), after.bytes())?;
    editor.unset(view.plans().flat_map(|(_, plan)| plan.columns()).filter(is_erased))?;
    editor.finish()
}

/// Whether values that were computed for `before` hold for `latest`. They do not if the row was removed and
/// written again, or if a correction has changed one of its entities or the key of a lookup.
fn is_same_event(view: &MapView, before: &Record, latest: &Record) -> Result<bool> {
    if let Some(plan) = &view.rolling
        && created(plan, before) != created(plan, latest)
    {
        return Ok(false);
    }
    Ok(section_keys(view, before)? == section_keys(view, latest)?)
}

/// The keys under which a row reads the sections that a replay computes: all but lookups of changing rows.
fn section_keys(view: &MapView, record: &Record) -> Result<Vec<Option<Key>>> {
    let steps = StepBudget::for_row();
    let row_input =
        RowInput::row(read_row(view, record.value())?, KeyRef::from_packed(record.key())?, &steps);

    let mut keys = Vec::new();
    for section in view.enricher.iter().flat_map(|enricher| enricher.active()) {
        if let SectionKind::Lookup(lookup) = &section.kind
            && !lookup.is_static
        {
            continue;
        }
        keys.push(section.key(&row_input)?);
    }
    Ok(keys)
}
