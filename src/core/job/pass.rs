//! The runner: one attempt at a stage of a job, with the retries that all stages share.

use std::{future::ready, sync::Arc, time::Duration};

use embergrid_catalog::{Job, JobPart, JobStage};
use embergrid_definitions::rolling::Horizons;
use embergrid_types::{Backoff, Class, Error, ErrorDetail, MapId, PartitionId, Result, Timestamp};

use super::{
    Host, erase, rebuild::rebuild, replay::replay, score::score, seed::seed, update::update, verify,
};
use crate::{
    partition::{Amendment, Barrier, JobWork, MapView, Mark, Rebase, View, WorkReply},
    store::{Reader, Record, TableReader},
};

/// The delays between the attempts of one step.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// A pass is stalled when the same transient error has stopped it for so many seconds.
const STALL_SECONDS: u64 = 60;

/// One attempt at the current stage of a job, under one version of the catalog.
pub struct Pass {
    /// The node.
    pub host: Arc<dyn Host>,
    /// The job.
    pub job: Arc<Job>,
    /// The catalog that the node's partitions have cut over to, not older than the job's stage.
    pub view: Arc<View>,
    /// The number of partitions in the cluster.
    pub partition_count: u16,
    /// The most rows of one log entry.
    pub batch_rows: usize,
    /// The memory for the events of a replay, and again for the values of its rows, in bytes.
    pub budget: usize,
}

impl Pass {
    /// Runs the stage in partitions that this node leads: one, unless the stage
    /// [spans the node](JobStage::spans_node). Reports those that it finishes.
    pub async fn run(self, partitions: Vec<PartitionId>) -> Result<()> {
        let target = || self.target(partitions[0]);
        let part = match self.job.stage {
            JobStage::Score => score(&target()?).await?,
            JobStage::Backtest => self.host.backtest(&self, partitions[0]).await?,
            JobStage::Update => update(&target()?).await?,
            JobStage::RebuildContext | JobStage::RebuildRolling => return rebuild(&self, &partitions).await,
            JobStage::Seed => seed(&target()?).await?,
            JobStage::EraseRows => erase::rows(&target()?).await?,
            JobStage::EraseWindows => erase::windows(&target()?).await?,
            JobStage::EraseCopies => erase::copies(&target()?).await?,
            JobStage::Purge => return erase::purge(&self, &partitions).await,
            JobStage::Replay => return replay(&self, &partitions).await,
            JobStage::VerifyRows => return verify::rows::verify(&self, &partitions).await,
            JobStage::VerifyStates => return verify::states::verify(&self, &partitions).await,
        };
        self.host.report(part);
        Ok(())
    }

    /// Whether the error of a pass only calls for another: it has stalled, or what it has read is outdated.
    /// Any other pauses the job.
    pub fn starts_over(error: &Error) -> bool {
        error.is_transient() || error.class == Class::Conflict
    }

    pub(crate) fn map(&self) -> Result<&Arc<MapView>> {
        self.view.maps.get(&self.job.map).ok_or_else(|| Error::conflict("the map was dropped"))
    }

