//! Configuration changes for replicas that restart from an outdated disk (protocol rule 46).
//!
//! A data directory that was put back from an old copy is consistent in itself, so its node cannot tell that
//! entries are missing. A primary that starts from disk therefore compares its log with the other copies
//! before it serves. These are the in-sync replicas, the eligible ones (removed, but lacking nothing), and
//! those of former holders (nodes that left the in-sync set and keep a copy).
//!
//! - If another copy has more entries, the primary gives up its role: [`yield_to`].
//! - If a backup lacks entries that it had acknowledged, it is removed: [`remove_stale`].
//! - If some copies stay unreachable, the primary goes on without them: [`waive`]. Each is checked when it
//!   returns: [`compare`].
//! - A returned copy with committed entries that the partition lacks has *diverged*. It is kept until an
//!   operator chooses a side: [`resolve`].
//!
//! The first four steps edit `next`, a copy of the partition's configuration that the caller stores on
//! success.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_api::admin::Keep;
use embergrid_types::{Error, JoinId, NodeId, Position, Result};

use super::{
    Change, bump_placement,
    configurations::{check_up, no_such_role},
    reset::fresh_replica,
};
use crate::{
    cluster::{
        configuration::Configuration,
        recovery::{Divergence, FormerHolder},
    },
    command::Response,
    connector::GIVEN_UP,
    state::Catalog,
};

/// Promotes the copy on `node`, which has more entries than the primary. `is_stale` says that the primary
/// lacks committed entries, which no crash explains.
///
/// This is safe because only the primary proposes it, before it serves.
pub(super) fn yield_to(
    catalog: &mut Catalog,
    next: &mut Configuration,
    node: NodeId,
    is_stale: bool,
) -> Result<()> {
    check_up(catalog, node)?;
    if !catalog.has_primary_up(next) {
        return Err(Error::conflict("its primary is marked as down"));
    }

    // Only an in-sync or eligible replica can be promoted, so a former holder first gets an in-sync one.
    if !next.in_sync.iter().chain(&next.eligible).any(|replica| replica.node == node) {
        former_holder(next, node)?;
        // The node may be a learner by now. The replica that replaces the learner begins with the same copy.
        next.learners.retain(|learner| learner.node != node);
        next.in_sync.push(fresh_replica(&mut catalog.next.join, node));
        if next.in_sync.len() >= usize::from(catalog.min_in_sync) {
            demote_eligible(next);
        }
    }

    if is_stale && let Some(primary) = next.primary_node() {
        mark_stale(catalog, primary);
    }
    next.distrusted = None;
    next.promote(node);
    Ok(())
}

/// Turns all eligible replicas into former holders, because the partition may now commit without them.
fn demote_eligible(next: &mut Configuration) {
    for eligible in std::mem::take(&mut next.eligible) {
        next.add_former_holder(eligible.node);
    }
}

/// Records that a node's data directory is an old copy. A data directory is copied as a whole, so one stale
/// replica casts doubt on all others of its node.
fn mark_stale(catalog: &mut Catalog, node: NodeId) {
    if let Some(member) = catalog.members.get_mut(&node) {
        member.is_stale = true;
    }
}

/// Removes a replica that lacks entries which it should have. It does not become eligible.
pub(super) fn remove_stale(catalog: &mut Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    let stale = next
        .in_sync
        .iter()
        .chain(&next.eligible)
        .find(|replica| replica.join == join && join != next.primary);
    let node = stale.ok_or_else(|| no_such_role(join))?.node;

    mark_stale(catalog, node);
    next.remove_node(node);
    next.add_former_holder(node);
    Ok(())
}

/// Lets the primary, whose log ends at `end`, go on without the copies outside the in-sync set. Each copy
/// that may be newer must be compared with `end` before its node gets a replica again.
pub(super) fn waive(catalog: &Catalog, next: &mut Configuration, end: Position) -> Result<()> {
    if next.is_lost() {
        return Err(Error::conflict("it has no primary"));
    }

    // If all in-sync replicas are in stale data directories, they may all lack committed entries. The primary
    // is then distrusted instead: it waits for the other copies, however long that takes.
    let is_stale = |node| catalog.member(node).is_some_and(|member| member.is_stale);
    if next.in_sync.iter().all(|replica| is_stale(replica.node)) {
        next.distrusted = Some(next.primary);
        return Ok(());
    }

    demote_eligible(next);
    for former in &mut next.former {
        if former.is_awaited && former.divergence.is_none() {
            former.divergence = Some(Divergence::Possible(end));
            // Filling a learner on that node would overwrite the copy.
            next.learners.retain(|learner| learner.node != former.node);
        }
    }
    Ok(())
}

/// Compares the commit point of a waived copy with the position from which the primary went on. The copy has
/// diverged if it has committed beyond that position.
pub(super) fn compare(next: &mut Configuration, node: NodeId, committed: Position) -> Result<()> {
    let former = former_holder(next, node)?;
    let Some(Divergence::Possible(end)) = former.divergence else {
        return Err(Error::conflict(format!("the copy of the node {node} is not to be compared")));
    };

    // Positions compare by epoch (the number of the configuration) before seq (the number of the entry),
    // which is not enough here. The primary's old disk may end in uncommitted entries of a later epoch than
    // those that were committed instead. For example, a log that ends at seq 10 of epoch 5 lacks entries of a
    // copy that has committed up to seq 20 of epoch 4.
    let is_longer = committed.generation == end.generation && committed.seq > end.seq;
    let has_diverged = committed > end || is_longer;
    former.divergence = has_diverged.then_some(Divergence::Found);
    Ok(())
}

/// Ends every divergence as the operator has decided.
pub(super) fn resolve(catalog: &mut Catalog, keep: Keep) -> Change {
    let diverged = catalog.diverged();
    if keep == Keep::Returned {
        for node in diverged.keys() {
            check_up(catalog, *node).map_err(|error| error.hint("start it: it has the rows to keep"))?;
        }
    }

    let mut partitions = 0;
    for (partition, held) in Arc::make_mut(&mut catalog.configurations).iter_mut().enumerate() {
        if !held.former.iter().any(FormerHolder::has_diverged) {
            continue;
        }

        if keep == Keep::Returned {
            // Discard the present replicas, and recover the partition from the diverged copies alone.
            held.former.retain(FormerHolder::has_diverged);
            for former in &mut held.former {
                former.divergence = None;
            }
            held.lose();
            held.is_recovering = true;
            // The accepted copy may lack records that source connectors have already read, so their stored
            // offsets in this partition are given up.
            catalog.stored.connectors.pass_on_watermarks(partition, held.generation, GIVEN_UP);
        } else {
            held.former.retain(|former| !former.has_diverged());
        }
        held.begin_epoch();
        partitions += 1;
    }

    if partitions > 0 {
        bump_placement(catalog);
    }
    Ok((Response::Reset { partitions }, false))
}

/// The former holder on `node`, or a conflict if the node keeps no copy.
fn former_holder(held: &mut Configuration, node: NodeId) -> Result<&mut FormerHolder> {
    let former = held.former.iter_mut().find(|former| former.node == node);
    former.ok_or_else(|| Error::conflict(format!("the node {node} keeps no copy of it")))
}
