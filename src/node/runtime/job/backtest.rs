//! The stage of a backtest: one node adds up the pages of all partitions.
//!
//! Its sample of scores is too large for the catalog, so a pass that starts over tests all rows again.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::remote::ask;
use crate::runtime::{
    Grid,
    comparison::{Source, TestPage, compile_backtest},
};
use embergrid_api::{report::comparison::Comparison, resource::Json};
use embergrid_base::types::{Class, Error, JobId, PartitionId, Result, RowVersion};
use embergrid_control::try_blocking;
use embergrid_core::{
    catalog::{JobPart, MAX_BACKTEST_BYTES},
    comparison::{MAX_SAMPLE_ROWS, Point, Sample, Summary},
    job::Pass,
};

const NOT_KEPT: &str =
    "the error is not kept, and its row or the binding has changed: run the backtest again";

/// The result in the catalog. An error may quote its row, so only the row's place is kept, and a reader tests it again.
#[derive(Serialize, Deserialize)]
struct Stored {
    report: Result<Comparison>,
    failed_rows: BTreeMap<Source, (PartitionId, RowVersion)>,
}

/// The results so far.
struct Sum {
    summary: Summary,
    sample: Sample,
    failed_rows: BTreeMap<Source, (PartitionId, RowVersion)>,
    /// The report of the home partition, which comes last and ends the job.
    last: JobPart,
}

pub(super) async fn run(grid: &Grid, pass: &Pass, home: PartitionId) -> Result<JobPart> {
    let backtest = compile_backtest(&grid.catalog(), &pass.job);
    let sample = Sample::new(MAX_SAMPLE_ROWS.min(pass.budget / 4 / size_of::<Point>()));
    let sum = Mutex::new(Sum {
        summary: Summary::default(),
        sample,
        failed_rows: BTreeMap::new(),
        last: JobPart::new(home),
    });
    // Two batches for each core keep the score pools busy.
    let (partitions, width) =
        (stream::iter(Vec::from_iter(grid.partitions())), 2 * grid.parallelism() * (grid.others().len() + 1));
    let tested = partitions.map(Ok).try_for_each_concurrent(width, |at| test(grid, pass, at, &sum)).await;
    let Sum { summary, sample, failed_rows, last } = sum.into_inner();
    let report = move || storable(tested.and(backtest)?.report(&summary, sample)?);
    match try_blocking("failed to compute the report", report).await {
        Err(error) if !matches!(error.class, Class::Invalid | Class::NotFound | Class::Conflict) => {
            Err(error)
        }
        report => Ok(JobPart {
            failure: report.is_err().then(|| format!("see `embergrid job report {}`", pass.job.id)),
            result: Some(Json::of(&Stored { report, failed_rows }).to_string()),
            ..last
        }),
    }
}

async fn test(grid: &Grid, pass: &Pass, partition: PartitionId, sum: &Mutex<Sum>) -> Result<()> {
    let (job, home, mut part, mut after) =
        (pass.job.id, sum.lock().last.partition, JobPart::new(partition), None);
    while grid.is_here(home) {
        let page = pass
            .retry(|| ask(grid, partition, TestPage { job, partition, after: after.clone(), only: None }))
            .await?;
        let mut sum = sum.lock();
        sum.failed_rows.extend(page.errors.iter().map(|(source, (row, _))| (*source, (partition, *row))));
        if page.errors.contains_key(&Source::Selection) {
            return Err(Error::invalid("the condition or the label has failed on a row").hint(NOT_KEPT));
        }
        sum.summary.merge(&page.summary);
        sum.sample.extend(page.points);
        part.tally.done += page.rows;
        after = page.position;
        if after.is_none() {
            if partition == home {
                sum.last = part
            } else {
                pass.host.report(part)
            }
            return Ok(());
        }
    }
    Err(Error::unavailable("the backtest has moved to another node"))
}

fn storable(mut report: Comparison) -> Result<Comparison> {
    report
        .baseline
        .error
        .iter_mut()
        .chain(&mut report.candidate.error)
        .for_each(|error| *error = NOT_KEPT.into());
    if Json::of(&report).to_string().len() > MAX_BACKTEST_BYTES {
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
            let page = ask(self, partition, TestPage { job, partition, after: None, only: Some(row) }).await;
            let Some((_, error)) = page.ok().and_then(|mut page| page.errors.remove(&source)) else {
                continue;
            };
            match (source, &mut report) {
                (Source::Selection, _) => return Err(error),
                (Source::Baseline, Ok(report)) => report.baseline.error = Some(error.message.into()),
                (Source::Candidate, Ok(report)) => report.candidate.error = Some(error.message.into()),
                (_, Err(_)) => break,
            }
        }
        report
    }
}
