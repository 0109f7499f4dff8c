//! The [`Scanner`] of a `SELECT`, which runs at the primaries and turns their rows into partial results.
//!
//! Without `predict`, each row goes straight into the page's partial result. With it, a page first collects
//! its *candidates*, the rows that satisfy the condition, and scores them together before it leaves the node.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use embergrid_api::report::query::QueryKind;
use embergrid_core::{
    filter::Matches,
    partition::MapView,
    query::{Arguments, Candidate, Context, Join, Partial, Plan},
    store::Record,
};
use embergrid_definitions::expr::{Expr, LaneMask, Predicate, Staged, Statement, StepBudget, compiled_bytes};
use embergrid_node::runtime::Grid;
use embergrid_types::{Error, Key, Result};
use serde::{Deserialize, Serialize};

use super::{
    page::{INLINE_STEPS, in_slices},
    pinned::PinnedModel,
    scanner::{Finished, LocalNode, PageSize, Scanner},
    windows::PinnedWindows,
};

/// The time for which the rows of one page should keep a model busy, in microseconds. A run cannot be
/// preempted.
const RUN_US: u64 = 20_000;
/// The size at which a page of scored rows is truncated, so that it fits one message. The rows that are cut
/// off are read and scored again for the next page.
const MAX_SCORED_PAGE_BYTES: usize = 1 << 20;

/// The description from which every node compiles the same plan.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SelectSpec {
    pub(super) statement: String,
    pub(super) arguments: Arguments,
    pub(super) models: Vec<PinnedModel>,
    /// The windows of each join.
    pub(super) joined: Vec<PinnedWindows>,
    /// The keys that the statement's subquery has found. Until they are known, the plan is the subquery's.
    pub(super) subquery_keys: Option<Vec<Key>>,
}

/// An upper bound on the memory of keys, in bytes.
pub(super) fn key_bytes(keys: &[Key]) -> usize {
    keys.iter().map(|key| size_of::<Key>() + key.packed().len()).sum()
}

/// A plan at one node.
pub(super) struct SelectScanner {
    pub(super) plan: Arc<Plan>,
    models: Vec<PinnedModel>,
    /// The most rows that a page scores; none without predictors. It follows the cost of the models, once
    /// they are loaded.
    max_candidates: Option<AtomicUsize>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SelectPage {
    pub(super) partial: Partial,
    pub(super) work: ModelWork,
    /// The rows that wait for the models.
    #[serde(skip)]
    candidates: Vec<Record>,
    #[serde(skip)]
    candidate_bytes: usize,
}

/// The work of models for some rows.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct ModelWork {
    pub(super) rows: u64,
    pub(super) elapsed_us: u64,
}

impl SelectScanner {
    pub(super) fn new(grid: &Grid, plan: Plan, spec: &SelectSpec) -> Self {
        SelectScanner {
            max_candidates: rows_per_page(grid, &plan).map(AtomicUsize::new),
            plan: Arc::new(plan),
            models: spec.models.clone(),
        }
    }
}

/// The rows that the predictors of a plan score in [`RUN_US`]; none if it has none.
fn rows_per_page(grid: &Grid, plan: &Plan) -> Option<usize> {
    let run_us = RUN_US / plan.predictors().count().max(1) as u64;
    plan.predictors().map(|predictor| grid.rows_per_run(&predictor.version, run_us)).min()
}

impl Scanner for SelectScanner {
    const NAME: &'static str = "server.sql";
    const KIND: QueryKind = QueryKind::Select;
    type Spec = SelectSpec;
    type Page = SelectPage;

    fn compile(node: LocalNode<'_>, map: &Arc<MapView>, spec: &SelectSpec) -> Result<Self> {
        let unlike =
            || Error::internal("the statement compiles differently here than on the node that received it");
        let model = |reference: &str| {
            spec.models
                .iter()
                .find(|model| model.reference == reference)
                .ok_or_else(unlike)?
                .find(&node.grid.catalog())
        };

        let joined = spec.joined.iter().map(|windows| windows.find(&node.grid.newest_view()).map(Arc::new));
        let joined = joined.collect::<Result<Vec<_>>>()?;

        let context =
            Context { map: Some(&map.map), bindings: &map.bindings, joined: &joined, model: &model };
        let statement = node.scans.statements.parse(&spec.statement)?;
        let Statement::Select(parsed) = &*statement else { return Err(unlike()) };
        let phase = match &parsed.subquery {
            Some(subquery) if spec.subquery_keys.is_none() => subquery,
            _ => parsed,
        };
        match Plan::compile(phase, &context, &spec.arguments)? {
            Staged::Ready(plan) => Ok(SelectScanner::new(node.grid, plan, spec)),
            Staged::Needs(..) => Err(unlike()),
        }
    }

    fn condition(&self) -> Option<&Predicate> {
        self.plan.select().filter.as_ref()
    }

