//! The lease that lets a primary serve reads without asking any other replica (protocol rules 13 to 15).
//!
//! A primary that is cut off might not know that it has been replaced, and would return stale rows. So it
//! serves only while every replica that could replace it has promised not to serve for a while. A replica
//! makes that promise by answering a heartbeat. A primary without backups gets it from the leader of the
//! cluster's Raft group instead.
//!
//! The end of the lease is kept in the store, where readers on other threads check it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_types::Timestamp;

use super::{
    env::ReplicaEnv,
    peers::Peers,
    phase::{HandOver, Phase},
};
use crate::store::Writer;

impl ReplicaEnv {
    /// Records a lease that is granted to the primary now. If this replica is promoted, it waits until the
    /// lease has run out.
    pub(crate) fn grant(&mut self) {
        let until_us = self.now.mono_us.saturating_add(self.timing.grant_us());
        self.granted_until_us = self.granted_until_us.max(until_us);
    }
}

/// The parts of a primary that determine its lease, borrowed for a renewal.
pub(crate) struct Lease<'a> {
    pub(crate) env: &'a ReplicaEnv,
    pub(crate) phase: &'a Phase,
    pub(crate) peers: &'a Peers,
    pub(crate) store: &'a mut Writer,
    /// The present partition time.
    pub(crate) time: Timestamp,
}

impl Lease<'_> {
    /// Sets the end of the lease to the earliest end of those that were granted. Until then, rows can be read
    /// and requests admitted. In a phase that does not allow serving, this ends the lease.
    pub(crate) fn renew(&mut self) {
        let until_us = match self.phase {
            Phase::Serving | Phase::HandingOver(HandOver::Committing { .. }) => {
                self.peers.lease_until_us(self.env.control_lease_us)
            }
            Phase::HandingOver(_) if Mutant::KeepsLease.is_on() => return,
            Phase::TakingOver { .. } | Phase::HandingOver(HandOver::Proposed { .. }) => 0,
        };

        // Expired rows are not removed while there is no lease, so many may be overdue after an outage. When
        // serving resumes, the store hides those that have expired by now, until the primary has removed them
        // (rule 108).
        if !self.store.leased(self.env.now.mono_us) {
            self.store.set_serving_since(self.time);
        }
        self.store.lease(until_us);
    }
}
