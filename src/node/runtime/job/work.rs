//! The context of a pass over one partition.

use std::sync::Arc;

use super::pass::RETRY;
use crate::runtime::{Grid, replies::answered, shared::Shared};
use embergrid_base::types::{BindingId, Error, JobId, Key, MapId, PartitionId, Result, Timestamp};
use embergrid_core::{
    binding::Compiled,
    catalog::{Job, JobPart, JobTally},
    filter::RowFilter,
    partition::{AmendStep, JobBatch, JobWork, MapView, Outcome, RowCounts, ScoredRow},
    store::{Reader, Record, TableReader},
    worker::Input,
};
use tokio::sync::oneshot;

/// One map in one partition, under one version of the catalog.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) shared: Arc<Shared>,
    pub(super) partition: PartitionId,
    pub(super) map: Arc<MapView>,
    pub(super) reader: Reader,
}

impl Target {
    /// Looks up the map in the view that this node's partitions have cut over to.
    pub(super) fn new(grid: &Grid, map: MapId, partition: PartitionId) -> Result<Self> {
        let behind = || Error::unavailable("this node does not know the map yet");
        Target::of(grid, grid.view().maps.get(&map).ok_or_else(behind)?.clone(), partition)
    }

    pub(super) fn of(grid: &Grid, map: Arc<MapView>, partition: PartitionId) -> Result<Self> {
        let shared = grid.inner.shared.clone();
        let reader = shared.read(partition, |reader| Ok::<_, Error>(reader.clone()))?;
        Ok(Target { shared, partition, map, reader })
    }

    /// Submits work to the partition.
    pub(super) fn submit(&self, work: JobWork) -> oneshot::Receiver<Result<Outcome>> {
        let (origin, answer) = self.shared.connections.call();
        self.shared.post(
            self.partition,
            Input::Job(self.partition, JobBatch { origin, map: self.map.clone(), work }),
        );
        answer
    }

    /// Submits a step until it is applied.
    pub(super) async fn amend(&self, step: &AmendStep) -> Result<Outcome> {
        let mut backoff = RETRY;
        loop {
            let outcome = answered(self.submit(JobWork::Amend(step.clone()))).await?;
            if outcome.applied {
                return Ok(outcome);
            }
            tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
        }
    }

    /// The committed rows of the map, read under the lease.
    pub(super) fn rows(&self) -> Result<Vec<Record>> {
        self.records(self.map.map.id)
    }

    /// The committed records of a table, read under the lease.
    pub(super) fn records(&self, table: MapId) -> Result<Vec<Record>> {
        Ok(self.reader.read_table(table, TableReader::rows, || self.shared.clock.mono_us())?)
    }

    /// The report that ends the job, because its condition fails on a row. The error quotes the row's key, so it is the refusal,
    /// which only readers of the map see.
    pub(super) fn report_failed_condition(&self, tally: JobTally, error: Error) -> JobPart {
        let failure = "its condition fails on a row; the rows that it has changed stay so, and may be more than are counted";
        let tally = JobTally { refused: tally.refused + 1, ..tally };
        JobPart {
            failure: Some(failure.to_owned()),
            ..self.report(RowCounts { tally, refusal: Some(error) })
        }
    }

    /// The report of the finished partition.
    pub(super) fn report(&self, RowCounts { tally, refusal }: RowCounts) -> JobPart {
        let refusal = refusal.map(|error| error.to_string());
        JobPart { partition: self.partition, tally, refusal, failure: None }
    }
}

impl Shared {
    /// Runs `work` on the score pool, at low priority.
    pub(in crate::runtime) async fn in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let (sender, done) = oneshot::channel();
        self.pool.run_later(move || drop(sender.send(work())));
        done.await.map_err(|_| Error::shutting_down())
    }
}

impl Grid {
    /// Fails while a partition would reject the results of a job, which take memory too.
    pub(super) fn check_capacity(&self, partition: PartitionId) -> Result<()> {
        match self.has_capacity(partition) {
            true => Ok(()),
            false => {
                Err(Error::overloaded("a node with a replica of the partition has reached its memory limit"))
            }
        }
    }

    /// A barrier: waits until a partition that this node leads has committed all entries that it has appended so far.
    pub async fn await_commits(&self, map: MapId, partition: PartitionId) -> Result<()> {
        let answer = Target::new(self, map, partition)?.submit(JobWork::Barrier);
        answered(answer).await.map(drop)
    }

    /// Drops the window states of entities in a partition that this node leads, unless they have an event after
    /// `idle_since`. `ids` are the map or its sections that keep them. Returns whether any was dropped.
    pub async fn forget_entities(
        &self,
        map: MapId,
        partition: PartitionId,
        ids: Vec<MapId>,
        entities: Vec<Key>,
        idle_since: Option<Timestamp>,
    ) -> Result<bool> {
        let answer = Target::new(self, map, partition)?.submit(JobWork::Forget { ids, entities, idle_since });
        Ok(answered(answer).await?.applied)
    }
}

/// One scoring job in one partition.
#[derive(Clone)]
pub(super) struct Work {
    pub(super) target: Target,
    pub(super) job: JobId,
    pub(super) binding: Arc<Compiled>,
    pub(super) filter: RowFilter,
    includes_decided: bool,
}

impl Work {
    pub(super) fn prepare(
        target: Target,
        job: &Job,
        binding: BindingId,
        includes_decided: bool,
        condition: Option<&str>,
    ) -> Result<Self> {
        let behind = || Error::unavailable("this node does not know the binding yet");
        let binding =
            target.map.bindings.iter().find(|bound| bound.id == binding).ok_or_else(behind)?.clone();
        let filter = RowFilter::compile_at(&target.map.map, condition, job.started_at)?;
        Ok(Work { filter, target, job: job.id, binding, includes_decided })
    }

    /// Whether a row keeps its scores, because a decision rests on them.
    pub(super) fn keeps(&self, row: &Record) -> bool {
        !self.includes_decided && self.target.map.is_behind_decision(&self.binding, row)
    }

    /// Submits scored rows to the partition.
    pub(super) fn submit(&self, rows: Vec<ScoredRow>) -> oneshot::Receiver<Result<Outcome>> {
        let (job, binding, includes_decided) = (self.job, self.binding.id, self.includes_decided);
        self.target.submit(JobWork::Scores { job, binding, includes_decided, rows })
    }

    /// A barrier: waits until all writes that the partition has prepared so far are committed. Later writes
    /// are scored with this binding or a newer one.
    pub(super) async fn settle(&self) -> Result<()> {
        answered(self.submit(Vec::new())).await.map(drop)
    }
}
