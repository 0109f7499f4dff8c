//! The failure detector, which tells from heartbeats whether the members of the cluster are alive.
//!
//! The supervisor of every node feeds it each heartbeat ([`Beacon`]) that arrives. A member has failed once
//! it has been silent for longer than its timeout, which grows if the member has been slow recently. Two
//! cases need care:
//!
//! - A node that sends but does not receive counts as silent, because it could follow no configuration. Each
//!   heartbeat therefore says whether its sender hears the receiver, and is *valid* only if it does.
//! - If this node was itself suspended or starved of CPU time, the heartbeats that it has missed are not the
//!   fault of the others. All timeouts then start over.
//!
//! Times are microseconds on this node's monotonic clock. An *incarnation* is one start of a node.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use std::collections::BTreeMap;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Incarnation, NodeId};

use super::{Beacon, DiskUse, Headroom, Settings};
use crate::{
    cluster::{adaptive_timeout::AdaptiveTimeout, member::Member},
    state::Catalog,
};

/// The upper bound of the configured timeout when this node reports whether it hears another one.
///
/// A node that sends but does not receive fails in two steps: first it reports that it does not hear the
/// others, and only then does their timeout for it begin. Without this bound, that would take two full
/// timeouts.
const MAX_HEARING_TIMEOUT_US: u64 = 500_000;

/// Records the heartbeats of members. Those of other nodes are ignored, so the memory is bounded.
#[derive(Debug)]
pub(super) struct FailureDetector {
    failure_timeout_us: u64,
    nodes: BTreeMap<NodeId, NodeRecord>,
    /// The last time at which the supervisor handled an input.
    last_input_us: u64,
    /// The end of this node's last pause, during which it received no heartbeats.
    awake_since_us: u64,
}

/// The heartbeats of one incarnation of a node.
#[derive(Clone, Copy, Debug)]
struct NodeRecord {
    incarnation: Incarnation,
    /// The time of the last sign of life: a valid heartbeat, or the node's start in the catalog.
    at_us: u64,
    /// The time since which the node has neither exceeded its timeout nor been marked as down. A node that
    /// says goodbye is marked as down while its last heartbeats may still arrive.
    steady_since_us: u64,
    /// Whether the catalog lists the node as up.
    is_up: bool,
    /// The last valid heartbeat.
    beacon: Option<ReceivedHeartbeat>,
    /// The arrival of the last heartbeat, even one whose sender does not hear this node.
    any_us: u64,
    /// The time since which the heartbeats have agreed on whether the disk is full.
    disk_since_us: u64,
    timeout: AdaptiveTimeout,
}

/// A heartbeat, and when it was received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReceivedHeartbeat {
    pub(super) beacon: Beacon,
    pub(super) at_us: u64,
}

impl FailureDetector {
    pub(super) fn new(settings: &Settings) -> Self {
        FailureDetector {
            failure_timeout_us: settings.failure_timeout_us,
            nodes: BTreeMap::new(),
            last_input_us: 0,
            awake_since_us: 0,
        }
    }

    /// Records that this node is running. After a pause of its own it must not take missing heartbeats for
    /// failures of others.
    pub(super) fn watch(&mut self, now_us: u64) {
        // Ticks are regular inputs, so a gap of half the timeout between two inputs means that this node did
        // not run.
        let has_paused = now_us.saturating_sub(self.last_input_us) > self.failure_timeout_us / 2;
        if has_paused && !Mutant::BlamesOthers.is_on() {
            self.awake_since_us = now_us;
        }
        self.last_input_us = now_us;
    }

    pub(super) fn last_input_us(&self) -> u64 {
        self.last_input_us
    }

    /// Records a heartbeat, unless it comes from a non-member or from an earlier incarnation.
    pub(super) fn beacon(&mut self, now_us: u64, beacon: &Beacon) {
        let Some(record) = self.nodes.get_mut(&beacon.from) else { return };
        if beacon.incarnation < record.incarnation {
            return;
        }

        record.any_us = now_us;
        if !beacon.hears_you {
            return;
        }

        let is_first = beacon.incarnation != record.incarnation || record.beacon.is_none();
        let timeout_us = record.timeout.timeout_us(self.failure_timeout_us);
        if is_first || now_us.saturating_sub(record.at_us) >= timeout_us {
            record.steady_since_us = now_us;
        }

        // The time in which this node did not run does not count.
        let gap_us = now_us.saturating_sub(record.at_us.max(self.awake_since_us));
        if is_first {
            record.timeout = AdaptiveTimeout::default();
        } else {
            record.timeout.record(gap_us, self.failure_timeout_us);
        }

        let was_full = record.beacon.map(|last| last.beacon.memory.disk.is_full);
        if is_first || was_full != Some(beacon.memory.disk.is_full) {
            record.disk_since_us = now_us;
        }

        record.incarnation = beacon.incarnation;
        record.at_us = now_us;
        record.beacon = Some(ReceivedHeartbeat { beacon: *beacon, at_us: now_us });
    }

