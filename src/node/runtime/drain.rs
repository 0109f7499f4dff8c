//! Graceful shutdown (protocol rules 21 and 48): other nodes take over a node's replicas and its vote before
//! it exits.
//!
//! The node first announces its stop in the catalog: as a *drain*, which moves all its replicas away, or as a
//! *planned restart*, after which the cluster waits for it. It keeps serving until neither a partition nor
//! the control group (the Raft group that orders metadata) needs it. Finally it marks itself as down, so that
//! the others need not wait for the failure timeout.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{sync::atomic::Ordering, time::Duration};

use embergrid_catalog::{Catalog, ClusterHealth, Command, Configuration, Durability, NodeState, Restart};
use embergrid_types::{Error, Incarnation, NodeId, Result};
use futures_util::future::BoxFuture;
use tokio::time::{interval, sleep, timeout};

use super::grid::Grid;

/// The interval of progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval for all waits in this module.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A node stops waiting for a takeover after this long without hearing from any other node: they may all be
/// stopping.
const ALONE_US: u64 = 3_000_000;
/// The time for which a command is retried.
const RETRY_US: u64 = 10_000_000;
/// The timeout for giving up the vote, after the drain itself has timed out.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for announcing the shutdown to the control group.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);
/// The leader of the control group stays for this long after announcing its shutdown. A replica that is left
/// as the only holder of a partition gets its lease from that leader, and needs one that outlasts the
/// election.
const LAST_LEASES: Duration = Duration::from_millis(150);

/// The numbers of replicas on a node, by role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// Partitions of which it is the primary.
    pub primaries: usize,
    /// Partitions of which it is a backup.
    pub backups: usize,
}

impl ReplicaCounts {
    /// Counts a node's replicas in the catalog.
    pub fn of(node: NodeId, catalog: &Catalog) -> Self {
        let count = |holds: &dyn Fn(&Configuration) -> bool| {
            catalog.configurations().iter().filter(|held| holds(held)).count()
        };
        let is_led = |held: &Configuration| held.primary_node() == Some(node);
        let is_in_sync = |held: &Configuration| held.in_sync.iter().any(|replica| replica.node == node);
        ReplicaCounts { primaries: count(&is_led), backups: count(&|held| !is_led(held) && is_in_sync(held)) }
    }
}

impl Grid {
    /// Moves a node's replicas to other nodes, and keeps new ones off it until it restarts. The node keeps
    /// serving meanwhile.
    pub async fn drain(&self, node: NodeId) -> Result<()> {
        let incarnation = self.incarnation(node)?;
        self.commit_command(Command::DrainNode { node, incarnation }).await
    }

    /// Leaves the cluster: hands over the replicas and the vote that the others need, for at most `within`,
    /// then announces the shutdown. `progress` is called periodically with the replicas that remain.
    pub async fn leave(&self, within: Duration, mut progress: impl FnMut(ReplicaCounts) + Send) {
        self.leave_boxed(within, &mut progress).await;
    }

