//! Nodes: founding the cluster, starts, failures, returns, drains.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::grant::Grant;
use embergrid_base::{mutant::Mutant, topology::Loads};
use embergrid_types::{Epoch, Error, Generation, Incarnation, NodeId, Result, SupervisorTerm, check_name};

use super::{
    Change, bump_placement,
    failover::{Cause, fail_over},
    reset::{fresh_replica, renewed},
    restarts, users,
};
use crate::{
    cluster::{
        configuration::Configuration,
        durability::Inventory,
        format::Format,
        founding::{FIRST_ADMINISTRATOR, Founding},
        member::{Member, MemberState, Node},
    },
    command::Response,
    limits::MAX_NODES,
    state::Catalog,
};

pub(super) fn found(catalog: &mut Catalog, founding: &Founding) -> Change {
    if catalog.is_founded() {
        return Err(Error::conflict(format!("the cluster {:016x} is founded already", catalog.cluster)));
    }
    founding.check()?;
    if let Some(token) = founding.administrator {
        users::apply(catalog, FIRST_ADMINISTRATOR, [Grant::All].into(), Some(token))?;
    }
    catalog.cluster = founding.cluster;
    catalog.key = founding.key.clone();
    catalog.partition_count = founding.partition_count;
    catalog.backup_count = founding.backup_count;
    catalog.min_in_sync = founding.min_in_sync;
    catalog.format = founding.nodes().map(|node| node.format).min().unwrap_or_default();
    let incarnation = Incarnation(1);
    let members = founding.nodes().map(|node| (node.id, Member::started(node, incarnation)));
    catalog.members = members.collect();
    let mut loads = Loads::new(catalog.members.keys().copied(), catalog.zones());
    let configurations =
        (0..founding.partition_count).map(|_| assign_replicas(catalog, &mut loads, founding.node.id));
    catalog.configurations = Arc::new(configurations.collect());
    bump_placement(catalog);
    Ok((Response::Started { incarnation, new_generation: false }, true))
}

/// Assigns the replicas of a new partition to nodes. It is empty, so all of them are in sync.
fn assign_replicas(catalog: &mut Catalog, loads: &mut Loads, founder: NodeId) -> Configuration {
    let wanted = catalog.replicas_wanted();
    let next_join = &mut catalog.next.join;
    let primary = loads.next_primary().unwrap_or(founder);
    loads.add_primary(primary);
    let mut placed = Configuration::sole(Generation(1), Epoch(1), fresh_replica(next_join, primary));
    while placed.in_sync.len() < wanted
        && let Some(node) = loads.next_replica(primary, &placed.nodes())
    {
        loads.add_replica(primary, node);
        placed.in_sync.push(fresh_replica(next_join, node));
    }
    placed
}

pub(super) fn start(
    catalog: &mut Catalog,
    node: &Node,
    after: Option<Incarnation>,
    found: Option<&Inventory>,
) -> Change {
    check_name("node", &node.name)?;
    catalog.check_release(&node.name, node.format)?;
    let last = catalog.members.get(&node.id).map_or(Incarnation(0), |member| member.incarnation);
    if let Some(after) = after
        && after != last
    {
        return Err(Error::conflict(format!(
            "the node `{}` is at start {last}, not at start {after}: it was recorded already",
            node.name
        )));
    }
    if catalog.is_up(node.id) {
        // It has crashed, and is back within the failure timeout.
        restarts::note_failure(catalog, node.id);
    }
    let Some(member) = catalog.members.get_mut(&node.id) else { return admit(catalog, node) };
    let incarnation = Incarnation(member.incarnation.0 + 1);
    let was_durable = member.is_durable();
    // A restart does not verify the replicas that still wait for other copies.
    let is_unconfirmed = |held: &Configuration| {
        held.sole_node() == Some(node.id) && !(held.former.is_empty() && held.eligible.is_empty())
    };
    let is_stale = member.is_stale && catalog.configurations.iter().any(is_unconfirmed);
    // Nor does it repair the network.
    let cut_from = std::mem::take(&mut member.cut_from);
    *member = Member { is_stale, cut_from, ..Member::started(node, incarnation) };
    // Its files are missing, and may be put back.
    let missing = Inventory::missing();
    let found = found.or((was_durable && member.is_durable()).then_some(&missing));
    // No other node can have the rows, and an operator could only confirm the loss: all partitions are reset
    // (rule 22).
    let new_generation = catalog.members.len() == 1 && found.is_none();
    if new_generation {
        begin_generation(catalog, node.id);
    } else {
        fail_over(catalog, node.id, found.map_or(Cause::Restarted, Cause::Recovered));
    }
    bump_placement(catalog);
    Ok((Response::Started { incarnation, new_generation }, false))
}

/// Adds a new member, which holds nothing.
fn admit(catalog: &mut Catalog, node: &Node) -> Change {
    if catalog.members.len() >= MAX_NODES {
        let gone = forgettable(catalog).ok_or_else(|| {
            Error::conflict(format!("the cluster has {MAX_NODES} nodes already, the limit"))
        })?;
        catalog.members.remove(&gone);
    }
    let incarnation = Incarnation(1);
    catalog.members.insert(node.id, Member::started(node, incarnation));
    bump_placement(catalog);
    Ok((Response::Started { incarnation, new_generation: false }, false))
}

