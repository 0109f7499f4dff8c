//! Removes a member that is gone for good.

use std::sync::Arc;

use embergrid_types::{Error, NodeId, Result};

use super::{Change, bump_placement};
use crate::{
    cluster::{configuration::Configuration, recovery::FormerHolder},
    command::Response,
    state::Catalog,
};

pub(super) fn node(catalog: &mut Catalog, node: NodeId, force: bool) -> Change {
    check(catalog, node)?;
    if !force {
        check_compared(catalog, node)?;
    }
    for held in Arc::make_mut(&mut catalog.configurations).iter_mut().filter(|held| has_copy(held, node)) {
        held.remove_node(node);
        held.forget(node);
        held.begin_epoch();
    }
    catalog.restart.take_if(|restart| restart.node == node);
    catalog.members.remove(&node);
    bump_placement(catalog);
    Ok((Response::Node { changed: true }, false))
}

/// Refuses a node that is up, or that has a copy of a partition which no other node serves.
fn check(catalog: &Catalog, node: NodeId) -> Result<()> {
    let member = catalog
        .member(node)
        .ok_or_else(|| Error::not_found(format!("the node {node} is not a member of this cluster")))?;
    let name = &member.node.name;
    if member.is_up() {
        return Err(Error::conflict(format!("the node `{name}` ({node}) is up"))
            .hint("drain it with `embergrid cluster drain`, and stop it first"));
    }
    if catalog
        .configurations
        .iter()
        .any(|held| held.former_holder(node).is_some_and(FormerHolder::has_diverged))
    {
        return Err(Error::conflict(format!("the node `{name}` ({node}) has writes that the others lack"))
            .hint("see `embergrid cluster status`, and choose with `embergrid cluster resolve`"));
    }
    let is_last = |held: &&Configuration| has_copy(held, node) && !catalog.has_primary_up(held);
    match catalog.configurations.iter().filter(is_last).count() {
        0 => Ok(()),
        last => Err(Error::conflict(format!(
            "the node `{name}` ({node}) may have the last copy of {last} partitions"
        ))
        .hint("start it again, or give those rows up with `embergrid cluster reset-lost --unavailable`")),
    }
}

/// Refuses a node without which restarted partitions have gone on: only its copies can show that theirs were
/// old.
fn check_compared(catalog: &Catalog, node: NodeId) -> Result<()> {
    if catalog.configurations.iter().any(|held| held.needs_copy_of(node)) {
        return Err(Error::conflict(format!(
            "the node {node} has the only copies of some partitions that are not in a stale data directory"
        ))
        .hint(
            "start it again; or add `--force` to serve the stale copies, which may lack acknowledged writes",
        ));
    }
    match catalog.configurations.iter().filter(|held| held.protects_copy(node)).count() {
        0 => Ok(()),
        count => Err(Error::conflict(format!(
            "{count} partitions have restarted without a comparison with the copies of the node {node}, which may be newer"
        ))
        .hint("start it again; or add `--force`, if no data directory was restored from a copy")),
    }
}

fn has_copy(held: &Configuration, node: NodeId) -> bool {
    held.replica_at(node).is_some() || held.former_holder(node).is_some()
}
