//! Leases for nodes that hold a partition alone (protocol rule 14).

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::mutant::Mutant;
use embergrid_types::NodeId;

use super::{Effect, Grant, LeaderEnv, failure_detector::ReceivedHeartbeat};

/// The leases that were granted, and the quorum confirmation that the next ones wait for.
#[derive(Debug, Default)]
pub(super) struct LeaseTable {
    /// When the last heartbeat was received that was answered with a lease.
    granted_us: BTreeMap<NodeId, u64>,
    confirmation: Option<Confirmation>,
    paused_until_us: u64,
}

/// A request to a quorum to confirm this leader (Raft's ReadIndex). It covers the heartbeats that were
/// received before it.
#[derive(Debug)]
struct Confirmation {
    round: u64,
    until_us: u64,
    /// The heartbeats that it covers.
    beacons: Vec<ReceivedHeartbeat>,
}

impl LeaseTable {
    /// Requests a confirmation if a heartbeat waits for one.
    pub(super) fn ask(
        &mut self,
        env: &LeaderEnv<'_>,
        moving: &BTreeSet<NodeId>,
        next: &mut u64,
        effects: &mut Vec<Effect>,
    ) {
        if self.confirmation.as_ref().is_some_and(|confirmation| confirmation.until_us <= env.now_us) {
            self.confirmation = None;
        }
        if self.confirmation.is_some() || env.now_us < self.paused_until_us {
            return;
        }
        let beacons: Vec<ReceivedHeartbeat> = env
            .placement
            .sole
            .iter()
            .filter(|node| !moving.contains(node) || Mutant::GrantsWhileMoving.is_on())
            .filter_map(|node| env.detector.last_beacon(env.placement.catalog().member(*node)?))
            .filter(|received| self.is_worth_a_grant(env, received))
            .collect();
        if beacons.is_empty() {
            return;
        }
        let round = *next;
        *next += 1;
        let until_us = env.now_us.saturating_add(env.settings.answer_timeout_us);
        self.confirmation = Some(Confirmation { round, until_us, beacons });
        effects.push(Effect::Confirm { round });
    }

    /// Whether a heartbeat is not answered yet, and its lease would not have run out already.
    fn is_worth_a_grant(&self, env: &LeaderEnv<'_>, received: &ReceivedHeartbeat) -> bool {
        let granted_us = self.granted_us.get(&received.beacon.from);
        granted_us.is_none_or(|granted_us| *granted_us < received.at_us)
            && env.now_us < received.at_us.saturating_add(env.settings.lease_us)
    }

    /// Ends a confirmation. Returns the heartbeats that it covers, if it succeeded.
    pub(super) fn confirmed(
        &mut self,
        env: &LeaderEnv<'_>,
        round: u64,
        confirmed: bool,
    ) -> Vec<ReceivedHeartbeat> {
        let Some(confirmation) = self.confirmation.take_if(|confirmation| confirmation.round == round) else {
            return Vec::new();
        };
        if !confirmed && !Mutant::GrantsUnconfirmed.is_on() {
            self.paused_until_us = env.now_us.saturating_add(env.settings.retry_us);
            return Vec::new();
        }
        confirmation.beacons
    }

    /// Answers a heartbeat with a lease.
    pub(super) fn grant(
        &mut self,
        env: &LeaderEnv<'_>,
        received: &ReceivedHeartbeat,
        effects: &mut Vec<Effect>,
    ) {
        let beacon = received.beacon;
        self.granted_us.insert(beacon.from, received.at_us);
        effects.push(Effect::Grant(Grant {
            to: beacon.from,
            incarnation: beacon.incarnation,
            sent_us: beacon.sent_us,
            placement: env.placement.catalog().placement,
        }));
    }

    /// Whether the last lease of a node has run out.
    pub(super) fn is_over(&self, env: &LeaderEnv<'_>, node: NodeId) -> bool {
        let granted_us = self.granted_us.get(&node).filter(|_| !Mutant::MovesBeforeGrantEnds.is_on());
        granted_us.is_none_or(|granted_us| granted_us.saturating_add(env.settings.grant_us) <= env.now_us)
    }
}
