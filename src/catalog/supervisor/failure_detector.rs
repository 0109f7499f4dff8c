//! The failure detector: when each node sent its last heartbeat.

use std::collections::BTreeMap;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Incarnation, NodeId};

use super::{Beacon, DiskUse, Headroom, Settings};
use crate::{
    cluster::{adaptive_timeout::AdaptiveTimeout, member::Member},
    state::Catalog,
};

/// After this time without heartbeats from a node, this one says that it does not hear it, even if the
/// configured timeout is longer. That node's own timeout only begins then, so a node that does not receive
/// would otherwise need two to fail.
const MAX_HEARING_TIMEOUT_US: u64 = 500_000;

/// Records the heartbeats of members. Those of other nodes are ignored, so the memory is bounded.
#[derive(Debug)]
pub(super) struct FailureDetector {
    failure_timeout_us: u64,
    nodes: BTreeMap<NodeId, NodeRecord>,
    last_input_us: u64,
    /// Since when this node has run without a pause. During a pause it receives no heartbeats.
    awake_since_us: u64,
}

/// The heartbeats of one incarnation of a node.
#[derive(Clone, Copy, Debug)]
struct NodeRecord {
    incarnation: Incarnation,
    /// When it last gave a sign of life: a heartbeat, or its start in the catalog.
    at_us: u64,
    /// Since when it has neither exceeded its timeout nor been marked as down. A node that says goodbye is
    /// marked as down while its last heartbeats may still arrive.
    steady_since_us: u64,
    is_up: bool,
    /// The last valid heartbeat.
    beacon: Option<ReceivedHeartbeat>,
    /// When the last heartbeat came, even one whose sender does not hear this node.
    any_us: u64,
    /// Since when its heartbeats say that its disk is full, or that it is not.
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
        let has_paused = now_us.saturating_sub(self.last_input_us) > self.failure_timeout_us / 2;
        if has_paused && !Mutant::BlamesOthers.is_on() {
            self.awake_since_us = now_us;
        }
        self.last_input_us = now_us;
    }

    pub(super) fn last_input_us(&self) -> u64 {
        self.last_input_us
    }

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
        match is_first {
            true => record.timeout = AdaptiveTimeout::default(),
            false => record.timeout.record(gap_us, self.failure_timeout_us),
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
            if std::mem::replace(&mut record.is_up, is_up) && !is_up {
                record.steady_since_us = now_us;
            }
        }
    }

    /// When a node counts as failed if no further heartbeat comes. For a node without heartbeats the timeout
    /// begins when this node became the leader. A node that no commit waits for (`is_needed` is false) gets
    /// the longest timeout: it may have just started.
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

    /// The disk of a node that sends heartbeats, and for how long it has been full, or not full.
    pub(super) fn disk(&self, now_us: u64, member: &Member) -> Option<(DiskUse, u64)> {
        let record = self.nodes.get(&member.node.id).filter(|_| self.is_heard(now_us, member))?;
        Some((record.beacon?.beacon.memory.disk, record.at_us.saturating_sub(record.disk_since_us)))
    }

    /// Whether a node has sent heartbeats without interruption for the whole failure timeout, and still does.
    pub(super) fn is_steady(&self, now_us: u64, member: &Member) -> bool {
        self.nodes.get(&member.node.id).is_some_and(|record| {
            self.is_heard(now_us, member)
                && record.at_us.saturating_sub(record.steady_since_us) >= self.failure_timeout_us
        })
    }

    /// Whether this incarnation of a node sends heartbeats.
    pub(super) fn is_heard(&self, now_us: u64, member: &Member) -> bool {
        self.nodes.get(&member.node.id).is_some_and(|record| {
            record.incarnation == member.incarnation
                && record.beacon.is_some()
                && now_us < record.at_us.saturating_add(self.timeout_us(record))
        })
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
        self.nodes
            .get(&member.node.id)
            .and_then(|record| record.beacon)
            .filter(|received| received.beacon.incarnation == member.incarnation)
    }
}
