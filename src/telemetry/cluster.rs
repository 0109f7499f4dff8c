//! Metrics of the whole cluster, as this node sees it.

use embergrid_types::NodeId;

use super::{
    archives::ArchiveState, backups::BackupState, metrics::Metrics, rollouts::RolloutState,
    verifications::VerificationState,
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
    /// Whether the control group, the Raft group that orders changes of metadata, has a leader with a quorum.
    pub has_leader: bool,
    /// The number of voters, and of those that are up.
    pub votes: (usize, usize),
    /// The copies that have acknowledged writes which their partitions lack.
    pub diverged: usize,
    /// The distance of this node's wall clock from cluster time; `None` while cluster time is unknown.
    pub clock_skew_ms: Option<u64>,
    /// The time by which the partitions' clocks, which never go back by themselves, are ahead of cluster time
    /// on this node.
    pub partitions_ahead_ms: u64,
    /// The rollouts of each binding.
    pub rollouts: Vec<RolloutState<'a>>,
    /// The backup schedules.
    pub backups: Vec<BackupState<'a>>,
    /// The archives of maps.
    pub archives: Vec<ArchiveState<'a>>,
    /// The maps that have had a verification.
    pub verifications: Vec<VerificationState>,
}

impl Metrics {
    /// Sets the gauges of the cluster's state; call it before [`render`](Self::render).
    pub fn observe_cluster(&self, state: &ClusterState<'_>) {
        for (health, count) in &state.partitions {
            self.partitions(health).set(*count as u64);
        }
        self.diverged_copies().set(state.diverged as u64);

        // A node that has left must lose its series, or it would keep its last value forever.
        self.families.node_up.clear();
        for (node, name, is_up) in &state.nodes {
            self.node_up(&node.to_string(), name).set(u64::from(*is_up));
        }
        self.bad_links().set(state.bad_links as u64);

        // Gauges hold whole seconds. The skew is rounded up, so that 2,001 ms count as more than 2 s.
        self.time_known().set(u64::from(state.clock_skew_ms.is_some()));
        self.clock_skew().set(state.clock_skew_ms.unwrap_or(0).div_ceil(1_000));
        self.partitions_ahead().set(state.partitions_ahead_ms / 1_000);

        let (voters, up) = state.votes;
        self.control_leader().set(u64::from(state.has_leader));
        self.control_voters("up").set(up as u64);
        self.control_voters("down").set((voters - up) as u64);

        self.observe_rollouts(&state.rollouts);
        self.observe_backups(&state.backups);
        self.observe_archives(&state.archives);
        self.observe_verifications(&state.verifications);
    }
}
