//! Restarts of nodes with disks, and the recovery of partitions that have no complete replica left (protocol
//! rules 39 to 42).
//!
//! A restarted node reports for each replica whether its disk still has every entry that it acknowledged. A
//! complete replica keeps its role. An incomplete one, as after a loss of power, leaves the partition, and
//! its node becomes a *former holder*: it keeps the copy, but does not count as a replica.
//!
//! When the last replica has left in this way, the partition is recovered. Each former holder *offers* the
//! end of its log, and the copy that reaches furthest begins the next *generation* of the partition. That
//! copy may lack the last acknowledged writes. The new generation therefore skips far ahead in its *seqs*,
//! the sequence numbers of its entries, which are also the versions of rows. So a row version which a client
//! has seen is never given to another write.
//!
//! `held` is the configuration of a partition. Its *in-sync* and *eligible* replicas have every committed
//! entry, and its *learners* are still receiving their copies.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, NodeId, Result, Seq};

use super::reset::{fresh_replica, renewed};
use crate::{
    cluster::{
        configuration::Configuration,
        durability::{FoundReplica, Integrity},
        recovery::{FormerHolder, GenerationStart, Offer},
    },
    state::Catalog,
};

/// The number of seqs that a recovery skips. It is more than a partition can have used beyond any copy of it:
/// a year's worth at 35,000 entries a second. So no upper bound on the seqs has to be synced in advance.
pub(super) const SKIPPED_SEQS: u64 = 1 << 40;

/// Updates a partition after `node` has restarted and `found` this replica on its disk. Returns whether the
/// configuration must begin a new epoch.
pub(super) fn restart(held: &mut Configuration, node: NodeId, found: FoundReplica) -> bool {
    let is_holder = held.in_sync.iter().chain(&held.eligible).any(|replica| replica.node == node);
    if !is_holder {
        let is_concerned = held.replica_at(node).is_some() || held.former_holder(node).is_some();
        held.learners.retain(|learner| learner.node != node);
        // An offer from before the restart may no longer describe the node's disk.
        set_offer(held, node, None);
        return is_concerned;
    }

    match integrity(held, found) {
        Integrity::Complete if !Mutant::RestartIsDeparture.is_on() => resume(held, node),
        Integrity::Unsynced if Mutant::TrustsUnsynced.is_on() => resume(held, node),
        integrity => depart(held, node, integrity),
    }
    true
}

/// The integrity of an in-sync or eligible replica, corrected by what the catalog knows.
///
/// A generation that began with a recovery has inherited the rows of a copy. The disk must have either the
/// present generation or exactly that copy, and is damaged otherwise.
fn integrity(held: &Configuration, found: FoundReplica) -> Integrity {
    let Some(inherited) = held.start.inherited else { return found.integrity };
    if found.generation == Some(held.generation) {
        return found.integrity;
    }

    // The end of the log is compared too. Another copy of the same generation would otherwise pass for the
    // inherited one, because the new generation begins at the same position on either.
    let is_inherited_copy =
        found.generation == Some(inherited.generation) && found.end.is_none_or(|end| end == inherited);
    if is_inherited_copy { found.integrity } else { Integrity::Damaged }
}

/// Lets a complete replica keep its role. A primary is promoted again, as if it were a new one, because it
/// may have sent entries that it had not logged.
fn resume(held: &mut Configuration, node: NodeId) {
    if held.primary_node() == Some(node) {
        held.promote(node);
    }
}

/// Turns an incomplete replica into a former holder, and begins a recovery if it was the last replica.
///
/// A damaged replica begins none. A loss of power costs at most the promised second of writes, but damaged
/// files may lack any amount, which only an operator can accept.
fn depart(held: &mut Configuration, node: NodeId, integrity: Integrity) {
    held.remove_node(node);
    held.add_former_holder(node);
    // The in-sync set may be empty while an eligible replica waits to be promoted.
    held.is_recovering = held.replicas().next().is_none() && integrity != Integrity::Damaged;
}

/// Records the copy that a former holder offers for the recovery.
pub(super) fn offer(held: &mut Configuration, node: NodeId, offer: Offer) -> Result<()> {
    if !held.awaits_offer(node) {
        return Err(Error::conflict(format!("no offer of the node {node} is awaited")));
    }
    set_offer(held, node, Some(offer));
    Ok(())
}

fn set_offer(held: &mut Configuration, node: NodeId, offer: Option<Offer>) {
    for former in &mut held.former {
        if former.node == node {
            former.offer = offer;
        }
    }
}

/// Ends the recoveries that have all their offers: the best copy begins the next generation.
pub(super) fn recover_partitions(catalog: &mut Catalog) {
    for partition in 0..catalog.configurations.len() {
        let held = &catalog.configurations[partition];
        if !held.is_recovering {
            continue;
        }
        // Besides missing offers, a diverged copy (one with committed entries that the partition lacks)
        // delays the recovery. The next generation would discard it, so an operator decides about it first.
        if held.former.iter().any(|former| owes_offer(catalog, former) || former.has_diverged()) {
            continue;
        }

        let offers = held.former.iter().filter_map(|former| Some((former.offer?, former.node)));
        let best = if Mutant::RecoversOldest.is_on() { offers.min() } else { offers.max() };
        let next = match best {
            Some((offer, node)) => Configuration {
                start: next_start(held, offer),
                ..renewed(held, fresh_replica(&mut catalog.next.join, node))
            },
            // Nobody has a copy to offer, so the partition stays lost until an operator resets it.
            None => Configuration { is_recovering: false, ..held.clone() },
        };
        // Source connectors go on from the offsets that the recovered copy has applied.
        catalog.stored.connectors.pass_on_watermarks(partition, held.generation, next.generation);
        Arc::make_mut(&mut catalog.configurations)[partition] = next;
    }
}

/// Whether a recovery must wait for the offer of a former holder: its copy may be the newest, or its node is
/// up and will answer.
fn owes_offer(catalog: &Catalog, former: &FormerHolder) -> bool {
    let is_awaited = former.is_awaited && !Mutant::RecoversWithoutSilent.is_on();
    former.offer.is_none() && (is_awaited || catalog.is_up(former.node))
}

/// The start of the next generation, which inherits the offered copy and skips [`SKIPPED_SEQS`] beyond all
/// known seqs.
pub(super) fn next_start(held: &Configuration, offer: Offer) -> GenerationStart {
    let inherited = match offer {
        Offer::UpTo(end) => Some(end),
        Offer::Nothing => None,
    };
    let known = inherited.unwrap_or_default().seq.max(held.start.seq);
    let skipped = if Mutant::ReusesVersions.is_on() { 0 } else { SKIPPED_SEQS };
    GenerationStart { seq: Seq(known.0.saturating_add(skipped)), inherited }
}

#[cfg(test)]
mod tests {
    use embergrid_types::{Epoch, Generation, JoinId};

    use super::*;
    use crate::cluster::configuration::Replica;

    #[test]
    fn no_recovery_begins_while_an_eligible_replica_remains() {
        let [first, second] = [1, 2].map(|id| Replica { join: JoinId(id), node: NodeId(id) });
        let mut held =
            Configuration { eligible: vec![second], ..Configuration::sole(Generation(1), Epoch(1), first) };
        depart(&mut held, first.node, Integrity::Unsynced);
        assert!(!held.is_recovering);

        held.promote(second.node);
        depart(&mut held, second.node, Integrity::Unsynced);
        assert!(held.is_recovering);
    }
}
