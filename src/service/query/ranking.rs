//! Limits the time for which a query runs models before its client gets the first row.
//!
//! A query that sorts or groups must score all its rows before it returns any. Any other query must first
//! score the rows that `OFFSET` skips. Once the models have run for [`TRIAL_US`], a second scan counts the
//! candidates, the rows that are to be scored. Their number and the time per row so far give the whole cost,
//! so a query that is too expensive fails early. A short query ends before that count, and pays nothing for
//! the limit.

use std::sync::Arc;

use embergrid_api::report::query::QueryKind;
use embergrid_core::{
    partition::MapView,
    query::{Join, Plan},
    store::Record,
};
use embergrid_definitions::expr::{Predicate, StepBudget};
use embergrid_types::{Error, Key, Result};

use super::{
    distributed::DistributedScan,
    scanner::{CompiledScan, LocalNode, PageSize, Scanner},
    select::{ModelWork, SelectScanner, SelectSpec},
};
use crate::{access::Caller, service::Service};

/// The most time of models for one query, on all nodes together.
const MAX_US: u64 = 30_000_000;
/// The time of models after which the cost of a row is known well enough.
const TRIAL_US: u64 = 500_000;

/// Tracks the time that one query has spent in models.
pub(super) struct RankingLimit {
    service: Service,
    caller: Caller,
    done: ModelWork,
    /// The most rows that are scored before the first is returned.
    max_rows: u64,
    /// The number of all rows to score, once they are counted.
    candidates: Option<u64>,
}

impl RankingLimit {
    /// The limit of a plan; none without predictors.
    pub(super) fn of(plan: &Plan, service: &Service, caller: &Caller) -> Option<Self> {
        plan.predictors().next()?;
        Some(RankingLimit {
            service: service.clone(),
            caller: caller.clone(),
            done: ModelWork::default(),
            max_rows: if plan.is_blocking() { u64::MAX } else { plan.select().offset },
            candidates: None,
        })
    }

    /// Adds the work for one page, and fails if the whole scan would exceed the limit.
    pub(super) async fn admit(&mut self, scan: &CompiledScan<SelectScanner>, work: ModelWork) -> Result<()> {
        self.done.rows += work.rows;
        self.done.elapsed_us += work.elapsed_us;
        if self.done.elapsed_us < TRIAL_US || self.done.rows >= self.max_rows {
            return Ok(());
        }

        let candidates = match self.candidates {
            Some(counted) => counted,
            None => self.count(scan).await?,
        };
        self.candidates = Some(candidates);
        check(self.done, candidates.min(self.max_rows))
    }

    async fn count(&self, scan: &CompiledScan<SelectScanner>) -> Result<u64> {
        let compiled =
            CompiledScan::<Candidates>::compile_offloaded(self.service.node(), scan.map, scan.spec.clone())
                .await?;
        DistributedScan::new(&self.service, &self.caller, compiled)?.sum(|| Ok(())).await
    }
}

/// Extrapolates the work so far to all `candidates`, and fails if that exceeds [`MAX_US`].
fn check(done: ModelWork, candidates: u64) -> Result<()> {
    let row_us = done.elapsed_us as f64 / done.rows.max(1) as f64;
    let total_us = row_us * candidates.max(done.rows) as f64;
    if total_us <= MAX_US as f64 {
        return Ok(());
    }

    Err(Error::invalid(format!(
        "predict would take about {:.0} s for {candidates} rows, but a query may use models for {} s before \
         its first row",
        total_us / 1e6,
        MAX_US / 1_000_000
    ))
    .hint(format!(
        "narrow WHERE to fewer than {:.0} rows, or let a binding store the score and sort by its column",
        MAX_US as f64 / row_us
    )))
}

/// Counts the rows that a `SELECT` scores.
pub(super) struct Candidates(SelectScanner);

impl Scanner for Candidates {
    const NAME: &'static str = "server.sql.candidates";
    const KIND: QueryKind = QueryKind::Count;
    type Spec = SelectSpec;
    type Page = u64;

    fn compile(node: LocalNode<'_>, map: &Arc<MapView>, spec: &SelectSpec) -> Result<Self> {
        SelectScanner::compile(node, map, spec).map(Candidates)
    }

    fn condition(&self) -> Option<&Predicate> {
        self.0.condition()
    }

    fn keys(spec: &SelectSpec) -> Option<&[Key]> {
        SelectScanner::keys(spec)
    }

    fn join(&self) -> Option<&Join> {
        self.0.join()
    }

    fn is_blocking(&self) -> bool {
        true
    }

    fn text(spec: &SelectSpec) -> &str {
        &spec.statement
    }

    fn compile_bytes(spec: &SelectSpec) -> usize {
        SelectScanner::compile_bytes(spec)
    }

    fn plan_bytes(&self, spec: &SelectSpec) -> usize {
        self.0.plan_bytes(spec)
    }

    fn bytes(_: &u64) -> usize {
        0
    }

    fn add(&self, rows: &mut u64, record: &Record, steps: &StepBudget) -> Result<PageSize> {
        if self.0.plan.matches(record, steps)? {
            *rows += 1;
        }
        Ok(PageSize::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cost_of_the_first_rows_decides_for_all() {
        let done = ModelWork { rows: 25, elapsed_us: TRIAL_US };
        assert_eq!(check(done, 1_500), Ok(()));
        let error = check(done, 10_000).unwrap_err().to_string();
        assert!(
            error.contains("about 200 s for 10000 rows") && error.contains("fewer than 1500 rows"),
            "{error}"
        );
        // Rows that were added after the count do not escape the limit.
        assert!(check(ModelWork { rows: 2_000, elapsed_us: MAX_US + 1_000 }, 10).is_err());
    }
}
