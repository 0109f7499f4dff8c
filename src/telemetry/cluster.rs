//! Metrics of the whole cluster, as this node sees it.

use std::fmt;

use embergrid_types::NodeId;

use super::{
    backups::{BackupState, Backups},
    family::Family,
    rollouts::{RolloutState, Rollouts},
    series::Gauge,
    verifications::{VerificationState, Verifications},
};

/// The state of the cluster as one node sees it at one moment.
#[derive(Clone, Debug)]
pub struct ClusterState<'a> {
    /// The number of partitions in each health state, by its name.
    pub partitions: Vec<(&'static str, usize)>,
    /// Each node with its name, and whether it is up. Nodes that have left, or that restart as planned, are
    /// left out.
    pub nodes: Vec<(NodeId, &'a str, bool)>,
    /// The number of network links between live nodes that are down or unstable.
    pub bad_links: usize,
    /// Whether the control group has a leader with a quorum.
    pub has_leader: bool,
    /// The number of voters, and of those that are up.
    pub votes: (usize, usize),
    /// The copies that have acknowledged writes which their partitions lack.
    pub diverged: usize,
    /// The distance of this node's wall clock from cluster time; `None` while cluster time is unknown.
    pub clock_skew_ms: Option<u64>,
    /// The lead of partition time over cluster time on this node.
    pub partitions_ahead_ms: u64,
    /// The rollouts of each binding.
    pub rollouts: Vec<RolloutState<'a>>,
    /// The backup schedules.
    pub backups: Vec<BackupState<'a>>,
    /// The maps that have had a verification.
    pub verifications: Vec<VerificationState>,
}

/// The metric families of the cluster's state.
#[derive(Debug)]
pub(super) struct Cluster {
    partitions: Family<Gauge>,
    nodes: Family<Gauge>,
    bad_links: Family<Gauge>,
    leader: Family<Gauge>,
    voters: Family<Gauge>,
    diverged: Family<Gauge>,
    time_known: Family<Gauge>,
    clock_skew: Family<Gauge>,
    partitions_ahead: Family<Gauge>,
    rollouts: Rollouts,
    backups: Backups,
    verifications: Verifications,
}

impl Cluster {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        Cluster {
            rollouts: Rollouts::new(),
            backups: Backups::new(),
            verifications: Verifications::default(),
            partitions: Family::new(
                "embergrid_partitions",
                "Partitions by health, as this node finds them now: `healthy`, `under_replicated`, `unavailable`, `lost`.",
                &["health"],
                Gauge::default,
            ),
            nodes: Family::new(
                "embergrid_node_up",
                "1 for each node that this one reaches, 0 for each that is down; none for those that have left or are restarting as planned.",
                &["node", "name"],
                Gauge::default,
            ),
            bad_links: Family::new(
                "embergrid_bad_links",
                "Network links between live nodes that are down or unstable. `embergrid cluster status` names them.",
                &[],
                Gauge::default,
            ),
            diverged: Family::new(
                "embergrid_diverged_copies",
                "Copies on disk with acknowledged writes that their partitions lack. They are kept until `embergrid cluster resolve`.",
                &[],
                Gauge::default,
            ),
            time_known: Family::new(
                "embergrid_time_known",
                "1 if this node knows cluster time, 0 while no other clock confirms its own.",
                &[],
                Gauge::default,
            ),
            clock_skew: Family::new(
                "embergrid_clock_skew_seconds",
                "How far the clock of this machine is ahead of cluster time or behind it. Beyond 2 seconds \
                 the clock is not used.",
                &[],
                Gauge::default,
            ),
            partitions_ahead: Family::new(
                "embergrid_partition_time_ahead_seconds",
                "How far partition time is ahead of cluster time in the partitions that this node leads. Up \
                 to 10 seconds are reported as 0.",
                &[],
                Gauge::default,
            ),
            voters: Family::new(
                "embergrid_control_voters",
                "Voters of the control group by state: `up`, `down`. Failover needs a majority.",
                &["state"],
                Gauge::default,
            ),
            leader: Family::new(
                "embergrid_control_leader",
                "1 while the control group has a leader with a quorum, as far as this node knows, else 0.",
                &[],
                Gauge::default,
            ),
        }
    }

    pub(super) fn observe(&self, state: &ClusterState<'_>) {
        for (health, count) in &state.partitions {
            self.partitions.with(&[health]).set(*count as u64);
        }
        self.nodes.clear();
        for (node, name, is_up) in &state.nodes {
            self.nodes.with(&[&node.to_string(), name]).set(u64::from(*is_up));
        }
        self.bad_links.with(&[]).set(state.bad_links as u64);
        self.diverged.with(&[]).set(state.diverged as u64);
        self.time_known.with(&[]).set(u64::from(state.clock_skew_ms.is_some()));
        self.clock_skew.with(&[]).set(state.clock_skew_ms.unwrap_or(0).div_ceil(1_000));
        self.partitions_ahead.with(&[]).set(state.partitions_ahead_ms / 1_000);
        self.leader.with(&[]).set(u64::from(state.has_leader));
        let (voters, up) = state.votes;
        self.voters.with(&["up"]).set(up as u64);
        self.voters.with(&["down"]).set((voters - up) as u64);
        self.rollouts.observe(&state.rollouts);
        self.backups.observe(&state.backups);
        self.verifications.observe(&state.verifications);
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.partitions.write(out)?;
        self.nodes.write(out)?;
        self.bad_links.write(out)?;
        self.diverged.write(out)?;
        self.time_known.write(out)?;
        self.clock_skew.write(out)?;
        self.partitions_ahead.write(out)?;
        self.leader.write(out)?;
        self.voters.write(out)?;
        self.backups.write(out)?;
        self.verifications.write(out)?;
        self.rollouts.write(out)
    }
}