    fn keys(spec: &SelectSpec) -> Option<&[Key]> {
        spec.subquery_keys.as_deref()
    }

    fn join(&self) -> Option<&Join> {
        self.plan.join()
    }

    fn is_blocking(&self) -> bool {
        self.plan.is_blocking()
    }

    fn text(spec: &SelectSpec) -> &str {
        &spec.statement
    }

    fn compile_bytes(spec: &SelectSpec) -> usize {
        spec.arguments.parameters.bytes() + Self::keys(spec).map_or(0, key_bytes)
    }

    fn plan_bytes(&self, spec: &SelectSpec) -> usize {
        compiled_bytes(&spec.statement)
            + Self::compile_bytes(spec)
            + self.plan.select().parameter_bytes
            + self.plan.join().map_or(0, Join::bytes)
    }

    fn bytes(page: &SelectPage) -> usize {
        page.partial.bytes()
    }

    fn is_full(&self, page: &SelectPage) -> bool {
        self.max_candidates.as_ref().is_some_and(|max| page.candidates.len() >= max.load(Relaxed))
    }

    fn add(&self, page: &mut SelectPage, record: &Record, steps: &StepBudget) -> Result<PageSize> {
        if self.max_candidates.is_none() {
            self.plan.add(&mut page.partial, record, steps)?;
            return Ok(PageSize { rows: page.partial.rows(), bytes: page.partial.bytes() });
        }

        if self.plan.matches(record, steps)? {
            self.plan.charge_features(record, steps)?;
            page.candidate_bytes += record.size();
            page.candidates.push(record.clone());
        }
        Ok(PageSize {
            // With groups or sorting, all rows must be read, so they do not count towards the query's limit.
            rows: if self.plan.is_blocking() { 0 } else { page.candidates.len() as u64 },
            bytes: page.candidate_bytes,
        })
    }

    fn takes_any_order(&self) -> bool {
        self.plan.takes_any_order()
    }

    fn batch_values(&self) -> Option<Vec<&Expr>> {
        self.plan.batch_values()
    }

    fn add_batch(&self, page: &mut SelectPage, batch: &Matches<'_>) -> Result<LaneMask> {
        self.plan.add_batch(&mut page.partial, batch)
    }

    async fn finish(
        &self,
        grid: &Grid,
        pauses_until_us: u64,
        page: SelectPage,
    ) -> Result<Finished<SelectPage>> {
        if page.candidates.is_empty() {
            return Ok(Finished { page, truncated_after: None });
        }

        // Fail if a model version of the query has been removed meanwhile.
        let catalog = grid.catalog();
        for model in &self.models {
            model.find(&catalog)?;
        }

        let records: Arc<[Record]> = page.candidates.into();
        let mut scores = Vec::new();
        let mut work = ModelWork::default();
        for predictor in self.plan.predictors() {
            let (of_rows, elapsed_us) = grid.predict_stored(predictor, records.clone()).await?;
            scores.push(of_rows);
            work.elapsed_us += elapsed_us;
        }
        if let (Some(limit), Some(rows)) = (&self.max_candidates, rows_per_page(grid, &self.plan)) {
            limit.store(rows, Relaxed);
        }

        let rest = Candidate::all(&records, scores)?;
        let mut scored = ScoredRows { plan: self.plan.clone(), partial: page.partial, rest };
        scored.work(INLINE_STEPS)?;
        while !scored.is_done() {
            scored = in_slices(grid.clone(), pauses_until_us, scored, ScoredRows::work).await?;
        }

        let added = &records[..records.len() - scored.rest.len()];
        work.rows = added.len() as u64;
        let truncated_after = match added.last() {
            Some(last) if !scored.rest.is_empty() => Some(Key::from_packed(last.key())?),
            _ => None,
        };
        Ok(Finished {
            page: SelectPage { partial: scored.partial, work, ..SelectPage::default() },
            truncated_after,
        })
    }
}

/// Scored rows on their way into a partial result.
struct ScoredRows {
    plan: Arc<Plan>,
    partial: Partial,
    rest: VecDeque<Candidate>,
}

impl ScoredRows {
    fn is_done(&self) -> bool {
        self.rest.is_empty() || self.partial.bytes() >= MAX_SCORED_PAGE_BYTES
    }

    /// Adds rows for about `steps` units of work. Returns whether it is done.
    fn work(&mut self, steps: u64) -> Result<bool> {
        let time_slice = StepBudget::new(steps);
        while !time_slice.is_exhausted()
            && !self.is_done()
            && let Some(candidate) = self.rest.pop_front()
        {
            let steps = StepBudget::for_row();
            self.plan.add_candidate(&mut self.partial, &candidate, &steps)?;
            time_slice.spend(steps.spent());
        }
        Ok(self.is_done())
    }
}
