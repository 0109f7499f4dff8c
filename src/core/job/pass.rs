//! The job runner: one attempt at a stage of a job, and the helpers that all stages share (protocol rule 90).
//!
//! A *job* works through the stored rows of a map in *stages*, each of which ends in all partitions before
//! the next begins. A node makes a [`Pass`] for the job's current stage, and runs it on partitions that it is
//! the primary of. The stage accesses each of them through a [`Target`]. It reads the rows directly from the
//! store, and submits its changes to the primary in batches. To order itself with concurrent writes it uses
//! *barriers*: the primary answers one when a condition holds and all earlier log entries are committed.
//!
//! Errors are handled at three levels:
//! - After a transient error, such as a full node, [`Pass::retry`] repeats the one step.
//! - A `conflict` means that what the pass has read is outdated, for example because the primary has moved or
//!   the map has changed. The node drops the pass and starts another.
//! - Any other error pauses the job.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{future::ready, sync::Arc};

use embergrid_catalog::{Job, JobPart, JobStage};
use embergrid_definitions::rolling::Horizons;
use embergrid_types::{Class, Error, MapId, PartitionId, Result, Timestamp};

use super::{
    Host, Sources, compact::compact, erase, rebuild::rebuild, recall::recall, replay::replay, retry::Retries,
    score::score, seed, update::update, verify,
};
use crate::{
    partition::{Amendment, Barrier, BarrierPosition, JobWork, MapView, Rebase, View, WorkReply},
    store::{Reader, Record, TableReader},
};

/// The most rows in one batch while the node serves live requests.
const SHORT_BATCH_ROWS: usize = 32;

/// One attempt at the current stage of a job, under one version of the catalog.
pub struct Pass {
    /// The node on which the pass runs.
    pub host: Arc<dyn Host>,
    /// The job.
    pub job: Arc<Job>,
    /// The compiled catalog that the node's partitions use. It is not older than the job's stage.
    pub view: Arc<View>,
    /// The number of partitions in the cluster.
    pub partition_count: u16,
    /// The most rows in one batch, and so in one log entry.
    pub max_batch_rows: usize,
    /// The memory, in bytes, that a replay, which computes the features of stored rows, may use for events.
    /// It may use as much again for the values of its rows.
    pub budget: usize,
}

impl Pass {
    /// Runs the stage in partitions whose primary is on this node, and reports those that it finishes.
    ///
    /// `partitions` has exactly one, unless the stage [spans the node](JobStage::spans_node).
    pub async fn run(self, partitions: Vec<PartitionId>) -> Result<()> {
        // Some stages return the report for their one partition. The others report their partitions
        // themselves.
        let target = || self.target(partitions[0]);
        let part = match self.job.stage {
            JobStage::Score => score(&target()?).await?,
            JobStage::Backtest => self.host.backtest(&self, partitions[0]).await?,
            JobStage::Update => update(&target()?).await?,
            JobStage::RebuildContext | JobStage::RebuildRolling => return rebuild(&self, &partitions).await,
            JobStage::Seed => return seed::seed(&self, &partitions).await,
            JobStage::SeedContext => return seed::seed_context(&self, &partitions).await,
            JobStage::Compact => compact(&target()?).await?,
            JobStage::EraseRows => erase::rows(&target()?).await?,
            JobStage::EraseWindows => erase::windows(&target()?).await?,
            JobStage::EraseCopies => erase::copies(&target()?).await?,
            JobStage::EraseArchive => return Err(Error::internal("only the archiver runs this stage")),
            JobStage::Purge => return erase::purge(&self, &partitions).await,
            JobStage::Recall => return recall(&self, &partitions).await,
            JobStage::Replay => return replay(&self, &partitions).await,
            JobStage::VerifyRows => return verify::rows::verify(&self, &partitions).await,
            JobStage::VerifyStates => return verify::states::verify(&self, &partitions).await,
        };
        self.host.report(part);
        Ok(())
    }

    /// Whether a pass that has ended with this error is followed by another one: it has stalled, or what it
    /// has read is outdated. Any other error pauses the job.
    pub fn starts_over(error: &Error) -> bool {
        error.is_transient() || error.class == Class::Conflict
    }

    /// The most rows in the next batch. A live write may have to wait for one batch at its primary and for
    /// one at its backup, so batches are short while there are any.
    pub(super) fn batch_rows(&self) -> usize {
        if self.host.has_live_requests() {
            self.max_batch_rows.min(SHORT_BATCH_ROWS)
        } else {
            self.max_batch_rows
        }
    }

    /// The job's map.
    pub fn map(&self) -> Result<&Arc<MapView>> {
        self.view.maps.get(&self.job.map).ok_or_else(|| Error::conflict("the map was dropped"))
    }

