//! The state that all parts of a node share: its workers, tasks and threads.
//!
//! A *worker* is the state machine that owns some of the partitions, and is reached only through its mailbox.
//! Reads bypass the workers, through the [`Reader`] that each primary publishes here. Workers *cut over* to
//! each new version of the catalog (the cluster's metadata), which they get in its compiled form, the *view*.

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
use embergrid_catalog::{Catalog, Observations, supervisor::MemoryUse};
use embergrid_core::{
    binding::Scores,
    feed::TokenKey,
    partition::View,
    store::Reader,
    worker::{Forward, Garbage, Input, Primaries, Proposed},
};
use embergrid_net::Net;
use embergrid_telemetry::Metrics;
use embergrid_types::{CatalogVersion, Error, NodeId, PartitionId, PlacementVersion, Result};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc, watch},
};

use super::{
    alarm::Alarm,
    background::Pacer,
    clock::Clock,
    comparison::Shadows,
    congestion::Congestion,
    drift::{Monitors, ShareMonitors},
    driver::{Driver, Message},
    meters::{Meters, Took},
    pool::Pool,
    processors::Processors,
    reasons::Reasons,
    replies::Connections,
    storage::StorageHandle,
    subscription::Subscribers,
    time::ClusterTime,
    unserved::UnservedSince,
    workers::Workers,
};
use crate::{
    budget::Budget,
    scoring::{Batch, Models},
};

/// The status that a worker publishes, and its memory limit.
#[derive(Debug)]
pub(super) struct WorkerStatus {
    /// The catalog version that all its partitions have cut over to.
    pub(super) adopted: AtomicU64,
    /// Its next deadline, on the node's clock.
    pub(super) deadline_us: AtomicU64,
    /// The expected cost of the scores that writes wait for and that it has not given to the pool yet.
    pub(super) queued_scores_us: AtomicU64,
    /// The memory used by its rows and idempotency keys.
    pub(super) row_bytes: AtomicU64,
    /// The limit for `row_bytes`. The memory monitor sets it, and the worker reads it.
    pub(super) row_limit: AtomicU64,
    /// The memory of the replaced rows that it keeps for open backups.
    pub(super) cut_bytes: AtomicU64,
}

impl Default for WorkerStatus {
    fn default() -> Self {
        WorkerStatus {
            adopted: AtomicU64::new(0),
            queued_scores_us: AtomicU64::new(0),
            deadline_us: AtomicU64::new(u64::MAX),
            row_bytes: AtomicU64::new(0),
            row_limit: AtomicU64::new(u64::MAX),
            cut_bytes: AtomicU64::new(0),
        }
    }
}

/// The state that all parts of a node share.
pub(super) struct Shared {
    pub(super) me: NodeId,
    pub(super) cluster: u64,
    /// `None` for a standalone node.
    pub(super) net: Option<Net>,
    pub(super) clock: Clock,
    pub(super) time: ClusterTime,
    /// The runtime of the node thread.
    pub(super) runtime: Handle,
    /// The runtimes of the worker threads.
    pub(super) worker_threads: Vec<Handle>,
    pub(super) budget: Budget,
    pub(super) connections: Connections,
    pub(super) congestion: Congestion,
    pub(super) pacer: Pacer,
    /// Tries new revisions of models on live writes, without serving their scores.
    pub(super) shadows: Shadows,
    pub(super) subscribers: Subscribers,
    pub(super) models: Models,
    /// Samples features and scores for drift reports.
    pub(super) drift: Monitors,
    /// Counts decisions and labels for drift reports.
    pub(super) shares: ShareMonitors,
    pub(super) metrics: Arc<Metrics>,
    /// Caches the counters of `metrics` that are used on every write.
    pub(super) meters: Meters,
    /// The score pool: the threads for expensive batches of scores, and for jobs.
    pub(super) pool: Pool,
    pub(super) processors: Processors,
    /// None if rows are in memory only.
    pub(super) storage: Option<StorageHandle>,
    /// Computes the explanations that are stored with scores.
    pub(super) reasons: Reasons,
    /// A batch of scores that is expected to take longer than this goes to `pool`.
    pub(super) inline_us: u64,
    /// Signs the tokens from which subscriptions resume.
    pub(super) token_key: TokenKey,
    /// By worker.
    pub(super) status: Vec<WorkerStatus>,
    /// Expires at the earliest deadline of the workers.
    pub(super) alarm: Alarm,
    /// Signals that a worker has cut over.
    pub(super) adopted: Notify,
    /// The node of each partition's primary.
    pub(super) primaries: ArcSwap<Primaries>,
    /// The memory of each member, by its last heartbeat.
    pub(super) memory: ArcSwap<BTreeMap<NodeId, MemoryUse>>,
    /// This node's latest observations of the other nodes.
    pub(super) observed: ArcSwap<Observations>,
    pub(super) unserved_since: Mutex<UnservedSince>,
    /// The last view that was posted to the workers.
    pub(super) newest_view: ArcSwap<View>,
    /// The placement version that was posted to every worker.
    pub(super) placed: watch::Sender<PlacementVersion>,
    /// By partition; none where this node is not the primary.
    pub(super) readers: Vec<ArcSwapOption<Reader>>,
    /// Configuration changes that this node's primaries request from the control group.
    pub(super) proposals: mpsc::UnboundedSender<Proposed>,
    /// The memory that workers have given up, on its way to the task that frees it.
    pub(super) garbage: mpsc::UnboundedSender<Garbage>,
    /// Requests that were queued during a handover, to be forwarded to the new primary.
    pub(super) forwards: mpsc::UnboundedSender<Vec<Forward>>,
    /// A panic has left the node in an unknown state, so it must exit.
    pub(super) is_broken: watch::Sender<bool>,
    /// Set once after construction, because the workers refer to this structure.
    pub(super) workers: OnceLock<Workers<Driver>>,
}