    /// The future is boxed in a non-generic function, so that it is compiled once, in this crate, and not in
    /// each crate that polls it.
    fn leave_boxed<'a>(
        &'a self,
        within: Duration,
        mut progress: &'a mut (dyn FnMut(ReplicaCounts) + Send),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if timeout(within, self.hand_over(&mut progress)).await.is_err() {
                tracing::warn!("failed to hand over all replicas within {} s", within.as_secs());
                self.resign().await;
            }

            self.finish_forwarded().await;
            if self.has_successors()
                && !matches!(timeout(ANNOUNCE_TIMEOUT, self.announce_shutdown()).await, Ok(Ok(())))
            {
                tracing::warn!("failed to announce shutdown: the other nodes will detect it by timeout");
            }
        })
    }

    /// Waits until this node is no longer needed, or until no node can take over and exiting would lose no
    /// rows.
    async fn hand_over(&self, progress: &mut impl FnMut(ReplicaCounts)) {
        loop {
            if self.has_successors() {
                tokio::select! {
                    given_away = self.give_away(progress) => match given_away {
                        Ok(()) => return,
                        Err(error) => tracing::warn!("failed to hand over this node's replicas: {error}"),
                    },
                    () = self.alone() => {}
                }
            }

            if !self.holds_last_copy() {
                return;
            }
            tracing::warn!(
                "some rows exist only in this node's memory: waiting for another node to take them over; a \
                 second signal stops this node at once"
            );
            sleep(PROGRESS_INTERVAL).await;
        }
    }

    /// Whether another node could take over.
    fn has_successors(&self) -> bool {
        self.catalog().staying().iter().any(|node| *node != self.me())
    }

    /// Whether exiting would lose rows, in a cluster whose other nodes may come back.
    fn holds_last_copy(&self) -> bool {
        let catalog = self.catalog();
        let health = self.health();
        let stays = |node| node != self.me() && health.node(node) == NodeState::Up;
        let is_last = |held: &Configuration| {
            let nodes = || held.in_sync.iter().map(|replica| replica.node);
            nodes().any(|node| node == self.me()) && !nodes().any(stays)
        };

        self.inner.options.durability() == Durability::Off
            && catalog.members().len() > 1
            && self.inner.shared.status.iter().any(|worker| worker.row_bytes.load(Ordering::Relaxed) > 0)
            && catalog.configurations().iter().any(is_last)
    }

    /// The command that announces this node's stop: a planned restart (protocol rule 48), or a drain.
    fn announcement(&self) -> Result<Command> {
        let node = self.me();
        let incarnation = self.incarnation(node)?;
        Ok(match u64::try_from(self.inner.options.restart_wait.as_millis()).unwrap_or(u64::MAX) {
            0 => Command::DrainNode { node, incarnation },
            wait_ms => Command::BeginRestart(Restart { node, incarnation, wait_ms }),
        })
    }

    /// Announces the stop, and waits until neither a partition nor the control group needs this node.
    async fn give_away(&self, progress: &mut impl FnMut(ReplicaCounts)) -> Result<()> {
        self.commit_command(self.announcement()?).await?;

        let mut polls = interval(POLL_INTERVAL);
        let mut reports = interval(PROGRESS_INTERVAL);
        while self.health().node(self.me()) != NodeState::Drained {
            tokio::select! {
                biased;
                _ = reports.tick() => progress(ReplicaCounts::of(self.me(), &self.catalog())),
                _ = polls.tick() => {}
            }
        }
        Ok(())
    }

    /// Waits until no other node can take over.
    async fn alone(&self) {
        let mut heard_us = self.mono_us();
        while self.has_successors() && self.mono_us() < heard_us + ALONE_US {
            if self.hears_others(&self.health()) {
                heard_us = self.mono_us();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether this node sees any other member as up.
    fn hears_others(&self, health: &ClusterHealth) -> bool {
        self.peers(true).into_iter().any(|node| health.node(node).is_up())
    }

    /// Gives up this node's vote although it still holds replicas.
    async fn resign(&self) {
        self.inner.control.resign();
        let resigned = async {
            while self.has_successors() && self.is_needed_voter() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(RESIGN_TIMEOUT, resigned).await.is_err() {
            tracing::warn!("failed to hand over this node's vote: the control group may lose its quorum");
        }
    }

    /// Whether the control group still needs this node's vote.
    pub(super) fn is_needed_voter(&self) -> bool {
        let observed = self.inner.shared.observed.load();
        self.inner.control.needed_voters(&observed.silent).contains(&self.me())
    }

    /// Marks this node as down at once, without waiting for the failure timeout.
    async fn announce_shutdown(&self) -> Result<()> {
        let node = self.me();
        let incarnation = self.incarnation(node)?;
        self.commit_command(Command::FailNode { node, incarnation }).await?;
        if self.leader() == Some(node) {
            sleep(LAST_LEASES).await;
        }
        Ok(())
    }

    /// Proposes an idempotent command, and retries it after transient errors such as the exit of the leader.
    async fn commit_command(&self, command: Command) -> Result<()> {
        let until_us = self.mono_us() + RETRY_US;
        loop {
            match self.inner.control.propose(command.clone()).await {
                Err(error) if error.is_transient() && self.mono_us() < until_us => sleep(POLL_INTERVAL).await,
                result => return result.map(drop),
            }
        }
    }

    /// A node's current incarnation in the catalog, which identifies its latest start.
    fn incarnation(&self, node: NodeId) -> Result<Incarnation> {
        self.catalog()
            .member(node)
            .map(|member| member.incarnation)
            .ok_or_else(|| Error::not_found(format!("the node {node} is not a member of this cluster")))
    }
}
