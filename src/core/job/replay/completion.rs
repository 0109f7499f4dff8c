//! Selects the values of a replay that a row takes.

use std::ops::Range;

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, enrichment, enrichment::ContextStatus},
};
use embergrid_definitions::{
    enrich::{Enricher, Lookup, Progress, Section, SectionKind, Windows},
    expr::{Source, StepBudget},
};
use embergrid_types::{Error, Key, KeyRef, Result, SchemaId, Timestamp};

use crate::{
    partition::{Amendment, MapView, Rebase, ReplayMode, created, with_features},
    store::{Parts, Record},
};

/// The parts of its context that one row gets from a replay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gaps<'a> {
    view: &'a MapView,
    mode: ReplayMode,
    pub(super) row: RowRef<'a>,
    status: Option<ContextStatus<'a>>,
    /// It has the features that were added up to here.
    filled: SchemaId,
}

impl<'a> Gaps<'a> {
    /// None if the replay leaves the row as it is.
    pub(super) fn of(view: &'a MapView, mode: ReplayMode, record: &'a Record) -> Result<Option<Self>> {
        let gaps = Gaps::new(view, mode, record)?;
        let is_behind = gaps.filled < view.map.enrichment.ready && gaps.sections().next().is_some();
        Ok((mode == ReplayMode::Recompute
            || gaps.is_pending()
            || is_behind
            || gaps.rolling().next().is_some())
        .then_some(gaps))
    }

    fn new(view: &'a MapView, mode: ReplayMode, record: &'a Record) -> Result<Self> {
        let row = read(view, record.value())?;
        let enricher = view.enricher.as_deref();
        let status = enricher.and_then(|enricher| enricher.status(row));
        let filled = enricher.map(|enricher| enricher.progress_of(row).filled).unwrap_or_default();
        Ok(Gaps { view, mode, row, status, filled })
    }

    fn is_pending(self) -> bool {
        self.status == Some(ContextStatus::Pending)
    }

    fn sections(self) -> impl Iterator<Item = &'a Section> {
        self.view.enricher.iter().flat_map(|enricher| enricher.active())
    }

    /// The rolling features that it takes.
    pub(super) fn rolling(self) -> impl Iterator<Item = usize> + 'a {
        let is_missing =
            move |at| self.view.added_features.contains(&at) && self.row.is_null(at) && self.row.lacks(at);
        self.view.rolling.iter().flat_map(move |plan| {
            let wanted = plan
                .columns_of(0..plan.layout.series())
                .filter(move |at| self.mode == ReplayMode::Recompute || is_missing(*at));
            wanted.filter(move |at| !plan.lacks_sources(self.row, *at))
        })
    }

    /// The sections of windows that it reads, each with the series that it takes.
    pub(super) fn windows(self) -> impl Iterator<Item = (&'a Section, &'a Windows, Range<usize>)> {
        let takes_all = self.mode == ReplayMode::Recompute || Mutant::ReplayFillsMissed.is_on();
        let filled = if takes_all { SchemaId(0) } else { self.filled };
        self.sections().filter_map(move |section| {
            let windows = section.windows()?;
            let series =
                windows.plan.series_upto(filled)..windows.plan.series_upto(self.view.map.enrichment.ready);
            // The predecessors of a row that lacks the entity lack it too, so their events are unknown.
            let is_unknown =
                section.lacks_key(self.row) || section.entity_columns().any(|at| self.row.lacks(at));
            (!series.is_empty() && !is_unknown).then_some((section, windows, series))
        })
    }

    /// The static lookups of which it lacks columns. One that was missed stays so.
    pub(super) fn lookups(self) -> impl Iterator<Item = (&'a Section, &'a Lookup)> {
        self.sections().filter_map(move |section| {
            let SectionKind::Lookup(lookup) = &section.kind else { return None };
            let is_open = match self.row.value(lookup.found) {
                Scalar::Bool(_) => section.columns().any(|column| self.is_unfilled(column)),
                _ => lookup.level > self.filled && !self.has_missed(&section.name),
            };
            (lookup.is_static && is_open && !section.lacks_key(self.row)).then_some((section, lookup))
        })
    }

    /// Whether a column is null and was added after the row was filled.
    fn is_unfilled(self, column: usize) -> bool {
        self.row.is_null(column) && self.row.schema().columns()[column].since() > self.filled
    }

    fn has_missed(self, section: &str) -> bool {
        self.status.is_some_and(|status| status.has_missed(section))
    }

    /// The columns that it takes from the replay.
    fn columns(self) -> impl Iterator<Item = usize> + 'a {
        let is_recompute = self.mode == ReplayMode::Recompute;
        let windows = self.windows().flat_map(move |(_, windows, series)| {
            // The values for the event of a label come with that label.
            windows
                .plan
                .columns_of(series)
                .filter(move |at| windows.on.is_some() || !windows.plan.lacks_sources(self.row, *at))
        });
        let lookups = self.lookups().flat_map(move |(section, lookup)| {
            let is_unread = self.row.is_null(lookup.found);
            section.columns().filter(move |at| self.is_unfilled(*at) || (is_unread && self.row.is_null(*at)))
        });
        self.rolling()
            .chain(windows.filter(move |column| is_recompute || self.row.is_null(*column)))
            .chain(lookups)
    }

    /// Its status afterwards. A recompute repairs missed windows, but no missed lookup.
    fn next_status(self) -> Option<String> {
        let is_replayed = self.mode == ReplayMode::Recompute || self.status.is_none();
        if !(self.is_pending() || (is_replayed && self.sections().next().is_some())) {
            return None;
        }
        let lookups = self.view.map.enrichment.sections.iter().filter_map(|section| match section {
            enrichment::Section::Lookup(lookup) => Some(lookup.name.as_str()),
            enrichment::Section::Windows(_) => None,
        });
        let missed = lookups.filter(|name| self.has_missed(name)).collect::<Vec<_>>().join(",");
        let status = if missed.is_empty() { ContextStatus::Replayed } else { ContextStatus::Missed(&missed) };
        Some(status.text().into_owned())
    }
}