impl Shared {
    /// Hands a message to the worker of a partition.
    pub(super) fn post(&self, partition: PartitionId, message: impl Into<Message>) {
        self.post_to(self.worker_of(partition), message);
    }

    /// Hands a message of background work to the worker of a partition, which lets all others go first.
    pub(super) fn post_background(&self, partition: PartitionId, message: impl Into<Message>) {
        self.workers().post_background(self.worker_of(partition), message.into());
    }

    /// The memory of the replaced rows that all workers keep for open backups, in bytes.
    pub(super) fn cut_bytes(&self) -> u64 {
        self.status.iter().map(|status| status.cut_bytes.load(Ordering::Relaxed)).sum()
    }

    /// Hands a message to a worker.
    pub(super) fn post_to(&self, number: usize, message: impl Into<Message>) {
        self.workers().post(number, message.into());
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

    /// Whether this node is the primary of the partition, and has the lease for it.
    pub(super) fn serves(&self, partition: PartitionId) -> bool {
        self.read(partition, |reader| reader.check(self.clock.mono_us())).is_ok()
    }

    /// The partitions that this node leads in the catalog, but cannot serve now because it has no lease.
    pub(super) fn unserved(&self, catalog: &Catalog) -> Vec<PartitionId> {
        let held = (0..).map(PartitionId).zip(catalog.configurations());
        let led = held.filter(|(_, held)| held.primary_node() == Some(self.me));
        led.map(|(partition, _)| partition).filter(|partition| !self.serves(*partition)).collect()
    }

    /// The [unserved](Self::unserved) partitions, without those that a hand-over has only just paused.
    pub(super) fn outages(&self, catalog: &Catalog) -> Vec<PartitionId> {
        let is_handed_over = |partition| {
            catalog.configuration(partition).is_some_and(|held| held.successor.is_some() || held.handed_over)
        };
        self.unserved_since.lock().outages(self.unserved(catalog), is_handed_over, self.clock.mono_us())
    }

    /// Sets or clears the reader of a partition.
    pub(super) fn publish_reader(&self, partition: PartitionId, reader: Option<Arc<Reader>>) {
        if let Some(place) = self.readers.get(usize::from(partition.0)) {
            place.store(reader);
        }
    }

    /// Queues a configuration change for the control group.
    pub(super) fn propose(&self, proposed: Proposed) {
        // Fails only during shutdown.
        let _ = self.proposals.send(proposed);
    }

    /// Has memory freed in the background. While the node shuts down, it is freed at once.
    pub(super) fn free(&self, garbage: Garbage) {
        let _ = self.garbage.send(garbage);
    }

    /// The index of the worker that owns the partition.
    pub(super) fn worker_of(&self, partition: PartitionId) -> usize {
        usize::from(partition.0) % self.status.len()
    }

    pub(super) fn workers(&self) -> &Workers<Driver> {
        self.workers.get().expect("the workers are created before any task or thread that uses them")
    }

    /// Runs a batch that was complete at `since_us`, and measures it.
    pub(super) fn run_batch<T>(&self, batch: Batch<T>, since_us: u64) -> Vec<(T, Result<Scores>)> {
        if batch.rows() == 0 {
            return Vec::new();
        }

        let model = batch.model().clone();
        let binding = batch.binding().clone();
        let start_us = self.clock.mono_us();
        let scores = batch.run();
        let infer_us = self.clock.mono_us().saturating_sub(start_us);

        // A run that fails early says nothing about the cost.
        if scores.iter().any(|(_, scores)| scores.is_ok()) {
            model.observe(scores.len(), infer_us);
        }
        let took = Took { queued_us: start_us.saturating_sub(since_us), infer_us };
        self.meters.ran(&binding, &scores, took);
        scores
    }

    /// Runs `work`, whose panic would leave the node in an unknown state. On a panic, marks the node as
    /// broken and returns `None`.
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
            // A worker's last notification may have come before this task listened.
            let _ = tokio::time::timeout(Duration::from_millis(20), notified).await;
        }
    }
}
