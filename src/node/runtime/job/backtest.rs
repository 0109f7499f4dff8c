//! Coordinates a backtest, a job that compares two revisions of a binding (a model that is tied to a map) on
//! stored rows.
//!
//! The primary of the job's *home* partition asks all partitions for their results page by page, and adds
//! them up. It stores the final report in the catalog. Errors are left out of it, because they may quote
//! rows, and are reproduced when the report is read.
//!
//! If the map has an archive, that node reads the whole history from there and tests the rows itself.

use std::{collections::BTreeMap, mem};

use embergrid_api::{report::comparison::Comparison, resource::Json};
use embergrid_base::topology::partition_of_packed;
use embergrid_catalog::{JobPart, MAX_BACKTEST_BYTES};
use embergrid_control::try_blocking;
use embergrid_core::{
    comparison::{MAX_SAMPLE_ROWS, Point},
    job::{HistorySink, HostFuture, Pass, read_history},
    store::Record,
};
use embergrid_types::{Class, Error, JobId, PartitionId, Result, RowVersion};
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    backtest_sums::{BacktestSums, Sum},
    remote::ask,
};
use crate::runtime::{
    Grid,
    comparison::{FailedStep, LocalTest, TestPage, compile_backtest},
};

const NOT_KEPT: &str = "the error is not kept, and its row has changed or left memory, the binding has \
    changed, or the map has had an erasure: run the backtest again";

/// The result in the catalog. An error may quote its row, so only the row's partition and version are kept.
/// The row is tested again whenever the report is read.
#[derive(Serialize, Deserialize)]
struct Stored {
    report: Result<Comparison>,
    failed_rows: BTreeMap<FailedStep, (PartitionId, RowVersion)>,
}

/// Tests all partitions. Returns the progress report of the home partition, which carries the result and ends
/// the job.
pub(super) async fn run(grid: &Grid, pass: &Pass, home: PartitionId, sums: &BacktestSums) -> Result<JobPart> {
    let backtest = compile_backtest(&grid.catalog(), &pass.job);
    // The sample of scores may take a quarter of the pass's memory budget.
    let capacity = MAX_SAMPLE_ROWS.min(pass.budget / 4 / size_of::<Point>());
    let sum = sums.open(pass.job.id, capacity);

    let mut archived_rows = 0;
    let tested = if pass.map()?.map.archive.is_some() {
        // A scan of an archive cannot go on where another has stopped.
        *sum.lock() = Sum::new(capacity);
        test_archive(grid, pass, home, &sum).await.map(|rows| archived_rows = rows)
    } else {
        // Two batches for each core keep the score pools busy.
        let partitions = stream::iter(Vec::from_iter(grid.partitions()));
        let width = 2 * grid.parallelism() * (grid.others().len() + 1);
        partitions.map(Ok).try_for_each_concurrent(width, |at| test(grid, pass, home, at, &sum)).await
    };

    let mut last = part(home, &sum.lock());
    last.tally.done += archived_rows;
    // The sum is copied, not taken, because the job may yet be paused.
    let Sum { summary, sample, failed_rows, .. } = sum.lock().clone();
    let report = move || storable(tested.and(backtest)?.report(&summary, sample)?);
    match try_blocking("failed to compute the report", report).await {
        // These three classes of errors end the job, and are stored as its result. Any other is left to the
        // caller.
        Err(error) if !matches!(error.class, Class::Invalid | Class::NotFound | Class::Conflict) => {
            Err(error)
        }
        mut report => {
            let changed_rows = match &mut report {
                Ok(report) => mem::take(&mut report.changed_rows),
                Err(_) => Default::default(),
            };
            Ok(JobPart {
                changed_rows,
                failure: report.is_err().then(|| format!("see `embergrid job report {}`", pass.job.id)),
                result: Some(Json::of(&Stored { report, failed_rows }).to_string()),
                ..last
            })
        }
    }
}

/// Adds the remaining pages of one partition to the sum, for as long as this node leads the home partition.
async fn test(
    grid: &Grid,
    pass: &Pass,
    home: PartitionId,
    partition: PartitionId,
    sum: &Mutex<Sum>,
) -> Result<()> {
    let job = pass.job.id;
    while grid.is_here(home) {
        let from = sum.lock().position(partition);
        check_selection(&sum.lock())?;
        if from.is_finished {
            if partition != home {
                pass.host.report(part(partition, &sum.lock()));
            }
            return Ok(());
        }

        let page = pass
            .retry(|| ask(grid, partition, TestPage { job, after: from.after.clone(), only: None }))
            .await?;
        sum.lock().add(partition, &from, page);
    }
    Err(moved())
}

