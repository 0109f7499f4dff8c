//! The handle to this node's part in the control group.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use openraft::error::Fatal;
use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinSet};

use super::{
    administrator::FirstAdministrator,
    birth::Birth,
    blobs::Blobs,
    disk::blocking,
    disk_space::wait_while_alone,
    election,
    election_timer::ElectionTimer,
    fetch,
    folder::random,
    founding,
    group::{Admission, Group, failed},
    join,
    leadership::{self, Leadership},
    log::{self, Log},
    opened::{Opened, broken},
    peers::{self, Peers},
    proposal,
    raft::{self, Raft},
    starts::Starts,
    tending, voters,
};
use crate::net::Net;
use embergrid_base::types::{CallError, Digest, Error, Incarnation, NodeId, Result};
use embergrid_core::catalog::{Catalog, Command, Node, Response};
use embergrid_core::catalog::{Durability, Format, Inventory};

/// What the control group of a node needs.
#[derive(Clone, Debug)]
pub struct Options {
    /// Of a cluster that is founded; an existing one keeps its own, and so for the next two.
    pub partition_count: u16,
    /// Copies of a partition beside its primary.
    pub backup_count: u8,
    /// Replicas that must have an entry before it is committed.
    pub min_in_sync: u8,
    /// How many nodes found the cluster together; without it a node that has no seeds founds one alone, and one that
    /// has joins what it finds there.
    pub expect: Option<u32>,
    /// Whether the network looks for other nodes at seeds.
    pub has_seeds: bool,
    /// What the node is called; derived from its id if none is given.
    pub name: Option<String>,
    /// Its zone, if it has one.
    pub zone: Option<String>,
    /// Where clients reach the node.
    pub address: String,
    /// Where peers reach the node.
    pub peer_address: String,
    /// What its acknowledgements mean.
    pub durability: Durability,
    /// What it has found on its disk.
    pub found: Option<Inventory>,
    /// How long an election after a restart waits for silent voters, whose logs may be longer.
    pub wait_for_copies: Duration,
    /// A voter that is silent for so long is replaced by another node.
    pub dead_after: Duration,
    /// What the catalog cannot judge by itself.
    pub admission: Admission,
    /// Who manages the users of a cluster that is founded.
    pub administrator: FirstAdministrator,
}

/// The control group as this node sees it.
pub struct Control {
    pub(super) group: Arc<Group>,
    started: Started,
    tasks: Mutex<JoinSet<()>>,
}

/// How this start of the node was recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Started {
    /// The node.
    pub node: NodeId,
    /// Which start of it this is.
    pub incarnation: Incarnation,
    /// Every partition began a new generation: the rows of the last start were in memory.
    pub new_generation: bool,
}

impl Control {
    /// Opens what the node's last start left in its data folder; without one nothing is kept.
    pub async fn open(data_dir: Option<PathBuf>) -> Result<Opened> {
        Opened::open(data_dir).await
    }

    /// Takes up the control group of the data folder, joins the one that is found at the seeds, or founds one, alone or
    /// with others. Returns when this start is recorded; until then it waits, for ever if need be, and says for what.
    ///
    /// Without a network the node is alone.
    pub async fn start(opened: Opened, options: Options, net: Option<Net>) -> Result<Self> {
        let is_founded = opened.cluster != 0;
        let (group, mut tasks) = assemble(opened, &options, net).await?;
        tasks.spawn(tending::tend(Arc::downgrade(&group), options.dead_after));
        let entered = tokio::select! {
            entered = group.enter(&options, is_founded) => entered,
            error = group.excluded(None) => Err(error),
        };
        let started = match entered {
            Ok(started) => started,
            Err(error) => {
                stop(&group.raft).await;
                return Err(error);
            }
        };
        let control = Control { group, started, tasks: Mutex::new(tasks) };
        control.settle_in().await?;
        Ok(control)
    }

