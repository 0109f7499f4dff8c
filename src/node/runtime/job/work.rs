//! The context of a pass over one partition.

use std::sync::Arc;

use crate::runtime::{Grid, connection::answered, shared::Shared};
use embergrid_base::types::{BindingId, Error, JobId, Key, MapId, PartitionId, Result, Timestamp};
use embergrid_core::{
    binding::Compiled,
    catalog::Job,
    filter::RowFilter,
    partition::{JobBatch, JobWork, MapView, Outcome, ScoredRow},
    store::Reader,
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
        let map = grid.view().maps.get(&map).ok_or_else(behind)?.clone();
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
}

impl Grid {
    /// Drops the histories of entities in a partition that this node leads, unless they have an event after
    /// `idle_since`. Returns whether any was dropped.
    pub async fn forget_entities(
        &self,
        map: MapId,
        partition: PartitionId,
        entities: Vec<Key>,
        idle_since: Option<Timestamp>,
    ) -> Result<bool> {
        let answer = Target::new(self, map, partition)?.submit(JobWork::Forget { entities, idle_since });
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
}

impl Work {
    pub(super) fn prepare(
        target: Target,
        job: &Job,
        binding: BindingId,
        condition: Option<&str>,
    ) -> Result<Self> {
        let behind = || Error::unavailable("this node does not know the binding yet");
        let binding =
            target.map.bindings.iter().find(|bound| bound.id == binding).ok_or_else(behind)?.clone();
        let filter = RowFilter::compile_at(&target.map.map, condition, job.started_at)?;
        Ok(Work { filter, target, job: job.id, binding })
    }

    /// Submits scored rows to the partition.
    pub(super) fn submit(&self, rows: Vec<ScoredRow>) -> oneshot::Receiver<Result<Outcome>> {
        self.target.submit(JobWork::Scores { job: self.job, binding: self.binding.id, rows })
    }

    /// A barrier: waits until all writes that the partition has prepared so far are committed. Later writes
    /// are scored with this binding or a newer one.
    pub(super) async fn settle(&self) -> Result<()> {
        answered(self.submit(Vec::new())).await.map(drop)
    }
}
