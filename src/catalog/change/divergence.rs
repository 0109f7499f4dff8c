//! Replicas whose disks are behind, and copies that return with more than their partition has (protocol rule
//! 46).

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

/// Promotes the copy on a node that has more than the primary. Safe because only the primary proposes this,
/// before it serves.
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
    if !next.in_sync.iter().chain(&next.eligible).any(|replica| replica.node == node) {
        former(next, node)?;
        // A learner cannot be promoted. Its successor begins with the same copy.
        next.learners.retain(|learner| learner.node != node);
        next.in_sync.push(fresh_replica(&mut catalog.next.join, node));
        if next.in_sync.len() >= usize::from(catalog.min_in_sync) {
            std::mem::take(&mut next.eligible).iter().for_each(|eligible| next.remember(eligible.node));
        }
    }
    if let Some(primary) = next.primary_node().filter(|_| is_stale) {
        mark_stale(catalog, primary);
    }
    next.distrusted = None;
    next.promote(node);
    Ok(())
}

/// A data directory is copied as a whole, so one stale replica casts doubt on all others of its node.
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
    next.remember(node);
    Ok(())
}

/// Lets the primary go on from `end` without the copies outside the in-sync set. Each is compared with that
/// before it returns. If all in-sync replicas are in stale data directories, the primary is distrusted
/// instead.
pub(super) fn waive(catalog: &Catalog, next: &mut Configuration, end: Position) -> Result<()> {
    if next.is_lost() {
        return Err(Error::conflict("it has no primary"));
    }
    if next.in_sync.iter().all(|replica| catalog.member(replica.node).is_some_and(|member| member.is_stale)) {
        next.distrusted = Some(next.primary);
        return Ok(());
    }
    std::mem::take(&mut next.eligible).iter().for_each(|eligible| next.remember(eligible.node));
    for former in next.former.iter_mut().filter(|former| former.is_awaited && former.divergence.is_none()) {
        former.divergence = Some(Divergence::Possible(end));
        next.learners.retain(|learner| learner.node != former.node);
    }
    Ok(())
}

/// A copy that was waived tells its commit point.
pub(super) fn compare(next: &mut Configuration, node: NodeId, committed: Position) -> Result<()> {
    let former = former(next, node)?;
    let Some(Divergence::Possible(end)) = former.divergence else {
        return Err(Error::conflict(format!("the copy of the node {node} is not to be compared")));
    };
    // The uncommitted entries of an old disk may be of a later epoch than those that were committed instead.
    let is_longer = committed.generation == end.generation && committed.seq > end.seq;
    former.divergence = (committed > end || is_longer).then_some(Divergence::Found);
    Ok(())
}

/// Ends every divergence as the operator has decided.
pub(super) fn resolve(catalog: &mut Catalog, keep: Keep) -> Change {
    let diverged = catalog.diverged();
    if keep == Keep::Returned {
        diverged
            .keys()
            .try_for_each(|node| check_up(catalog, *node))
            .map_err(|error| error.hint("start it: it has the rows to keep"))?;
    }
    let mut partitions = 0;
    for (partition, held) in Arc::make_mut(&mut catalog.configurations).iter_mut().enumerate() {
        if !held.former.iter().any(FormerHolder::has_diverged) {
            continue;
        }
        held.former.retain(|former| former.has_diverged() == (keep == Keep::Returned));
        if keep == Keep::Returned {
            held.former.iter_mut().for_each(|former| former.divergence = None);
            held.lose();
            held.is_recovering = true;
            catalog.stored.connectors.pass_on_watermarks(partition, held.generation, GIVEN_UP);
        }
        held.begin_epoch();
        partitions += 1;
    }
    if partitions > 0 {
        bump_placement(catalog);
    }
    Ok((Response::Reset { partitions }, false))
}

fn former(held: &mut Configuration, node: NodeId) -> Result<&mut FormerHolder> {
    let former = held.former.iter_mut().find(|former| former.node == node);
    former.ok_or_else(|| Error::conflict(format!("the node {node} keeps no copy of it")))
}
