//! Leader leases (protocol rules 13 to 15): a primary serves only while every replica that could replace it
//! has promised not to be promoted.

use embergrid_base::mutant::Mutant;
use embergrid_types::Timestamp;

use super::{
    env::ReplicaEnv,
    peers::Peers,
    phase::{HandOver, Phase},
};
use crate::store::Writer;

impl ReplicaEnv {
    /// Grants the primary a lease: this replica will not be promoted before it has run out.
    pub(crate) fn grant(&mut self) {
        let until_us = self.now.mono_us.saturating_add(self.timing.grant_us());
        self.granted_until_us = self.granted_until_us.max(until_us);
    }
}

/// The primary's lease: the earliest end of those that the other replicas, or the control leader, have
/// granted.
pub(crate) struct Lease<'a> {
    pub(crate) env: &'a ReplicaEnv,
    pub(crate) phase: &'a Phase,
    pub(crate) peers: &'a Peers,
    pub(crate) store: &'a mut Writer,
    /// The present partition time.
    pub(crate) time: Timestamp,
}

impl Lease<'_> {
    /// Lets readers read, and requests be admitted, until the lease runs out; ends it if the role does not
    /// allow serving.
    pub(crate) fn renew(&mut self) {
        let until_us = match self.phase {
            Phase::Serving | Phase::HandingOver(HandOver::Committing { .. }) => {
                self.peers.lease_until_us(self.env.control_lease_us)
            }
            Phase::HandingOver(_) if Mutant::KeepsLease.is_on() => return,
            Phase::TakingOver { .. } | Phase::HandingOver(HandOver::Proposed { .. }) => 0,
        };

        // Nothing could be removed without a lease. The rows that have expired by now are removed while this
        // primary serves, and nobody reads them meanwhile (rule 108).
        if !self.store.leased(self.env.now.mono_us) {
            self.store.set_serving_since(self.time);
        }
        self.store.lease(until_us);
    }
}
