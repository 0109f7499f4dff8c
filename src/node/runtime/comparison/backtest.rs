//! Computes one page of a backtest, at the primary of its partition.
//!
//! A backtest runs two revisions of a binding (the definition that scores a map with a model), the baseline
//! and the candidate, on stored rows and compares their results. The node that coordinates it asks each
//! partition for one page after another. The rows of a page are scored in short batches on the score pool, at
//! the low priority of jobs.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use embergrid_api::resource::Json;
use embergrid_catalog::{Catalog, Job, JobTask};
use embergrid_core::{
    comparison::{Backtest, Point, Summary},
    query::ScanCursor,
    store::{Record, TableReader},
};
use embergrid_types::{Error, JobId, Key, PartitionId, Result, RowVersion};
use serde::{Deserialize, Serialize};

use super::batch::{BatchSize, compare, measured};
use crate::{
    runtime::{Grid, job::JobCall},
    scoring::Models,
};

/// The CPU time that a batch should take, because the pool cannot preempt it.
const BATCH_TIME: Duration = Duration::from_millis(1);
/// A page takes no further batch after this many microseconds, which bounds the duration of its call.
const PAGE_US: u64 = 1_000_000;
/// A page takes no further batch after this many rows, which bounds its size.
const PAGE_ROWS: u64 = 1 << 15;

/// Asks for the next page of a partition.
#[derive(Serialize, Deserialize)]
pub(crate) struct TestPage {
    pub(crate) job: JobId,
    /// The last key of the previous page; `None` for the first page (protocol rule 84).
    pub(crate) after: Option<Key>,
    /// Tests only the row of this version.
    pub(crate) only: Option<RowVersion>,
}

/// The step of the backtest in which a row has failed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum FailedStep {
    /// The condition or the label, whose error ends the backtest.
    Selection,
    Baseline,
    Candidate,
}

/// The results of consecutive rows of one partition.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) rows: u64,
    pub(crate) summary: Summary,
    /// The scores of the rows with a label.
    pub(crate) points: Vec<Point>,
    /// One error of each step, with its row.
    pub(crate) errors: BTreeMap<FailedStep, (RowVersion, Error)>,
    /// The page's last key; none if the partition has no more rows.
    pub(crate) position: Option<Key>,
}

/// Compiles the backtest of a job. Fails if its request no longer means the same revisions and models.
pub(crate) fn compile_backtest(catalog: &Catalog, job: &Job) -> Result<Backtest> {
    let JobTask::Backtest { request, identity, .. } = &job.task else {
        return Err(Error::internal("the job is no backtest"));
    };
    let backtest = Backtest::compile(catalog, &Json::parse_str(request)?, job.started_at)?;

    let changed = Error::conflict("the binding or its candidate has changed during the backtest");
    if backtest.identity() == *identity { Ok(backtest) } else { Err(changed.hint("run it again")) }
}

impl JobCall for TestPage {
    const NAME: &'static str = "job.test_page";
    type Answer = Page;

    async fn run(self, grid: &Grid, at: PartitionId) -> Result<Page> {
        let shared = &grid.inner.shared;
        let node = grid.clone();
        let (backtest, mut cursor) = shared.in_background(move || self.open(&node, at)).await??;

        let mut page = Page::default();
        let mut size = BatchSize::default();
        let until_us = grid.mono_us() + PAGE_US;
        loop {
            let rows: Vec<_> = cursor.by_ref().take(size.rows()).collect();
            let last = if cursor.remaining() > 0 { rows.last() } else { None };
            page.position = last.map(|row| Key::from_packed(row.key())).transpose()?;

            (page, size) = page.with_batch(grid, &backtest, rows).await?;

            if page.position.is_none() || page.rows >= PAGE_ROWS || grid.mono_us() >= until_us {
                return Ok(page);
            }
        }
    }
}

impl TestPage {
    /// Compiles the backtest, and opens a cursor over the partition's rows that follow the previous page.
    fn open(&self, grid: &Grid, at: PartitionId) -> Result<(Arc<Backtest>, ScanCursor)> {
        let catalog = grid.catalog();
        let job =
            catalog.job(self.job).map_err(|_| Error::unavailable("a node does not know the job yet"))?;

        let mut rows = grid.read_table(job.map, at, TableReader::rows)?;
        rows.retain(|row| self.only.is_none_or(|version| row.row_version() == version));
        Ok((Arc::new(compile_backtest(&catalog, job)?), ScanCursor::new(rows, self.after.as_ref())))
    }
}

/// Tests rows that this node has read itself, from an archive.
pub(crate) struct LocalTest {
    backtest: Arc<Backtest>,
    size: BatchSize,
}

impl LocalTest {
    pub(crate) fn new(backtest: Backtest) -> Self {
        LocalTest { backtest: Arc::new(backtest), size: BatchSize::default() }
    }

    /// Returns the results of some rows.
    pub(crate) async fn page(&mut self, grid: &Grid, mut rows: &[Record]) -> Result<Page> {
        let mut page = Page::default();
        while !rows.is_empty() {
            let (batch, rest) = rows.split_at(self.size.rows().min(rows.len()));
            (page, self.size) = page.with_batch(grid, &self.backtest, batch.to_vec()).await?;
            rows = rest;
        }
        Ok(page)
    }
}

impl Page {
    /// Adds the results of one batch, which it computes on the score pool. Also returns the size for the next
    /// batch.
    async fn with_batch(
        mut self,
        grid: &Grid,
        backtest: &Arc<Backtest>,
        rows: Vec<Record>,
    ) -> Result<(Page, BatchSize)> {
        let node = grid.inner.shared.clone();
        let backtest = backtest.clone();
        let count = rows.len();
        let work = move || {
            let (added, cost) = measured(|| self.add(&node.models, &backtest, rows));
            added.map(|()| (self, BatchSize::after(count, cost, BATCH_TIME)))
        };
        grid.inner.shared.in_background(work).await?
    }

    /// Runs both sides on those of `rows` that the backtest selects, and adds the results to the page.
    fn add(&mut self, models: &Models, backtest: &Backtest, rows: Vec<Record>) -> Result<()> {
        let pairing = &backtest.pairing;
        let mut cases = Vec::new();
        // Check the models first: one that this node lacks must not count as one that fails on the rows.
        for binding in pairing.baseline.iter().chain([&pairing.candidate]).flat_map(|side| &side.binding) {
            models.require(&binding.model.load_key)?;
        }

        self.rows += rows.len() as u64;
        for row in rows {
            match (row.row_version(), backtest.select(row, &mut self.summary)) {
                (_, Ok(case)) => cases.extend(case),
                (_, Err(error)) if error.is_transient() => return Err(error),
                (version, Err(error)) => drop(self.errors.insert(FailedStep::Selection, (version, error))),
            }
        }

        compare(models, pairing, &cases, &mut self.summary, |case, results| {
            let (source, error) = match results {
                [Err(error), _] => (FailedStep::Baseline, error),
                [_, Err(error)] => (FailedStep::Candidate, error),
                _ => return self.points.extend(backtest.point(case, results)),
            };
            self.errors.entry(source).or_insert_with(|| (case.record.row_version(), error.clone()));
        });
        Ok(())
    }
}
