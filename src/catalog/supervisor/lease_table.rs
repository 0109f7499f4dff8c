//! The control leader's leases for nodes that hold a partition alone (protocol rule 14).
//!
//! A primary may serve only under a lease, which its backups normally grant. A *sole holder* has no backups,
//! so the leader answers its heartbeats with leases instead. A leader that has been deposed without knowing
//! it must grant none. So a heartbeat is answered only after a quorum has confirmed the leadership *since*
//! that heartbeat arrived.
//!
//! The table also remembers the last grant to each node, because the node may be replaced only when that has
//! run out.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::mutant::Mutant;
use embergrid_types::NodeId;

use super::{Effect, Grant, LeaderEnv, failure_detector::ReceivedHeartbeat};

/// The leases that were granted, and the quorum confirmation that the next ones wait for.
#[derive(Debug, Default)]
pub(super) struct LeaseTable {
    /// For each node, the arrival time of the last heartbeat that was answered with a lease.
    granted_us: BTreeMap<NodeId, u64>,
    confirmation: Option<Confirmation>,
    /// Backoff: the earliest time for the next confirmation, after one has failed.
    paused_until_us: u64,
}

/// A request to a quorum to confirm this leader (Raft's ReadIndex). It covers the heartbeats that were
/// received before it.
#[derive(Debug)]
struct Confirmation {
    round: u64,
    /// The time at which the request is given up.
    until_us: u64,
    /// The heartbeats that it covers.
    beacons: Vec<ReceivedHeartbeat>,
}

impl LeaseTable {
    /// Requests a confirmation if a heartbeat waits for one. The nodes in `moving` are being replaced, and
    /// get no lease. The round's number is taken from the counter `next`.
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

        let mut beacons = Vec::new();
        for node in &env.placement.sole {
            if moving.contains(node) && !Mutant::GrantsWhileMoving.is_on() {
                continue;
            }
            if let Some(member) = env.placement.catalog().member(*node)
                && let Some(received) = env.detector.last_beacon(member)
                && self.is_worth_a_grant(env, &received)
            {
                beacons.push(received);
            }
        }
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
        let Some(granted_us) = self.granted_us.get(&node) else { return true };
        Mutant::MovesBeforeGrantEnds.is_on() || granted_us.saturating_add(env.settings.grant_us) <= env.now_us
    }
}
