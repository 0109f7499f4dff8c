//! [`Grid`], the handle through which servers use a node.
//!
//! This file has the type, and its methods for the state of the node and the cluster: the catalog (the
//! replicated metadata), the view (its compiled form), health, and the locations of primaries. Partitions
//! *cut over* to each new view, and the *control group* is the Raft group that orders changes of the catalog.
//! The other modules of the runtime add their own methods, such as reads, writes and deploys.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use embergrid_base::topology::partition_of;
use embergrid_catalog::{
    Catalog, ClusterHealth, Command, Observations, Response, supervisor::MemoryUse, voters::is_majority,
};
use embergrid_control::Control;
use embergrid_core::{
    partition::{Account, View},
    worker::{Primaries, RecentWrites},
};
use embergrid_net::Net;
use embergrid_telemetry::Metrics;
use embergrid_types::{
    CatalogVersion, Class, Error, ErrorDetail, Key, MapId, NodeId, PartitionId, PlacementVersion, Result,
    Timestamp,
};
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
};

use super::{
    cutover, deploy::Deploys, driver::Message, inference::InferenceQueue, open_backups::OpenBackups,
    options::Options, sessions::Sessions, shared::Shared,
};
use crate::budget::Budget;

/// The servers' handle to a node. Cheap to clone.
#[derive(Clone)]
pub struct Grid {
    pub(super) inner: Arc<Inner>,
}

/// A handle that does not keep the node alive, for objects that the node itself owns.
#[derive(Clone)]
pub struct WeakGrid(Weak<Inner>);

impl WeakGrid {
    /// Returns the grid. Fails with `unavailable` once the node has shut down.
    pub fn upgrade(&self) -> Result<Grid> {
        let inner = self.0.upgrade().ok_or_else(Error::shutting_down)?;
        Ok(Grid { inner })
    }
}

pub(super) struct Inner {
    pub(super) shared: Arc<Shared>,
    pub(super) control: Arc<Control>,
    pub(super) catalog: watch::Receiver<Arc<Catalog>>,
    /// The view that all partitions have cut over to.
    pub(super) view: watch::Receiver<Arc<View>>,
    pub(super) sessions: Sessions,
    pub(super) options: Options,
    pub(super) cores: usize,
    pub(super) deploys: Deploys,
    pub(super) open_backups: OpenBackups,
    pub(super) inference: InferenceQueue,
    /// Held while stored rows are sampled and scored for drift.
    pub(super) sampling: Arc<tokio::sync::Mutex<()>>,
    /// Has a receiver for each batch that another node has forwarded, until it is answered.
    pub(super) forwarded: watch::Sender<()>,
    pub(super) archive_stores: std::sync::OnceLock<Arc<dyn super::ArchiveStores>>,
}

impl Grid {
    /// A handle that does not keep the node alive.
    pub fn downgrade(&self) -> WeakGrid {
        WeakGrid(Arc::downgrade(&self.inner))
    }

