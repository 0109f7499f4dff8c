//! Detects bad network links: pairs of live nodes that do not reach each other (protocol rule 105).
//!
//! A node *reaches* another if heartbeats pass in both directions, so the loss of one direction takes the
//! whole link down. Each heartbeat reports whom its sender reaches. A link is *down* if one end does not
//! reach the other, while a third node does. A node that nobody reaches has failed, which is a matter for the
//! failure detector.
//!
//! The nodes notice a crash or a start at slightly different times, so links are often down for a moment. A
//! link is therefore *bad* only after it has been down for some time in all, and it stays bad until it has
//! been up for a longer time without interruption. This hysteresis also makes a flapping link bad, and keeps
//! it so. Every return of a node moves data, so that longer time doubles whenever the link turns bad again,
//! as in BGP's route flap damping (RFC 2439).
//!
//! Every node runs a monitor, so that a new control leader knows the history of each link.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_types::NodeId;

use super::{Reach, Settings, failure_detector::FailureDetector};
use crate::state::Catalog;

/// The recovery time of a link doubles at most so many times.
const MAX_DOUBLINGS: u32 = 3;
/// A link's faults are forgotten after `MEMORY_FACTOR * link_recovery_us` without an outage: ten minutes by
/// default.
const MEMORY_FACTOR: u64 = 60;

/// The network link between two nodes, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NetworkLink([NodeId; 2]);

impl NetworkLink {
    /// The link between two nodes, which may be given in any order.
    pub fn between(one: NodeId, other: NodeId) -> Self {
        NetworkLink([one.min(other), one.max(other)])
    }

    /// The two nodes that this link connects.
    pub fn ends(self) -> [NodeId; 2] {
        self.0
    }

    /// The node at the other end, if `node` is at one end.
    pub fn peer_of(self, node: NodeId) -> Option<NodeId> {
        match self.0 {
            [one, other] if one == node => Some(other),
            [one, other] if other == node => Some(one),
            _ => None,
        }
    }
}

/// The recent outages of the links between members.
#[derive(Debug, Default)]
pub(super) struct LinkMonitor {
    outages: BTreeMap<NetworkLink, Outages>,
    /// This node, and the members that some node reached at the last update.
    alive: BTreeSet<NodeId>,
    updated_us: u64,
}

/// The recent outages of one link.
#[derive(Clone, Copy, Debug, Default)]
struct Outages {
    /// The time for which the link has been down since it was last up for the whole recovery time.
    total_us: u64,
    last_down_us: u64,
    is_bad: bool,
    /// The number of times that the link has been bad, and has recovered.
    recoveries: u32,
}

impl LinkMonitor {
    /// Evaluates the latest heartbeats. It is called with each heartbeat of this node.
    pub(super) fn update(
        &mut self,
        now_us: u64,
        catalog: &Catalog,
        detector: &FailureDetector,
        settings: &Settings,
    ) {
        // If this node was paused, it does not know what the links did meanwhile.
        let elapsed_us = now_us.saturating_sub(self.updated_us).min(settings.tick_us);
        self.updated_us = now_us;

        let mut reports: Vec<(NodeId, Reach)> = Vec::new();
        for member in catalog.members() {
            if let Some(beacon) = detector.recent_beacon(now_us, member.node.id)
                && beacon.reach.fits(catalog)
            {
                reports.push((member.node.id, beacon.reach));
            }
        }

        // Find the nodes that are alive, and the links to them that are down right now.
        self.alive.clear();
        for (index, member) in catalog.members().enumerate() {
            // Each node reaches itself, so those that have reported are alive too.
            if !reports.iter().any(|(_, reach)| reach.contains(index)) {
                continue;
            }
            self.alive.insert(member.node.id);

            for (reporter, _) in reports.iter().filter(|(_, reach)| !reach.contains(index)) {
                let link = NetworkLink::between(*reporter, member.node.id);
                self.outages.entry(link).or_default().last_down_us = now_us;
            }
        }

        // After a crash, the other nodes still report that they reach the crashed node for one failure
        // timeout. A node that starts meanwhile, such as its replacement, never reaches it, so their link
        // seems down. The limit is a quarter above that timeout, so that this does not become a bad link.
        let limit_us = settings.link_fault_us.max(settings.failure_timeout_us.saturating_mul(5) / 4);
        for outages in self.outages.values_mut().filter(|outages| outages.last_down_us == now_us) {
            outages.total_us = outages.total_us.saturating_add(elapsed_us);
            outages.is_bad = outages.total_us >= limit_us;
        }

        // A link recovers after it has been up without interruption, for a time that doubles with each
        // recovery.
        for outages in self.outages.values_mut() {
            let recovery_us = settings.link_recovery_us << outages.recoveries.min(MAX_DOUBLINGS);
            if now_us >= outages.last_down_us.saturating_add(recovery_us) {
                if outages.is_bad {
                    outages.recoveries += 1;
                }
                outages.total_us = 0;
                outages.is_bad = false;
            }
        }

        // The others miss a stalled node, and find it again, at slightly different times. These moments must
        // not add up to a bad link, so they are forgotten whenever nobody reaches the node.
        self.outages.retain(|link, outages| {
            let is_recent =
                now_us < outages.last_down_us.saturating_add(settings.link_recovery_us * MEMORY_FACTOR);
            is_recent && (outages.is_bad || link.ends().iter().all(|node| self.alive.contains(node)))
        });
    }

    /// Whether any node reaches `node`.
    pub(super) fn is_alive(&self, node: NodeId) -> bool {
        self.alive.contains(&node)
    }

    /// The bad links, even if one of their nodes has failed since.
    pub(super) fn bad(&self) -> impl Iterator<Item = NetworkLink> {
        self.outages.iter().filter(|(_, outages)| outages.is_bad).map(|(link, _)| *link)
    }

    /// The bad links between nodes that are alive.
    pub(super) fn bad_between_live_nodes(&self) -> impl Iterator<Item = NetworkLink> {
        self.bad().filter(|link| link.ends().iter().all(|node| self.is_alive(*node)))
    }

    /// Whether a node is at one end of a bad link to a live node.
    pub(super) fn has_bad_link(&self, node: NodeId) -> bool {
        self.bad_between_live_nodes().any(|link| link.ends().contains(&node))
    }

    /// Whether a link of this node is down now, but has not been down for long enough to be bad.
    pub(super) fn has_suspect_link(&self, node: NodeId) -> bool {
        self.outages.iter().any(|(link, outages)| {
            link.ends().contains(&node) && outages.last_down_us == self.updated_us && !outages.is_bad
        })
    }
}