    pub(crate) fn target(&self, partition: PartitionId) -> Result<Target<'_>> {
        Ok(Target { pass: self, partition, map: self.map()?, reader: self.host.reader(partition)? })
    }

    /// Waits for the writes in flight, which may have been admitted under an older definition. All partitions
    /// wait at the same time.
    pub(super) async fn await_writes(&self, open: &[PartitionId]) -> Result<Vec<(Target<'_>, Mark)>> {
        let mut targets = Vec::new();
        for partition in open {
            let target = self.target(*partition)?;
            let mark = target.barrier(Barrier::Definition).await?;
            targets.push((target, mark));
        }
        for (target, mark) in &mut targets {
            *mark = target.barrier(Barrier::Finished(*mark)).await?;
        }
        Ok(targets)
    }

    /// The horizons of the map's windows by the rows of one partition. Ask after reading the rows: any that
    /// are gone have raised them by then.
    pub(super) async fn horizons(&self, partition: PartitionId) -> Result<Horizons> {
        match self.retry(|| self.host.barrier(partition, self.job.map, Barrier::Horizons)).await? {
            WorkReply::Horizons(horizons) => Ok(horizons),
            other => Err(other.unexpected()),
        }
    }

    /// Cluster time, once the node knows it.
    pub(super) async fn time(&self) -> Result<Timestamp> {
        self.retry(|| ready(self.host.now().wall.known())).await
    }

    /// Repeats a step while its error is transient. A stalled pass tells the user, and starts over: the rows
    /// that it holds may be what keeps its node full.
    pub async fn retry<T, F: Future<Output = Result<T>>>(&self, mut step: impl FnMut() -> F) -> Result<T> {
        let mut backoff = RETRY;
        let mut stall = None::<(Error, u64)>;
        loop {
            let error = match step().await {
                Err(error) if error.is_transient() => error,
                result => return result,
            };
            // A full node needs an operator, so the job shows it at once. That would pause an update.
            if stall.is_none()
                && matches!(error.detail.as_deref(), Some(ErrorDetail::FullNode(_)))
                && !self.job.is_update()
            {
                self.host.report_stall(&error).await?;
            }
            // The message about a full node has figures that change, but its detail does not.
            stall.take_if(|(first, _)| {
                *first != error && (error.detail.is_none() || first.detail != error.detail)
            });
            let now_us = self.host.now().mono_us;
            if now_us - stall.get_or_insert((error.clone(), now_us)).1 > STALL_SECONDS * 1_000_000 {
                let error = error.within(format_args!("no progress for {STALL_SECONDS} s"));
                self.host.report_stall(&error).await?;
                return Err(Error { class: Class::Conflict, ..error });
            }
            self.host.sleep(&mut backoff).await?;
        }
    }
}

/// The job's map in one partition, during one tenure of its primary.
pub(crate) struct Target<'a> {
    pub(super) pass: &'a Pass,
    pub(super) partition: PartitionId,
    pub(super) map: &'a Arc<MapView>,
    pub(super) reader: Reader,
}

impl Target<'_> {
    pub(super) fn now_us(&self) -> u64 {
        self.pass.host.now().mono_us
    }

    /// The committed rows of the map, read under the lease.
    pub(super) fn rows(&self) -> Result<Vec<Record>> {
        self.records(self.map.map.id)
    }

    /// The committed records of a table, read under the lease.
    pub(super) fn records(&self, table: MapId) -> Result<Vec<Record>> {
        Ok(self.reader.read_table(table, TableReader::rows, || self.now_us())?)
    }

    /// Submits work until the primary takes it. The first attempt is made at once, so the caller can compute
    /// meanwhile.
    pub(super) fn submit(&self, work: JobWork) -> impl Future<Output = Result<WorkReply>> + Send {
        // What was read is valid only in its tenure.
        let send = move || match self.reader.check(self.now_us()) {
            Ok(()) => self.pass.host.submit(self.partition, self.map.clone(), work.clone()),
            Err(reason) => Box::pin(ready(Err(Error::conflict(reason.to_string())))),
        };
        let mut first = Some(send());
        self.pass.retry(move || first.take().unwrap_or_else(&send))
    }

    /// Waits for a barrier.
    pub(super) async fn barrier(&self, barrier: Barrier) -> Result<Mark> {
        self.submit(JobWork::Barrier(barrier)).await?.into_mark()
    }

    /// Submits amendments until each is stored or obsolete.
    pub(super) async fn amend(&self, kind: impl Rebase + 'static, batch: Vec<Amendment>) -> Result<()> {
        self.store(JobWork::Amend(Arc::new(kind), batch.into())).await
    }

    /// Submits work until no row of it is locked.
    pub(super) async fn store(&self, work: JobWork) -> Result<()> {
        let attempt = || async {
            match self.submit(work.clone()).await? {
                WorkReply::Amended { locked: 1.., .. } => {
                    Err(Error::unavailable("a row is being written without a break"))
                }
                _ => Ok(()),
            }
        };
        self.pass.retry(attempt).await
    }
}

/// The report that ends the job, because its condition fails on a row. The error quotes the row's key, so it
/// is the refusal, which only readers of the map see.
pub(super) fn condition_failed(mut part: JobPart, error: Error) -> Result<JobPart> {
    if error.is_transient() {
        return Err(error);
    }
    let failure = "its condition fails on a row; the rows that it has changed stay so, and may be more than are counted";
    part.tally.refused += 1;
    Ok(JobPart { failure: Some(failure.to_owned()), refusal: Some(error.to_string()), ..part })
}
