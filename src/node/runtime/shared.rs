//! What all parts of a node see.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc, watch},
};

use super::storage::StorageHandle;
use super::{
    clock::Clock,
    combiner::Combiner,
    connection::Connections,
    driver::{Driver, Message},
    meters::{Meters, Took},
    pool::Pool,
    subscription::Subscribers,
    time::ClusterTime,
};
use crate::{
    net::Net,
    scoring::{Batch, Models},
    telemetry::Metrics,
};
use embergrid_base::types::{CatalogVersion, Error, NodeId, PartitionId, PlacementVersion, Result};
use embergrid_core::{
    binding::Scores,
    catalog::{Catalog, Observations, supervisor::MemoryUse},
    feed::TokenKey,
    store::Reader,
    worker::{Forward, Input, Primaries, Proposed},
};

/// What a worker tells of itself.
#[derive(Debug)]
pub(super) struct WorkerStatus {
    /// The catalog version that all its partitions have cut over to.
    pub(super) adopted: AtomicU64,
    /// When it has to be woken, on the node's clock.
    pub(super) deadline_us: AtomicU64,
    /// What its rows take.
    pub(super) row_bytes: AtomicU64,
    /// What its rows may take. This is told to the worker.
    pub(super) row_limit: AtomicU64,
}

impl Default for WorkerStatus {
    fn default() -> Self {
        WorkerStatus {
            adopted: AtomicU64::new(0),
            deadline_us: AtomicU64::new(u64::MAX),
            row_bytes: AtomicU64::new(0),
            row_limit: AtomicU64::new(u64::MAX),
        }
    }
}

/// What all parts of a node see.
pub(super) struct Shared {
    pub(super) me: NodeId,
    pub(super) cluster: u64,
    /// None for a node that is alone.
    pub(super) net: Option<Net>,
    pub(super) clock: Clock,
    pub(super) time: ClusterTime,
    pub(super) runtime: Handle,
    pub(super) connections: Connections,
    pub(super) subscribers: Subscribers,
    pub(super) models: Models,
    pub(super) metrics: Arc<Metrics>,
    pub(super) meters: Meters,
    pub(super) pool: Pool,
    /// None if rows are in memory only.
    pub(super) storage: Option<StorageHandle>,
    pub(super) inline_us: u64,
    pub(super) token_key: TokenKey,
    /// By worker.
    pub(super) status: Vec<WorkerStatus>,
    /// A worker has cut over.
    pub(super) adopted: Notify,
    /// Where each partition's primary is.
    pub(super) primaries: ArcSwap<Primaries>,
    /// The memory of each member, by its last heartbeat.
    pub(super) memory: ArcSwap<BTreeMap<NodeId, MemoryUse>>,
    /// What this node has observed of the others last.
    pub(super) observed: ArcSwap<Observations>,
    /// The placement that every worker was told of.
    pub(super) placed: watch::Sender<PlacementVersion>,
    /// By partition; none where this node is not the primary.
    pub(super) readers: Vec<ArcSwapOption<Reader>>,
    /// What the primaries of this node ask the control group for.
    pub(super) proposals: mpsc::UnboundedSender<Proposed>,
    /// Requests that wait while this node hands over a primary's role, for the new primary.
    pub(super) forwards: mpsc::UnboundedSender<Vec<Forward>>,
    /// Something has panicked that leaves the node in a state that nobody knows: it must end.
    pub(super) is_broken: watch::Sender<bool>,
    /// Set once, as soon as the workers stand: they hold this structure themselves.
    pub(super) workers: OnceLock<Vec<Combiner<Driver>>>,
}

impl Shared {
    /// Hands a message to the worker of a partition.
    pub(super) fn post(&self, partition: PartitionId, message: impl Into<Message>) {
        self.post_to(self.worker_of(partition), message);
    }

    /// Hands a message to a worker.
    pub(super) fn post_to(&self, number: usize, message: impl Into<Message>) {
        if let Some(worker) = self.worker(number) {
            worker.post(message.into());
        }
    }

