//! Restarts of nodes with disks, and the recovery of partitions that have no complete replica left (protocol
//! rules 39 to 42).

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

/// The seqs that a recovery skips: more than a partition can have used beyond any copy of it, which is a year
/// at 35,000 entries a second. So no ceiling has to be synced in advance.
pub(super) const SKIPPED_SEQS: u64 = 1 << 40;

/// A node has restarted and found this on its disk. Returns whether anything changed.
pub(super) fn restart(held: &mut Configuration, node: NodeId, found: FoundReplica) -> bool {
    let is_holder = held.in_sync.iter().chain(&held.eligible).any(|replica| replica.node == node);
    if !is_holder {
        let is_concerned = held.replica_at(node).is_some() || held.former_holder(node).is_some();
        held.learners.retain(|learner| learner.node != node);
        held.former.iter_mut().filter(|former| former.node == node).for_each(|former| former.offer = None);
        return is_concerned;
    }
    match integrity(held, found) {
        Integrity::Complete if !Mutant::RestartIsDeparture.is_on() => resume(held, node),
        Integrity::Unsynced if Mutant::TrustsUnsynced.is_on() => resume(held, node),
        integrity => depart(held, node, integrity),
    }
    true
}

/// The integrity of a holder. Rows that a generation has inherited cannot be missing without damage.
fn integrity(held: &Configuration, found: FoundReplica) -> Integrity {
    let has = |generation| found.generation == Some(generation);
    match held.start.inherited {
        Some(inherited) if !has(inherited.generation) && !has(held.generation) => Integrity::Damaged,
        // Another copy of the generation before would pass for the inherited one: both begin at the same
        // position.
        Some(inherited) if !has(held.generation) && found.end.is_some_and(|end| end != inherited) => {
            Integrity::Damaged
        }
        _ => found.integrity,
    }
}

/// A complete replica keeps its role. A primary begins a new tenure: it may have sent entries that it had not
/// logged.
fn resume(held: &mut Configuration, node: NodeId) {
    if held.primary_node() == Some(node) {
        held.promote(node);
    }
}

/// An incomplete replica becomes a former holder. If it was the last one, a recovery begins, unless it is
/// damaged: then more than the promised second may be missing, which only an operator can accept.
fn depart(held: &mut Configuration, node: NodeId, integrity: Integrity) {
    held.remove_node(node);
    held.remember(node);
    // The in-sync set may be empty while an eligible replica waits to be promoted.
    held.is_recovering = held.replicas().next().is_none() && integrity != Integrity::Damaged;
}

/// Records what a former holder has.
pub(super) fn offer(held: &mut Configuration, node: NodeId, offer: Offer) -> Result<()> {
    if !held.awaits_offer(node) {
        return Err(Error::conflict(format!("no offer of the node {node} is awaited")));
    }
    held.former.iter_mut().filter(|former| former.node == node).for_each(|former| former.offer = Some(offer));
    Ok(())
}

/// Ends the recoveries that have all their offers: the best copy begins the next generation.
pub(super) fn recover_partitions(catalog: &mut Catalog) {
    for partition in 0..catalog.configurations.len() {
        let held = &catalog.configurations[partition];
        // The next generation would discard a diverged copy, about which an operator decides first.
        if !held.is_recovering
            || held.former.iter().any(|former| is_missed(catalog, former) || former.has_diverged())
        {
            continue;
        }
        let offers = held.former.iter().filter_map(|former| Some((former.offer?, former.node)));
        let best = if Mutant::RecoversOldest.is_on() { offers.min() } else { offers.max() };
        let next = match best {
            Some((offer, node)) => Configuration {
                start: next_start(held, offer),
                ..renewed(held, fresh_replica(&mut catalog.next.join, node))
            },
            None => Configuration { is_recovering: false, ..held.clone() },
        };
        catalog.stored.connectors.pass_on_watermarks(partition, held.generation, next.generation);
        Arc::make_mut(&mut catalog.configurations)[partition] = next;
    }
}

fn is_missed(catalog: &Catalog, former: &FormerHolder) -> bool {
    let is_awaited = former.is_awaited && !Mutant::RecoversWithoutSilent.is_on();
    former.offer.is_none() && (is_awaited || catalog.is_up(former.node))
}

/// The start of the generation after this one.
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