/// Adds all events in the map's archive to the sum, and returns their number.
async fn test_archive(grid: &Grid, pass: &Pass, home: PartitionId, sum: &Mutex<Sum>) -> Result<u64> {
    let test = LocalTest::new(compile_backtest(&grid.catalog(), &pass.job)?);
    let mut sink = ArchiveTest { grid, pass, home, test, sum, rows: 0 };
    let recomputes = false;
    read_history(&pass.sources(), pass.job.map, recomputes, pass.budget / 2, &mut sink).await?;

    for partition in grid.partitions().filter(|partition| *partition != home) {
        pass.host.report(JobPart::new(partition));
    }
    Ok(sink.rows)
}

/// Tests the rows of an archive as they are read, for as long as this node leads the home partition.
struct ArchiveTest<'a> {
    grid: &'a Grid,
    pass: &'a Pass,
    home: PartitionId,
    test: LocalTest,
    sum: &'a Mutex<Sum>,
    /// The number of rows so far.
    rows: u64,
}

impl HistorySink for ArchiveTest<'_> {
    fn take(&mut self, rows: Vec<Record>) -> HostFuture<'_, ()> {
        Box::pin(async move {
            if !self.grid.is_here(self.home) {
                return Err(moved());
            }
            let page = self.test.page(self.grid, &rows).await?;
            self.rows += page.rows;

            let partition_of = |version| match rows.iter().find(|row| row.row_version() == version) {
                Some(row) => partition_of_packed(row.key(), self.pass.partition_count),
                None => self.home,
            };
            let mut sum = self.sum.lock();
            sum.merge(page, partition_of);
            check_selection(&sum)
        })
    }
}

/// Fails if the condition or the label has failed on a row, which ends the backtest.
fn check_selection(sum: &Sum) -> Result<()> {
    if sum.failed_rows.contains_key(&FailedStep::Selection) {
        return Err(Error::invalid("the condition or the label has failed on a row").hint(NOT_KEPT));
    }
    Ok(())
}

fn moved() -> Error {
    Error::unavailable("the backtest has moved to another node")
}

/// The progress report of a partition, with the number of its rows that were tested.
fn part(partition: PartitionId, sum: &Sum) -> JobPart {
    let mut part = JobPart::new(partition);
    part.tally.done = sum.position(partition).rows;
    part
}

/// Prepares a report for the catalog: replaces its errors, and drops changed rows until it fits.
fn storable(mut report: Comparison) -> Result<Comparison> {
    for error in report.baseline.error.iter_mut().chain(&mut report.candidate.error) {
        *error = NOT_KEPT.into();
    }

    let is_too_long = |report: &Comparison| Json::of(report).to_string().len() > MAX_BACKTEST_BYTES;
    while !report.changed_rows.is_empty() && is_too_long(&report) {
        report.changed_rows.truncate(report.changed_rows.len() / 2);
    }
    if is_too_long(&report) {
        return Err(Error::invalid(format!("the report has more than {MAX_BACKTEST_BYTES} bytes"))
            .hint("select rows of fewer rules and outcomes with `where`"));
    }
    Ok(report)
}

impl Grid {
    /// The report in the result of a backtest, or the error that has ended it.
    pub async fn backtest_report(&self, job: JobId, result: &str) -> Result<Comparison> {
        let Stored { mut report, failed_rows } = Json::parse_str(result)?;
        for (source, (partition, row)) in failed_rows {
            let page = ask(self, partition, TestPage { job, after: None, only: Some(row) }).await;
            let Some((_, error)) = page.ok().and_then(|mut page| page.errors.remove(&source)) else {
                continue;
            };
            match (source, &mut report) {
                (FailedStep::Selection, _) => return Err(error),
                (FailedStep::Baseline, Ok(report)) => report.baseline.error = Some(error.message.into()),
                (FailedStep::Candidate, Ok(report)) => report.candidate.error = Some(error.message.into()),
                (_, Err(_)) => break,
            }
        }
        report
    }
}