fn read<'a>(view: &'a MapView, row: &'a [u8]) -> Result<RowRef<'a>> {
    RowRef::trusted(view.map.schema().ok_or_else(|| Error::internal("cannot replay a plain map"))?, row)
}

/// A row with what it takes from the packed row `values`. Computed columns follow. A pending row is owed its
/// scores from now on.
pub(super) fn amend(
    view: &MapView,
    mode: ReplayMode,
    record: &Record,
    values: &[u8],
) -> Result<Option<Amendment>> {
    let Some(gaps) = Gaps::of(view, mode, record)? else { return Ok(None) };
    let values = read(view, values)?;
    let status = gaps.next_status();
    let mut editor = Editor::new(gaps.row.schema(), record.value())?;
    // A recompute cannot improve on a value whose window reaches back to an expired row, so that value stays.
    let is_kept = |at: usize| mode == ReplayMode::Recompute && values.lacks(at) && !gaps.row.lacks(at);
    editor.copy(values, gaps.columns().filter(|at| !is_kept(*at)))?;
    if let Some(plan) = &view.rolling {
        editor.set(plan.created, Scalar::I64(created(plan, record)))?;
    }
    if let Some(enricher) = &view.enricher
        && let Some(context) = enricher.context
    {
        let progress = Progress { filled: view.map.enrichment.ready, ..enricher.progress_of(gaps.row) };
        editor.set(context.progress, progress.scalar())?;
        status.iter().try_for_each(|status| editor.set(context.status, Scalar::Str(status)))?;
    }
    let filled = editor.finish()?;
    let mut incidents = Vec::new();
    let mut after =
        view.without_untraceable(gaps.row, with_features(view, record, &filled, mode, &mut incidents)?)?;
    if gaps.is_pending() && !view.bindings.is_empty() {
        let lineage = after.lineage().filter(|from| !from.is_refused()).collect();
        let owed = Record::new(&Parts { unscored: true, lineage, ..after.parts() });
        after = owed;
    }
    Ok(Amendment { incidents, ..Amendment::new(record, after) }.if_effective())
}

/// A row that fails now keeps its marks, so the next job reports it.
impl Rebase for ReplayMode {
    fn rebase(&self, stale: &Amendment, latest: &Record, map: &MapView, _: Timestamp) -> Option<Amendment> {
        let values =
            is_same_event(map, &stale.before, latest).ok()?.then(|| without_erased(map, stale, latest))?;
        amend(map, *self, latest, &values.ok()?).ok()?
    }
}

/// The values of an amendment, without those that it has only kept of its row and that were erased since
/// (protocol rule 95).
fn without_erased(view: &MapView, stale: &Amendment, latest: &Record) -> Result<Vec<u8>> {
    let before = read(view, stale.before.value())?;
    let after = read(view, stale.after.value())?;
    let latest = read(view, latest.value())?;
    let is_erased = |at: &usize| latest.is_null(*at) && !before.is_null(*at) && !before.differs(&after, *at);
    let mut editor = Editor::new(after.schema(), after.bytes())?;
    editor.unset(view.plans().flat_map(|(_, plan)| plan.columns()).filter(is_erased))?;
    editor.finish()
}

/// Whether values that were computed for `before` hold for `latest`: it is the same event, with the same
/// entities and keys.
fn is_same_event(view: &MapView, before: &Record, latest: &Record) -> Result<bool> {
    if view.rolling.as_ref().is_some_and(|plan| created(plan, before) != created(plan, latest)) {
        return Ok(false);
    }
    let keys = |record: &Record| -> Result<Vec<Option<Key>>> {
        let steps = StepBudget::for_row();
        let source = Source::row(read(view, record.value())?, KeyRef::from_packed(record.key())?, &steps);
        let sections = view.enricher.as_deref().into_iter().flat_map(Enricher::active);
        let is_replayed =
            |section: &&Section| !matches!(&section.kind, SectionKind::Lookup(lookup) if !lookup.is_static);
        sections.filter(is_replayed).map(|section| section.key(&source)).collect()
    };
    Ok(keys(before)? == keys(latest)?)
}