/// A member that is down and holds nothing, and so can be forgotten. Such members accumulate, because a node
/// without a data directory gets a new id at each start.
fn forgettable(catalog: &Catalog) -> Option<NodeId> {
    let holds = |node| catalog.configurations.iter().any(|held| held.replica_at(node).is_some());
    let silent = catalog.members.values().filter(|member| !member.is_up());
    silent.map(|member| member.node.id).find(|node| !holds(*node) && !catalog.is_restarting(*node))
}

fn begin_generation(catalog: &mut Catalog, node: NodeId) {
    let next_join = &mut catalog.next.join;
    for configuration in Arc::make_mut(&mut catalog.configurations) {
        *configuration = renewed(configuration, fresh_replica(next_join, node));
    }
}

pub(super) fn fail(catalog: &mut Catalog, node: NodeId, incarnation: Incarnation) -> Change {
    let changed = set_state(catalog, node, incarnation, MemberState::Down)?;
    if changed {
        restarts::note_failure(catalog, node);
        fail_over(catalog, node, Cause::Unresponsive);
    }
    Ok((Response::Node { changed }, false))
}

pub(super) fn restore(catalog: &mut Catalog, node: NodeId, incarnation: Incarnation) -> Change {
    let changed = set_state(catalog, node, incarnation, MemberState::Up)?;
    Ok((Response::Node { changed }, false))
}

pub(super) fn drain(catalog: &mut Catalog, node: NodeId, incarnation: Incarnation) -> Change {
    let changed = !member_at(catalog, node, incarnation)?.draining || catalog.is_restarting(node);
    if changed {
        restarts::stop_waiting(catalog);
        member_at(catalog, node, incarnation)?.draining = true;
        bump_placement(catalog);
    }
    Ok((Response::Node { changed }, false))
}

pub(super) fn fail_disk(catalog: &mut Catalog, node: NodeId, incarnation: Incarnation) -> Change {
    let changed = !std::mem::replace(&mut member_at(catalog, node, incarnation)?.has_disk_fault, true);
    if changed {
        restarts::stop_waiting(catalog);
    }
    let before = catalog.configurations.clone();
    fail_over(catalog, node, Cause::Unresponsive);
    if changed || catalog.configurations != before {
        bump_placement(catalog);
    }
    Ok((Response::Node { changed }, false))
}

pub(super) fn restore_disk(catalog: &mut Catalog, node: NodeId, incarnation: Incarnation) -> Change {
    let changed = std::mem::take(&mut member_at(catalog, node, incarnation)?.has_disk_fault);
    if changed {
        bump_placement(catalog);
    }
    Ok((Response::Node { changed }, false))
}

/// Drains a node because of its bad links, or ends the drain (rule 106). Its replicas stay in sync until they
/// are moved as in any drain: the primaries have removed the backups that they cannot reach, so it often has
/// last copies.
pub(super) fn set_link_fault(
    catalog: &mut Catalog,
    node: NodeId,
    incarnation: Incarnation,
    cut_from: &BTreeSet<NodeId>,
) -> Change {
    let member = member_at(catalog, node, incarnation)?;
    if member.cut_from == *cut_from {
        return Ok((Response::Node { changed: false }, false));
    }
    member.cut_from.clone_from(cut_from);
    if member.has_link_fault() {
        restarts::note_failure(catalog, node);
    }

    // A learner behind a bad link would hold up its partition until the long timeout of learners.
    let mut configurations = catalog.configurations().to_vec();
    for held in &mut configurations {
        let mut learners = held.learners.clone();
        learners.retain(|learner| !catalog.is_cut_from_primary(held, learner.node));
        if Mutant::DrainsLastCopy.is_on() && held.sole_node() == Some(node) {
            held.remove_node(node);
            held.begin_epoch();
        } else if learners != held.learners {
            held.learners = learners;
            held.begin_epoch();
        }
    }
    catalog.configurations = Arc::new(configurations);

    bump_placement(catalog);
    Ok((Response::Node { changed: true }, false))
}

/// Sets the state of a member. Returns whether it has changed.
fn set_state(
    catalog: &mut Catalog,
    node: NodeId,
    incarnation: Incarnation,
    state: MemberState,
) -> Result<bool> {
    let member = member_at(catalog, node, incarnation)?;
    let changed = member.state != state;
    member.state = state;
    if changed {
        bump_placement(catalog);
    }
    Ok(changed)
}

/// The member, if this is its present incarnation.
pub(super) fn member_at(
    catalog: &mut Catalog,
    node: NodeId,
    incarnation: Incarnation,
) -> Result<&mut Member> {
    let member = catalog
        .members
        .get_mut(&node)
        .ok_or_else(|| Error::not_found(format!("the node {node} is not a member of this cluster")))?;
    if member.incarnation != incarnation {
        return Err(Error::conflict(format!(
            "start {incarnation} of the node `{}` is over: it is at start {}",
            member.node.name, member.incarnation
        )));
    }
    Ok(member)
}

pub(super) fn lead(catalog: &mut Catalog) -> Change {
    catalog.term = SupervisorTerm(catalog.term.0 + 1);
    bump_placement(catalog);
    Ok((Response::Leads { term: catalog.term }, false))
}

pub(super) fn upgrade(catalog: &mut Catalog, format: Format) -> Change {
    if let Some(old) = catalog.members().find(|member| member.is_up() && member.node.format < format) {
        return Err(Error::conflict(format!("the node `{}` does not know format {format}", old.node.name)));
    }
    catalog.format = catalog.format.max(format);
    bump_placement(catalog);
    Ok((Response::Done, false))
}