    /// Leaves a message to a worker, which handles it together with all that arrives at the same time.
    pub(super) fn leave_to(&self, number: usize, message: Message) {
        if let Some(worker) = self.worker(number) {
            worker.leave(message);
        }
    }

    /// Has a worker handle what is left to it, from now on.
    pub(super) async fn attend(self: Arc<Self>, number: usize) {
        if let Some(worker) = self.worker(number) {
            worker.attend().await;
        }
    }

    /// Hands messages to a worker, leaving the vector empty.
    pub(super) fn post_all(&self, number: usize, messages: &mut Vec<Message>) {
        if let Some(worker) = self.worker(number) {
            worker.post_all(messages);
        }
    }

    /// Hands an input to every worker.
    pub(super) fn broadcast(&self, input: impl Fn() -> Input) {
        for number in 0..self.status.len() {
            self.post_to(number, input());
        }
    }

    /// Reads from the partition, if this node is its primary.
    pub(super) fn read<T, E: Into<Error>>(
        &self,
        partition: PartitionId,
        read: impl FnOnce(&Reader) -> std::result::Result<T, E>,
    ) -> Result<T> {
        let reader = self.readers.get(usize::from(partition.0)).map(ArcSwapOption::load);
        match reader.as_deref() {
            Some(Some(reader)) => read(reader).map_err(Into::into),
            _ => Err(Primaries::elsewhere(partition, self.primaries.load().node(partition))),
        }
    }

    /// The partitions that this node leads by the catalog and does not serve at the moment: it has no lease.
    pub(super) fn unserved(&self, catalog: &Catalog) -> Vec<PartitionId> {
        let now_us = self.clock.mono_us();
        let is_served = |partition| self.read(partition, |reader| reader.check(now_us)).is_ok();
        let held = (0..).map(PartitionId).zip(catalog.configurations());
        let led = held.filter(|(_, held)| held.primary_node() == Some(self.me));
        led.map(|(partition, _)| partition).filter(|partition| !is_served(*partition)).collect()
    }

    /// Lets the partition be read through this reader from now on.
    pub(super) fn publish_reader(&self, partition: PartitionId, reader: Option<Arc<Reader>>) {
        if let Some(place) = self.readers.get(usize::from(partition.0)) {
            place.store(reader);
        }
    }

    /// Has a change of a configuration proposed.
    pub(super) fn propose(&self, proposed: Proposed) {
        // Whoever proposes ends with the node.
        let _ = self.proposals.send(proposed);
    }

    /// Which worker has the partition.
    pub(super) fn worker_of(&self, partition: PartitionId) -> usize {
        usize::from(partition.0) % self.status.len()
    }

    pub(super) fn worker(&self, number: usize) -> Option<&Combiner<Driver>> {
        self.workers.get()?.get(number)
    }

    /// Runs a batch that was complete at `since_us`, and measures it.
    pub(super) fn run_batch<T>(&self, batch: Batch<T>, since_us: u64) -> Vec<(T, Result<Scores>)> {
        let (model, binding) = (batch.model().clone(), batch.binding().clone());
        let start_us = self.clock.mono_us();
        let scores = batch.run();
        let infer_us = self.clock.mono_us().saturating_sub(start_us);
        model.observe(scores.len(), infer_us);
        let took = Took { queued_us: start_us.saturating_sub(since_us), infer_us };
        self.meters.ran(&binding, &scores, took);
        scores
    }

    /// Runs what leaves the node in a state that nobody knows if it panics. None then, and the node ends.
    pub(super) fn guard<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let done = catch_unwind(AssertUnwindSafe(work)).ok();
        if done.is_none() {
            self.is_broken.send_replace(true);
        }
        done
    }

    /// Waits until every worker's partitions have cut over to the catalog version.
    pub(super) async fn adopted(&self, version: CatalogVersion) {
        loop {
            let notified = self.adopted.notified();
            let behind = |status: &WorkerStatus| status.adopted.load(Ordering::Acquire) < version.0;
            if !self.status.iter().any(behind) {
                return;
            }
            // A worker's last notice may have come before this task listened.
            let _ = tokio::time::timeout(Duration::from_millis(20), notified).await;
        }
    }
}
