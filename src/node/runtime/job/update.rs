//! One pass of an update job over one partition (protocol rule 83).

use super::{pass::RETRY, work::Target};
use crate::runtime::{Grid, replies::answered, shared::Shared};
use embergrid_base::types::{Class, Error, JobId, Key, PartitionId, Result};
use embergrid_core::{
    catalog::{Command, JobPart, JobTally},
    expr::{StepBudget, TURN_STEPS},
    partition::{JobPosition, UpdateBatch, UpdatePlan},
    store::Record,
    worker::Input,
};

/// The most keys of a batch. The worker updates their rows without a pause, unless one has to wait.
const BATCH_ROWS: usize = 128;
/// The greatest [weight](UpdatePlan::weight) of their rows, beside the last one.
const BATCH_WEIGHT: usize = 64 << 10;
/// A job is paused when the same transient error has stopped it for so many seconds, so that its user learns of it.
const STALL_SECONDS: u64 = 60;

/// Updates the rows after the job's position. A failing condition ends the job; any other lasting error pauses it.
pub(super) async fn update(grid: &Grid, target: Target, job: JobId) -> Result<JobPart> {
    let result = visit_rows(grid, &target, job).await;
    if let Some(error) = result.as_ref().err().filter(|error| !error.is_transient()) {
        grid.propose(Command::PauseJobOnError { job, reason: error.to_string(), at: grid.time_of_day() })
            .await?;
    }
    result
}

async fn visit_rows(grid: &Grid, target: &Target, job: JobId) -> Result<JobPart> {
    let mut position = submit(target, job, Vec::new()).await?;
    let (source, start) = (target.clone(), position.clone());
    let (row_count, mut rows) = blocking(move || rows_after(&source, &start)).await?;
    // Taken after the scan, so that it reads the schema of every row.
    let plan = grid.newest_view().update_plan(job)?.clone();
    while !rows.is_empty() {
        let plan = plan.clone();
        let (keys, rest) = blocking(move || Ok((next_keys(&mut rows, &plan), rows))).await?;
        let keys = match keys {
            Err(error) if !error.is_transient() => {
                return Ok(target.report_failed_condition(position.tally(), error));
            }
            keys => keys?,
        };
        rows = rest;
        if !keys.is_empty() {
            position = submit(target, job, keys).await?;
        }
    }
    let tally =
        JobTally { passed: row_count.saturating_sub(position.done + position.refused), ..position.tally() };
    Ok(JobPart { partition: target.partition, tally, refusal: position.refusal, failure: None })
}

/// The number of all rows, and those after the position in descending order of their keys.
fn rows_after(target: &Target, position: &JobPosition) -> Result<(u64, Vec<Record>)> {
    let mut rows = target.rows()?;
    let row_count = rows.len() as u64;
    rows.retain(|row| position.is_before(row.key()));
    rows.sort_unstable_by(|a, b| b.key().cmp(a.key()));
    Ok((row_count, rows))
}

/// Takes the rows of one batch from the end. The partition evaluates the condition again, as a row may change meanwhile.
fn next_keys(rows: &mut Vec<Record>, plan: &UpdatePlan) -> Result<Vec<Key>> {
    let (mut keys, mut weight, turn) = (Vec::new(), 0, StepBudget::new(TURN_STEPS));
    while keys.len() < BATCH_ROWS
        && weight < BATCH_WEIGHT
        && !turn.is_exhausted()
        && let Some(row) = rows.pop()
    {
        let steps = StepBudget::for_row();
        if plan.filter.matches(&row, &steps)? {
            keys.push(Key::from_packed(row.key())?);
            weight += plan.weight(&row);
        }
        turn.spend(steps.spent());
    }
    Ok(keys)
}

/// Repeats a batch until it is complete, and returns the committed position after it. The keys are valid only in the tenure that they were read in.
async fn submit(target: &Target, job: JobId, keys: Vec<Key>) -> Result<JobPosition> {
    let Target { shared, partition, reader, .. } = target;
    let (mut backoff, mut stall) = (RETRY, None::<(Error, u64)>);
    loop {
        let now_us = shared.clock.mono_us();
        reader.check(now_us)?;
        let error = match submit_once(shared, *partition, job, keys.clone()).await {
            Err(error) if error.is_transient() => error,
            answer => return answer,
        };
        let since_us = stall.filter(|(before, _)| *before == error).map_or(now_us, |(_, since_us)| since_us);
        if now_us - since_us > STALL_SECONDS * 1_000_000 {
            return Err(Error {
                class: Class::Conflict,
                ..error.within(format_args!("no progress for {STALL_SECONDS} s"))
            });
        }
        stall = Some((error, since_us));
        tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
    }
}

async fn submit_once(
    shared: &Shared,
    partition: PartitionId,
    job: JobId,
    keys: Vec<Key>,
) -> Result<JobPosition> {
    let (origin, answer) = shared.connections.call();
    shared.post(partition, Input::Update(partition, UpdateBatch { origin, job, keys }));
    JobPosition::of(answered(answer).await?.record.as_ref())
}

impl Grid {
    /// The committed position of an unfinished update in a partition that this node leads.
    ///
    /// # Errors
    /// `unavailable` while a batch of the job is under way there.
    pub async fn job_position(&self, job: JobId, partition: PartitionId) -> Result<JobPosition> {
        submit_once(&self.inner.shared, partition, job, Vec::new()).await
    }
}

/// Runs `work` on a blocking thread. On the score pool, a long sort would make scores late.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::unavailable(format!("failed to read the rows: {error}")))?
}
