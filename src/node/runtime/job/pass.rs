//! One pass of a job over one partition.

use std::{collections::VecDeque, mem, sync::Arc, time::Duration};

use tokio::sync::oneshot;

use super::{
    batch::{self, Batch},
    seed::seed,
    update::update,
    work::{Target, Work},
};
use crate::runtime::{Grid, replies::answered};
use embergrid_base::types::{Backoff, Error, PartitionId, Result};
use embergrid_core::{
    catalog::{Job, JobPart, JobTally, JobTask},
    store::{Cursor, Record},
};

/// The rows that are scored together and committed as one entry. Large enough for efficient scoring and
/// replication, and small enough not to delay concurrent writes.
const BATCH_ROWS: usize = 256;
/// The maximum size of a batch. A larger row forms a batch of its own.
const BATCH_BYTES: usize = 256 << 10;
/// The batches in flight per partition: one is scored while the previous one is replicated.
const MAX_IN_FLIGHT: usize = 2;
/// The delays before rows are retried that conflicted with a write.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));

/// Processes a partition until no row is left to do.
pub(super) async fn pass(grid: Grid, job: Arc<Job>, partition: PartitionId) -> Result<JobPart> {
    // An update may well free memory.
    if !job.is_update() {
        grid.check_capacity(partition)?;
    }
    // The catalog shows a job before the partitions have cut over to the definition that has started it.
    grid.adopt(grid.catalog().version).await?;
    let target = Target::new(&grid, job.map, partition)?;
    match &job.task {
        JobTask::Score { binding, includes_decided, condition, .. } => {
            score(Work::prepare(target, &job, *binding, *includes_decided, condition.as_deref())?).await
        }
        JobTask::Backfill { features, replay } => seed(target, features, *replay).await,
        JobTask::Update { .. } => update(&grid, target, job.id).await,
    }
}

async fn score(work: Work) -> Result<JobPart> {
    let Target { shared, partition, map, reader } = work.target.clone();
    work.settle().await?;
    let mut pass = Pass {
        work,
        under_way: VecDeque::new(),
        tally: JobTally::default(),
        refusal: None,
        failure: None,
        left: Vec::new(),
    };
    let mut place = Some(Cursor::default());
    while let Some(here) = place.filter(|_| pass.failure.is_none()) {
        let (rows, next) = reader.scan(map.map.id, here)?;
        reader.check(shared.clock.mono_us())?;
        pass.process(rows).await?;
        place = next;
    }
    pass.drain(0).await?;
    // Retry rows that conflicted with a write, until either that write or this job has scored them.
    let mut backoff = RETRY;
    while !pass.left.is_empty() && pass.failure.is_none() {
        tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
        let left = mem::take(&mut pass.left);
        pass.retry(left).await?;
        pass.drain(0).await?;
    }
    if let Some(error) = pass.failure {
        return Ok(pass.work.target.report_failed_condition(pass.tally, error));
    }
    let refusal = pass.refusal.map(|error| error.to_string());
    Ok(JobPart { partition, tally: pass.tally, refusal, failure: None })
}

struct Pass {
    work: Work,
    under_way: VecDeque<oneshot::Receiver<Result<Batch>>>,
    tally: JobTally,
    refusal: Option<Error>,
    /// The error of the condition, which ends the pass.
    failure: Option<Error>,
    /// Rows that had a write in progress, or have changed since they were scored.
    left: Vec<Record>,
}

impl Pass {
    async fn process(&mut self, rows: Vec<Record>) -> Result<()> {
        let mut rows = rows.into_iter().peekable();
        while rows.peek().is_some() && self.failure.is_none() {
            let (mut some, mut bytes) = (Vec::with_capacity(BATCH_ROWS), 0);
            while let Some(row) = rows.next_if(|row| {
                some.is_empty() || (some.len() < BATCH_ROWS && bytes + row.size() <= BATCH_BYTES)
            }) {
                bytes += row.size();
                some.push(row);
            }
            self.begin(some);
            self.drain(MAX_IN_FLIGHT - 1).await?;
        }
        Ok(())
    }

    /// Submits rows to the score pool, at low priority.
    fn begin(&mut self, rows: Vec<Record>) {
        let (sender, scored) = oneshot::channel();
        let work = self.work.clone();
        // The receiver is gone if the pass was cancelled.
        self.work.target.shared.pool.run_later(move || drop(sender.send(batch::score(&work, rows))));
        self.under_way.push_back(scored);
    }

    /// Waits until at most `max` batches are in flight.
    async fn drain(&mut self, max: usize) -> Result<()> {
        while self.under_way.len() > max
            && let Some(scored) = self.under_way.pop_front()
        {
            self.finish(scored.await.map_err(|_| Error::shutting_down())??).await?;
        }
        Ok(())
    }

    async fn finish(&mut self, batch: Batch) -> Result<()> {
        if !batch.rest.is_empty() {
            self.begin(batch.rest);
        }
        self.tally += batch.tally;
        self.failure = self.failure.take().or(batch.failure);
        self.refusal = self.refusal.take().or(batch.refusal);
        let Some(answer) = batch.answer else { return Ok(()) };
        if answered(answer).await?.applied {
            self.tally.done += batch.scored.len() as u64;
            return Ok(());
        }
        self.left.extend(batch.scored);
        Ok(())
    }

    /// Re-reads the rows of batches that were not fully applied, and retries those that still lack a score.
    async fn retry(&mut self, rows: Vec<Record>) -> Result<()> {
        let mut again = Vec::new();
        for before in rows {
            let (map, shared) = (self.work.binding.map, &self.work.target.shared);
            let now = self.work.target.reader.read(map, before.key(), || shared.clock.mono_us())?;
            match now {
                None => self.tally.passed += 1,
                Some(row) if self.is_scored(&before, &row) => self.tally.done += 1,
                Some(row) => again.push(row),
            }
        }
        self.process(again).await
    }

    /// Whether the row was scored, by this job or by a later write.
    fn is_scored(&self, before: &Record, row: &Record) -> bool {
        let binding = &self.work.binding;
        let is_newer = || {
            row.row_version() != before.row_version()
                && row
                    .lineage()
                    .any(|from| from.binding == binding.id && from.model_version == binding.model.version)
        };
        row.is_scored_by(self.work.job, binding.id) || is_newer()
    }
}