    /// Adopts the members of a catalog. The start of a node counts as a sign of life.
    pub(super) fn follow(&mut self, now_us: u64, catalog: &Catalog) {
        self.nodes.retain(|node, _| catalog.member(*node).is_some());

        for member in catalog.members() {
            let incarnation = member.incarnation;
            let is_up = member.is_up();
            let started = NodeRecord {
                incarnation,
                at_us: now_us,
                steady_since_us: now_us,
                is_up,
                beacon: None,
                any_us: now_us,
                disk_since_us: now_us,
                timeout: AdaptiveTimeout::default(),
            };

            let record = self.nodes.entry(member.node.id).or_insert(started);
            if record.incarnation < incarnation {
                *record = started;
            }

            if record.is_up && !is_up {
                record.steady_since_us = now_us;
            }
            record.is_up = is_up;
        }
    }

    /// The time at which a node counts as failed if no further heartbeat comes.
    ///
    /// For a node without heartbeats, the timeout begins no earlier than when this node became the leader. A
    /// node that no commit waits for (`is_needed` is false) gets the longest timeout, because it may have
    /// just started.
    pub(super) fn silent_at(&self, member: &Member, is_needed: bool, leading_since_us: u64) -> u64 {
        let record = self.nodes.get(&member.node.id);
        let since_us = match record {
            Some(NodeRecord { beacon: Some(_), at_us, .. }) => *at_us,
            Some(NodeRecord { at_us, .. }) => leading_since_us.max(*at_us),
            None => leading_since_us,
        };
        let timeout_us = match record {
            _ if !is_needed => AdaptiveTimeout::max_us(self.failure_timeout_us),
            Some(record) => self.timeout_us(record),
            None => self.failure_timeout_us,
        };
        since_us.max(self.awake_since_us).saturating_add(timeout_us)
    }

    fn timeout_us(&self, record: &NodeRecord) -> u64 {
        record.timeout.timeout_us(self.failure_timeout_us)
    }

    /// Whether heartbeats of a node arrive here, even if the node does not hear this one.
    pub(super) fn hears(&self, now_us: u64, node: NodeId) -> bool {
        let Some(record) = self.nodes.get(&node) else { return false };
        let timeout_us = record.timeout.timeout_us(self.failure_timeout_us.min(MAX_HEARING_TIMEOUT_US));
        now_us < record.any_us.saturating_add(timeout_us)
    }

    /// Whether a node has capacity for more replicas, according to its last heartbeat.
    pub(super) fn has_capacity(&self, node: NodeId) -> bool {
        let last = self.nodes.get(&node).and_then(|record| record.beacon);
        last.is_none_or(|received| {
            received.beacon.memory.headroom == Headroom::Replicas && !received.beacon.memory.disk.is_full
        })
    }

    /// The disk of a node, and the microseconds for which it has been full, or not full. `None` unless the
    /// node sends heartbeats.
    pub(super) fn disk(&self, now_us: u64, member: &Member) -> Option<(DiskUse, u64)> {
        if !self.is_heard(now_us, member) {
            return None;
        }

        let record = self.nodes.get(&member.node.id)?;
        let disk = record.beacon?.beacon.memory.disk;
        Some((disk, record.at_us.saturating_sub(record.disk_since_us)))
    }

    /// Whether a node has sent heartbeats without interruption for the whole failure timeout, and still does.
    pub(super) fn is_steady(&self, now_us: u64, member: &Member) -> bool {
        let Some(record) = self.nodes.get(&member.node.id) else { return false };
        let steady_for_us = record.at_us.saturating_sub(record.steady_since_us);
        self.is_heard(now_us, member) && steady_for_us >= self.failure_timeout_us
    }

    /// Whether this incarnation of a node sends heartbeats.
    pub(super) fn is_heard(&self, now_us: u64, member: &Member) -> bool {
        let Some(record) = self.nodes.get(&member.node.id) else { return false };
        record.incarnation == member.incarnation
            && record.beacon.is_some()
            && now_us < record.at_us.saturating_add(self.timeout_us(record))
    }

    /// The last heartbeat of a node that hears this one, unless it is older than the configured timeout.
    ///
    /// The timeout does not adapt here. Otherwise the nodes would notice a crash at very different times, and
    /// in between it would look like a bad link.
    pub(super) fn recent_beacon(&self, now_us: u64, node: NodeId) -> Option<&Beacon> {
        let received = self.nodes.get(&node)?.beacon.as_ref()?;
        let is_recent = now_us < received.at_us.saturating_add(self.failure_timeout_us);
        is_recent.then_some(&received.beacon)
    }

    /// The last heartbeat of this incarnation of a node.
    pub(super) fn last_beacon(&self, member: &Member) -> Option<ReceivedHeartbeat> {
        let received = self.nodes.get(&member.node.id)?.beacon?;
        (received.beacon.incarnation == member.incarnation).then_some(received)
    }
}