    /// What is left to do once the start is recorded.
    async fn settle_in(&self) -> Result<()> {
        let (catalog, starts, disk) = (self.catalog(), self.group.starts, &self.group.disk);
        blocking(disk, move |disk| starts.finish(disk))
            .await
            .map_err(|fault| broken(fault, disk.file().as_deref()))?;
        if let Some(net) = &self.group.net {
            net.introduce(self.started.incarnation, catalog.cluster);
        }
        self.dial();
        let space = Arc::clone(&self.group.disk.space);
        self.tasks.lock().spawn(wait_while_alone(space, self.started.node, self.watch()));
        self.group.blobs.keep(catalog.model_versions().map(|version| version.digest).collect()).await?;
        tending::warn_of_two(&catalog);
        if self.started.new_generation {
            tracing::warn!(
                "the only node has restarted: its rows were in memory, so every partition begins a new generation; \
                 maps, models and bindings are kept"
            );
        }
        Ok(())
    }

    /// How this start was recorded.
    pub fn started(&self) -> Started {
        self.started
    }

    /// The bytes of models.
    pub fn blobs(&self) -> &Blobs {
        &self.group.blobs
    }

    /// The bytes of a model that the catalog knows: from this node, or from any other, then kept here.
    pub async fn fetch(&self, digest: Digest) -> Result<Bytes> {
        self.group.fetch(digest).await
    }

    /// The bytes of a model that the catalog does not know yet, of which there are `bytes`.
    pub async fn fetch_sized(&self, digest: Digest, bytes: u64) -> Result<Bytes> {
        self.group.fetch_sized(digest, bytes).await
    }

    /// The catalog, and every change of its metadata and its placement.
    pub fn watch(&self) -> watch::Receiver<Arc<Catalog>> {
        self.group.catalog.clone()
    }