    /// The cluster's metadata.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.inner.catalog.borrow().clone()
    }

    /// The catalog as the partitions use it: maps with their compiled bindings.
    pub fn view(&self) -> Arc<View> {
        self.inner.view.borrow().clone()
    }

    /// The newest view that a partition of this node may have; during a cutover it is ahead of
    /// [`view`](Self::view). It can decode the rows of every partition, but must not be used to validate
    /// requests.
    pub fn newest_view(&self) -> impl std::ops::Deref<Target = Arc<View>> + use<> {
        self.inner.shared.newest_view.load()
    }

    /// This node's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.inner.shared.metrics
    }

    /// This node's memory budget.
    pub fn budget(&self) -> &Budget {
        &self.inner.shared.budget
    }

    /// Microseconds on the node's monotonic clock, in which deadlines are given.
    pub fn mono_us(&self) -> u64 {
        self.inner.shared.clock.mono_us()
    }

    /// Sleeps until the node's clock reaches `due_us`.
    pub async fn sleep_until(&self, due_us: u64) {
        self.inner.shared.clock.sleep_until(due_us).await;
    }

    /// This node's id.
    pub fn me(&self) -> NodeId {
        self.inner.shared.me
    }

    /// The peer network; `None` for a standalone node.
    pub fn net(&self) -> Option<&Net> {
        self.inner.shared.net.as_ref()
    }

    /// Whether this node serves every partition that it leads in the latest catalog.
    pub(super) fn is_settled(&self) -> bool {
        let shared = &self.inner.shared;
        let catalog = self.catalog();
        shared.primaries.load().placement() > PlacementVersion(0)
            && self.adopted() >= catalog.version
            && shared.unserved(&catalog).is_empty()
    }

    /// The current health of the cluster, as a read or write through this node would find it. Status, health
    /// checks and metrics all report this.
    pub fn health(&self) -> ClusterHealth {
        let shared = &self.inner.shared;
        let catalog = self.catalog();

        let mut observed = Observations::clone(&shared.observed.load());
        let unserved = shared.outages(&catalog);
        observed.unserved.extend(unserved.into_iter().map(|partition| (self.me(), partition)));
        observed.needed_voters = self.inner.control.needed_voters(&observed.silent);
        observed.voters = self.voters();
        observed.lacks_voter = self.inner.control.lacks_voter(&observed.silent);
        if let Some(seen) = shared.net.as_ref().map(|net| net.seen().borrow().clone()) {
            let others = catalog.members().map(|member| member.node.id).filter(|node| *node != self.me());
            observed.unreached = others.filter(|node| !seen.contains_key(node)).collect();
        }

        ClusterHealth::new(&catalog, &observed)
    }

    /// Whether the startup check waits until partitions have all their copies.
    pub fn holds_rollout(&self) -> bool {
        self.inner.options.hold_rollout
    }

    /// The voters of the control group, as far as this node knows. Failover needs at least three.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.inner.control.voters()
    }

    /// Describes the cause and the remedy if the control group has no leader because this node reaches too
    /// few voters.
    pub fn lost_majority(&self) -> Option<String> {
        if self.leader().is_some() {
            return None;
        }

        let voters = self.voters();
        let catalog = self.catalog();
        let observed = self.inner.shared.observed.load();
        let up: BTreeSet<_> =
            voters.difference(&observed.silent).copied().filter(|node| catalog.is_up(*node)).collect();
        let reached = up.len();
        let all = voters.len();
        if is_majority(&[voters], &up) {
            return None;
        }
        Some(format!(
            "the majority is lost, because this node reaches only {reached} of {all} voters: start the others"
        ))
    }

    /// Adds the [lost majority](Self::lost_majority) to the hint of an error of availability, once.
    pub fn note_lost_majority(&self, error: Error) -> Error {
        if !matches!(error.class, Class::Unavailable | Class::NotPrimary) {
            return error;
        }
        let Some(cause) = self.lost_majority() else { return error };

        // The cause replaces a hint to retry. Other hints stay, such as that a write may have taken effect.
        match error.hint.clone().filter(|hint| !hint.starts_with("retry")) {
            Some(hint) if hint.contains(&cause) => error,
            Some(hint) => error.hint(format!("{cause}; {hint}")),
            None => error.hint(cause),
        }
    }

    /// The leader of the control group; `None` if this node knows of no leader with a quorum.
    pub fn leader(&self) -> Option<NodeId> {
        self.inner.control.leader()
    }

    /// A consistent snapshot of the locations of the primaries.
    pub fn primaries(&self) -> Arc<Primaries> {
        self.inner.shared.primaries.load_full()
    }

    /// The node of a partition's primary; none if the partition is lost.
    pub fn primary_of(&self, partition: PartitionId) -> Option<NodeId> {
        self.inner.shared.primaries.load().node(partition)
    }

    /// Whether this node has a partition's primary.
    pub fn is_here(&self, partition: PartitionId) -> bool {
        self.primary_of(partition) == Some(self.me())
    }

    /// Whether this node has the lease for the partitions that it leads, if it leads any. Without the lease,
    /// its catalog may be outdated, and another node may have taken over its work.
    pub fn holds_lease(&self) -> bool {
        let mut led = self.led().peekable();
        led.peek().is_none() || led.any(|partition| self.inner.shared.serves(partition))
    }

    /// The other members: all of them, or only those that are up.
    pub(super) fn peers(&self, all: bool) -> BTreeSet<NodeId> {
        if self.net().is_none() {
            return BTreeSet::new();
        }
        let catalog = self.inner.catalog.borrow();
        let members = catalog.members().filter(|member| all || member.is_up_for(self.me()));
        members.map(|member| member.node.id).filter(|node| *node != self.me()).collect()
    }

    /// The id of the cluster.
    pub fn cluster(&self) -> u64 {
        self.inner.shared.cluster
    }

    /// The number of partitions in the cluster.
    pub fn partition_count(&self) -> u16 {
        self.inner.shared.readers.len() as u16
    }

    /// The number of workers on this node.
    pub fn workers(&self) -> usize {
        self.inner.shared.status.len()
    }

    /// The runtimes of the worker threads, on which client connections are to be served.
    pub fn worker_threads(&self) -> &[Handle] {
        &self.inner.shared.worker_threads
    }

    /// The number of cores, which scans and backtests may use at the same time.
    pub fn parallelism(&self) -> usize {
        self.inner.cores
    }

    /// The number of threads that score on this node.
    pub fn score_threads(&self) -> usize {
        self.inner.shared.pool.threads()
    }

    /// The partition of a key.
    pub fn partition_of(&self, key: &Key) -> PartitionId {
        partition_of(key, self.partition_count())
    }

    /// The memory usage of each member, from its last heartbeat.
    pub fn memory(&self) -> Arc<BTreeMap<NodeId, MemoryUse>> {
        self.inner.shared.memory.load_full()
    }

    /// The partitions of which this node is the primary.
    pub(super) fn led(&self) -> impl Iterator<Item = PartitionId> + use<> {
        let primaries = self.primaries();
        let me = self.me();
        self.partitions().filter(move |partition| primaries.node(*partition) == Some(me))
    }

    /// The replication progress of the partitions that this node leads.
    pub async fn accounts(&self) -> Vec<Account> {
        self.ask_workers(Message::Accounts).await
    }

    /// The newest writes to a map from the time `since` on, in the partitions that this node leads. Their
    /// number is bounded.
    pub async fn recent_writes(&self, map: MapId, since: Timestamp) -> Vec<RecentWrites> {
        self.ask_workers(|answer| Message::RecentWrites(map, since, answer)).await
    }

    /// Sends a request to every worker, and concatenates the answers.
    pub(super) async fn ask_workers<T>(
        &self,
        request: impl Fn(oneshot::Sender<Vec<T>>) -> Message,
    ) -> Vec<T> {
        let ask = |worker| {
            let (sender, answer) = oneshot::channel();
            self.inner.shared.post_to(worker, request(sender));
            answer
        };
        let answers: Vec<_> = (0..self.workers()).map(ask).collect();

        let mut all = Vec::new();
        for answer in answers {
            all.extend(answer.await.unwrap_or_default());
        }
        all
    }

    /// The other members that are up.
    pub fn others(&self) -> BTreeSet<NodeId> {
        self.peers(false)
    }

    /// Every partition of the cluster.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.partition_count()).map(PartitionId)
    }

    /// Waits until this node's partitions have cut over to the catalog version.
    pub async fn adopt(&self, version: CatalogVersion) -> Result<()> {
        cutover::reached(self.inner.view.clone(), version).await
    }

    /// Changes the cluster's metadata. Returns once the partitions of this node, and of all reachable nodes,
    /// have cut over.
    ///
    /// # Errors
    /// Those of the command; a `conflict` with a [`held_change`](Error::held_change) if it waits for a second
    /// approver.
    pub async fn propose(&self, command: Command) -> Result<Response> {
        let response = self.inner.control.propose(command).await?;
        let version = self.catalog().version;
        self.adopt(version).await?;
        cutover::others_reached(self, version).await;

        // For its caller, a command that waits has failed: no client may take it for one that serves.
        match response {
            Response::Held { change } => Err(held(change)),
            response => Ok(response),
        }
    }

    /// Watches the catalog for changes of metadata and placement.
    pub fn follow(&self) -> watch::Receiver<Arc<Catalog>> {
        self.inner.catalog.clone()
    }

    /// The catalog version that all partitions of this node have cut over to.
    pub fn adopted(&self) -> CatalogVersion {
        self.inner.view.borrow().version
    }
}

/// The answer to a request that has become a pending change.
fn held(change: u32) -> Error {
    Error::conflict(format!(
        "this needs a second approver, and does not serve yet: it waits as change {change}"
    ))
    .hint(format!("another user approves it in the console, or with `embergrid change approve {change}`"))
    .detail(ErrorDetail::Held(change))
}