    /// Opens the job's map in a partition whose primary is on this node.
    pub(crate) fn target(&self, partition: PartitionId) -> Result<Target<'_>> {
        Ok(Target { pass: self, partition, map: self.map()?, reader: self.host.reader(partition)? })
    }

    /// Waits until the writes that are in flight in the `open` partitions, those that have not finished the
    /// stage, have ended. The writes may have been admitted under an older definition of the map.
    ///
    /// Returns each partition with the position of a barrier behind those writes.
    pub(super) async fn await_writes(
        &self,
        open: &[PartitionId],
    ) -> Result<Vec<(Target<'_>, BarrierPosition)>> {
        // Take a position in every partition before waiting in any, so that the waits overlap.
        let mut targets = Vec::new();
        for partition in open {
            let target = self.target(*partition)?;
            let reached = target.barrier(Barrier::Definition).await?;
            targets.push((target, reached));
        }

        for (target, reached) in &mut targets {
            *reached = target.barrier(Barrier::Finished(*reached)).await?;
        }
        Ok(targets)
    }

    /// Its access to the rows of all maps.
    pub fn sources(&self) -> Sources {
        Sources { host: self.host.clone(), view: self.view.clone(), partition_count: self.partition_count }
    }

    /// Fetches the [horizons](Sources::horizons) of the job's map in one partition.
    pub(super) async fn horizons(&self, partition: PartitionId) -> Result<Horizons> {
        self.sources().horizons(self.job.map, partition).await
    }

    /// Returns cluster time, and waits if the node does not know it yet.
    pub(super) async fn time(&self) -> Result<Timestamp> {
        self.retry(|| ready(self.host.now().wall.known())).await
    }

    /// Repeats a step, with backoff, while its error is transient. If the same error lasts for a minute, the
    /// pass reports the stall and starts over.
    pub async fn retry<T, F: Future<Output = Result<T>>>(&self, step: impl FnMut() -> F) -> Result<T> {
        // The report of a stall would pause an update job.
        let mut retries = Retries::new(&*self.host);
        retries.reports_full_node = !self.job.is_update();
        retries.run(step).await
    }
}

/// The job's map in one partition whose primary is on this node.
///
/// It is valid for one *tenure*, an uninterrupted period in which that replica is the primary. Afterwards its
/// reader has no lease, and all reads and submissions fail.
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

    /// Submits work to the primary, and repeats it after transient errors. The first attempt is sent before
    /// the future is polled, so the caller can compute meanwhile.
    pub(super) fn submit(&self, work: JobWork) -> impl Future<Output = Result<WorkReply>> + Send {
        // The work rests on rows that were read in this tenure. Without its lease they may be outdated, so
        // the pass must start over.
        let send = move || match self.reader.check(self.now_us()) {
            Ok(()) => self.pass.host.submit(self.partition, self.map.clone(), work.clone()),
            Err(reason) => Box::pin(ready(Err(Error::conflict(reason.to_string())))),
        };

        let mut first_attempt = Some(send());
        self.pass.retry(move || first_attempt.take().unwrap_or_else(&send))
    }

    /// Waits for a barrier, and returns the position at which the primary has reached it.
    pub(super) async fn barrier(&self, barrier: Barrier) -> Result<BarrierPosition> {
        self.submit(JobWork::Barrier(barrier)).await?.into_position()
    }

    /// Submits *amendments*, changes to rows as the job has read them, until each is stored or obsolete. For
    /// a row that has changed meanwhile, `kind` adapts the amendment or drops it.
    pub(super) async fn amend(&self, kind: impl Rebase + 'static, batch: Vec<Amendment>) -> Result<()> {
        self.store(JobWork::Amend(Arc::new(kind), batch.into())).await
    }

    /// Submits work, and repeats it while the primary skips any of its rows because a write holds the lock of
    /// the key. Otherwise the pass would leave that row out.
    pub(super) async fn store(&self, work: JobWork) -> Result<()> {
        let attempt = || async {
            match self.submit(work.clone()).await? {
                WorkReply::Amended { locked: 1.., .. } => {
                    Err(Error::unavailable("a row is being written continuously"))
                }
                _ => Ok(()),
            }
        };
        self.pass.retry(attempt).await
    }
}

/// Returns the report that fails the job, because its condition could not be evaluated on a row. A transient
/// error is returned as it is.
///
/// The error quotes the row's key. So it goes into the report's `rejection`, which only users who may read
/// the map see, and the `failure` has a general text.
pub(super) fn condition_failed(mut part: JobPart, error: Error) -> Result<JobPart> {
    if error.is_transient() {
        return Err(error);
    }

    let failure = "its condition fails on a row; the rows that it has changed stay changed, and there may \
                   be more of them than are counted";
    part.tally.rejected += 1;
    Ok(JobPart { failure: Some(failure.to_owned()), rejection: Some(error.to_string()), ..part })
}