    /// The catalog as last published.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.group.catalog()
    }

    /// The nodes that vote, as this one knows; while voters are being changed, those that do before and after. Until the
    /// change is over, a leader needs a majority of both.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let both = self.group.voter_sets().into_iter().reduce(|before, after| &before & &after);
        both.unwrap_or_default()
    }

    /// The voters that the group cannot go on without while these nodes are silent. A node that has just ended may not be
    /// silent yet, but the catalog knows that it is down.
    pub fn needed_voters(&self, silent: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let catalog = self.catalog();
        let staying = catalog.members().filter(|member| member.is_up() && !member.draining);
        let staying = staying.map(|member| member.node.id).filter(|node| !silent.contains(node)).collect();
        let configs = self.group.voter_sets();
        let mut needed = voters::needed(&configs, &staying);
        // One that has handed over its vote leads until a voter takes its place.
        let has_vote = |node: &NodeId| configs.iter().any(|config| config.contains(node));
        needed.extend(self.group.leader().filter(|leader| !has_vote(leader)));
        needed
    }

    /// Has the group go on without this node's vote: it ends soon, whatever it still holds.
    pub fn resign(&self) {
        self.group.has_resigned.store(true, Ordering::Relaxed);
    }

    /// The leader; none while there is an election, or while no majority answers it.
    pub fn leader(&self) -> Option<NodeId> {
        self.group.leader().filter(|_| self.group.is_led())
    }

    /// Has the network dial all nodes of the cluster, as this one knows them.
    pub fn dial(&self) {
        self.group.dial(BTreeMap::new());
    }

    /// Who leads, and every change of it.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.group.leadership.clone()
    }

    /// Proposes a command, from any node; on return it is applied, durably and on this node, or refused.
    ///
    /// It is retried for some seconds, also across changes of the leader, and takes effect once. `unavailable` or
    /// `deadline` mean that no leader with a quorum was found in that time: the command may still be applied.
    pub async fn propose(&self, command: Command) -> Result<Response> {
        self.group.propose(command).await
    }

    /// Proposes a command once, to the present leader; the error says whether it is certain that it was not taken.
    pub async fn propose_once(&self, command: Command) -> std::result::Result<Response, CallError> {
        self.group.propose_once(command).await
    }

    /// Returns once a quorum has confirmed that this node leads.
    pub async fn confirm_quorum(&self) -> Result<()> {
        self.group.confirmed().await.map(drop)
    }

    /// Returns when this node can be part of the group no more, with the reason: its log is full or damaged, another
    /// process has taken its place, or there is a fault in the node. It must end; the others go on.
    pub async fn failed(&self) -> Error {
        tokio::select! {
            error = self.consensus_failed() => error,
            error = self.task_failed() => error,
            error = self.group.excluded(Some(self.started.incarnation)) => error,
        }
    }

    /// Returns when a task of the group has panicked.
    async fn task_failed(&self) -> Error {
        let panicked = poll_fn(|cx| {
            loop {
                match ready!(self.tasks.lock().poll_join_next(cx)) {
                    Some(Ok(())) => {}
                    Some(Err(panic)) => return Poll::Ready(panic),
                    None => return Poll::Pending,
                }
            }
        });
        Error::internal(format!("a part of the control group has failed: {}", panicked.await))
    }

    async fn consensus_failed(&self) -> Error {
        let mut metrics = self.group.raft.metrics();
        loop {
            match &metrics.borrow_and_update().running_state {
                Ok(()) | Err(Fatal::Stopped) => {}
                Err(fatal) => {
                    let fault = format!("the control group on this node: {fatal}");
                    return broken(fault, self.group.disk.file().as_deref());
                }
            }
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Leaves the group as a crash would, in good order: what was answered is on disk anyway.
    pub async fn shutdown(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        // Consensus ends only when its last write does.
        self.group.disk.space.set_waiting(false);
        stop(&self.group.raft).await;
    }
}

/// Starts consensus, and answers the peers; the node has no place in the group yet.
async fn assemble(opened: Opened, options: &Options, net: Option<Net>) -> Result<(Arc<Group>, JoinSet<()>)> {
    let Opened { node, cluster, disk, machine, blobs, named, .. } = opened;
    let starts = blocking(&disk, move |disk| log::step_down(disk, node).and_then(|()| Starts::begin(disk)));
    let starts = starts.await.map_err(|fault| broken(fault, disk.file().as_deref()))?;
    let catalog = machine.watch();
    let log = Log::new(Arc::clone(&disk));
    let peers = Peers::new(net.clone());
    let speaks = peers.speaks();
    let raft = Raft::new(node.0, raft::config(net.is_some())?, peers, log.clone(), machine);
    let raft = raft.await.map_err(failed)?;
    let (shown, leadership) = watch::channel(Leadership::default());
    let me = Node {
        id: node,
        name: options.name.clone().unwrap_or_else(|| format!("node-{:04x}", node.0 >> 48)),
        zone: options.zone.clone(),
        address: options.address.clone(),
        peer_address: options.peer_address.clone(),
        durability: options.durability,
        format: Format::LATEST,
        start_id: starts.id(),
    };
    let start = random();
    let group = Arc::new(Group {
        me,
        found: options.found.clone(),
        start,
        starts,
        raft,
        catalog,
        leadership,
        blobs,
        disk,
        log,
        election_timer: Mutex::new(ElectionTimer::new(node, cluster != 0, options.wait_for_copies, start)),
        net,
        admission: options.admission.clone(),
        cluster: Mutex::new(cluster),
        birth: Mutex::new(Birth::new(node, start)),
        named: Mutex::new(named),
        admitting: tokio::sync::Mutex::default(),
        membership: tokio::sync::Mutex::default(),
        has_resigned: AtomicBool::new(false),
        has_diverged: watch::Sender::new(false),
    });
    let mut tasks = JoinSet::new();
    tasks.spawn(leadership::follow(group.raft.metrics(), shown));
    if let Some(net) = &group.net {
        tasks.spawn(election::watch(Arc::downgrade(&group), speaks));
        election::answer(&group, net);
        peers::answer(&group, net);
        join::answer(&group, net);
        founding::answer(&group, net);
        proposal::answer(&group, net);
        fetch::answer(&group, net);
    }
    Ok((group, tasks))
}

async fn stop(raft: &Raft) {
    if let Err(error) = raft.shutdown().await {
        tracing::warn!("the control group did not end cleanly: {error}");
    }
}
