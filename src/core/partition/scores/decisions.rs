//! Decisions: the rules of a map's bindings, applied to a row with its scores (protocol rule 78).

use std::{cell::LazyCell, sync::Arc};

use embergrid_base::{
    row::{RowRef, Scalar, enrichment::ContextStatus, with_scores},
    types::{KeyRef, Result},
};
use smallvec::SmallVec;

use crate::{
    binding::{Decider, Decision},
    enrich::Enricher,
    expr::{Source, StepBudget},
    partition::MapView,
    store::Record,
};

/// A decision that was made for a write.
#[derive(Clone, Debug)]
pub struct Decided {
    /// The rules.
    pub decider: Arc<Decider>,
    /// The index in their [decisions](Decider::decisions).
    pub index: usize,
}

impl Decided {
    /// The columns of the decision, with their values.
    fn values(&self) -> impl Iterator<Item = (usize, Scalar<'_>)> {
        let Decision { outcome, rule, .. } = &self.decider.decisions[self.index];
        self.decider.columns().zip([Scalar::Str(outcome), Scalar::Str(rule)])
    }
}

/// A packed row with its scores, before its decisions.
pub(crate) struct Undecided<'a> {
    pub(crate) key: KeyRef<'a>,
    pub(crate) row: &'a [u8],
    /// The number of series of rolling features whose values the row has: none if it came too late, and not those that await a
    /// backfill.
    pub(crate) known_series: usize,
}

impl MapView {
    /// The packed row with the decisions of some of the map's deciders, and those decisions.
    ///
    /// # Errors
    /// `invalid` if the row gets too long.
    pub(crate) fn decide<'a>(
        &self,
        deciders: impl Iterator<Item = &'a Arc<Decider>>,
        Undecided { key, row, known_series }: Undecided<'_>,
    ) -> Result<(Vec<u8>, SmallVec<[Decided; 1]>)> {
        let Some(schema) = self.map.schema() else { return Ok((row.to_vec(), SmallVec::new())) };
        let decided = self.apply_rules(deciders, key, RowRef::trusted(schema, row)?, known_series);
        let value =
            with_scores(schema, row, &decided.iter().flat_map(Decided::values).collect::<Values<'_>>())?;
        Ok((value, decided))
    }

    /// The decisions alone. The arguments are those of an [`Undecided`].
    pub(crate) fn apply_rules<'a>(
        &self,
        deciders: impl Iterator<Item = &'a Arc<Decider>>,
        key: KeyRef<'_>,
        row: RowRef<'_>,
        known_series: usize,
    ) -> SmallVec<[Decided; 1]> {
        let missing = LazyCell::new(|| self.missing_columns(row, known_series));
        // Nulls in written columns are common, and must not cost the search.
        let is_unfilled =
            |column: usize| row.is_null(column) && row.schema().columns()[column].is_generated();
        let is_missing = |column| is_nan(row, column) || (is_unfilled(column) && missing.contains(&column));
        let decide = |decider: &Arc<Decider>| {
            let steps = StepBudget::for_row();
            let index = decider.decide(&Source::row(row, key, &steps), is_missing);
            Decided { decider: decider.clone(), index }
        };
        deciders.map(decide).collect()
    }

    /// The columns that are null because their values could not be had.
    fn missing_columns(&self, row: RowRef<'_>, known_series: usize) -> Vec<usize> {
        let scores = self.deciders.iter().flat_map(|decider| decider.scores.iter().copied());
        let rolling =
            self.rolling.iter().flat_map(|plan| plan.columns_of(known_series..plan.layout.series()));
        let context = self.enricher.iter().flat_map(|enricher| unread_context(enricher, row));
        let mut missing: Vec<usize> =
            scores.chain(rolling).chain(context).filter(|column| row.is_null(*column)).collect();
        for (column, expression) in self.enricher.iter().flat_map(|enricher| enricher.computed.iter()) {
            if row.is_null(column)
                && expression.columns().any(|source| is_nan(row, source) || missing.contains(&source))
            {
                missing.push(column);
            }
        }
        missing
    }

    /// The outcomes and rules that a row has, by the names of their columns.
    pub fn decisions<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.deciders.iter().flat_map(|decider| decider.columns()).filter_map(|column| {
            let schema = self.map.schema()?;
            let text = RowRef::trusted(schema, record.value()).ok()?.value(column).as_str()?;
            Some((schema.columns()[column].name.as_str(), text))
        })
    }
}

type Values<'a> = SmallVec<[(usize, Scalar<'a>); 2]>;

fn is_nan(row: RowRef<'_>, column: usize) -> bool {
    row.float(column).is_some_and(f64::is_nan)
}

/// The columns of the sections that a row has missed, and of the windows that await a backfill. A row without a status has
/// read no section.
fn unread_context<'a>(enricher: &'a Enricher, row: RowRef<'a>) -> impl Iterator<Item = usize> + 'a {
    let is_missed = move |section: &str| match enricher.status(row) {
        Some(ContextStatus::Pending) | None => true,
        Some(status) => status.has_missed(section),
    };
    let missed = enricher.active().filter(move |section| is_missed(&section.name));
    let filled = enricher.progress_of(row).filled;
    let unfilled = enricher.windows().flat_map(move |(_, windows)| {
        windows.plan.columns_of(windows.plan.series_upto(filled)..windows.plan.layout.series())
    });
    missed.flat_map(|section| section.columns()).chain(unfilled)
}
