//! Configuration changes, one partition at a time.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Epoch, Error, JoinId, NodeId, Result, SupervisorTerm};

use super::{Change, bump_placement, divergence, recovery, reset::fresh_replica};
use crate::{
    cluster::{
        configuration::{Configuration, ConfigurationChange, Replica, Step},
        member::Member,
    },
    command::Response,
    limits::MAX_CONFIGURATION_CHANGES,
    state::Catalog,
};

pub(super) fn configure(catalog: &mut Catalog, changes: &[ConfigurationChange]) -> Change {
    if changes.len() > MAX_CONFIGURATION_CHANGES {
        return Err(Error::invalid(format!("{} configurations cannot change at once", changes.len()))
            .hint(format!("the limit is {MAX_CONFIGURATION_CHANGES}")));
    }
    let outcomes: Vec<Result<Epoch>> = changes.iter().map(|change| change_one(catalog, change)).collect();
    if outcomes.iter().any(Result::is_ok) {
        bump_placement(catalog);
    }
    Ok((Response::Configured(outcomes), false))
}

fn change_one(catalog: &mut Catalog, change: &ConfigurationChange) -> Result<Epoch> {
    let partition = change.partition;
    let present = catalog
        .configuration(partition)
        .ok_or_else(|| Error::not_found(format!("there is no partition {partition}")))?;
    let is_present = (present.generation, present.epoch) == (change.generation, change.epoch);
    if !is_present && !Mutant::ChangesAnyEpoch.is_on() {
        return Err(Error::conflict(format!(
            "partition {partition} is at generation {}, epoch {}, not at {}, {}",
            present.generation, present.epoch, change.generation, change.epoch
        )));
    }
    let mut next = present.clone();
    let taken = match change.step {
        Step::AddLearner { node } => add_learner(catalog, &mut next, node),
        Step::Admit { join } => admit(catalog, &mut next, join),
        Step::Remove { join } => remove(catalog, &mut next, join),
        Step::Retire { join } => retire(catalog, &mut next, join),
        Step::Appoint { join } => appoint(catalog, &mut next, join),
        Step::HandOver { join } => hand_over(catalog, &mut next, join),
        Step::Offer { node, offer } => recovery::offer(&mut next, node, offer),
        Step::Yield { node, is_stale } => divergence::yield_to(catalog, &mut next, node, is_stale),
        Step::Waive { end } => divergence::waive(catalog, &mut next, end),
        Step::RemoveStale { join } => divergence::remove_stale(catalog, &mut next, join),
        Step::Compare { node, committed } => divergence::compare(&mut next, node, committed),
        Step::Expel { join } => expel(&mut next, join),
        Step::Promote { join, term } => promote(catalog, &mut next, join, term),
    };
    taken.map_err(|error| error.within(format_args!("partition {partition}")))?;
    next.begin_epoch();
    let epoch = next.epoch;
    Arc::make_mut(&mut catalog.configurations)[usize::from(partition.0)] = next;
    Ok(epoch)
}

fn add_learner(catalog: &mut Catalog, next: &mut Configuration, node: NodeId) -> Result<()> {
    if !catalog.has_primary_up(next) {
        return Err(Error::conflict("there is no primary to fill a learner from"));
    }
    check_up(catalog, node)?;
    if let Some(present) = next.replica_at(node) {
        return Err(Error::conflict(format!("the node {node} holds replica {} of it", present.join)));
    }
    if next.protects_copy(node) {
        return Err(Error::conflict(format!("the node {node} keeps a copy that may be newer")));
    }
    if catalog.is_cut_from_primary(next, node) {
        return Err(Error::conflict(format!("its primary cannot reach the node {node}")));
    }
    next.learners.push(fresh_replica(&mut catalog.next.join, node));
    Ok(())
}

/// Adds a replica to the in-sync set. When the set is large enough, commits resume, so eligible replicas must
/// not be promoted any more (rule 4). When it is complete, learners are not needed.
fn admit(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    if !catalog.has_primary_up(next) {
        // A failed primary keeps its role only while it is alone. With another in-sync replica it would have
        // to be replaced.
        return Err(Error::conflict("its primary is marked as down"));
    }
    let Configuration { learners, eligible, .. } = &mut *next;
    let replica =
        taken(learners, join).or_else(|| taken(eligible, join)).ok_or_else(|| no_such_role(join))?;
    check_up(catalog, replica.node)?;
    if catalog.member(replica.node).is_some_and(|member| member.has_disk_fault) {
        return Err(Error::conflict(format!("the disk of the node {} is full or hangs", replica.node)));
    }
    next.in_sync.push(replica);
    next.forget(replica.node);
    // The primary has outlived those that were removed before.
    next.former.iter_mut().for_each(|former| former.is_awaited = false);
    next.distrusted = None;
    if next.in_sync.len() >= usize::from(catalog.min_in_sync) && !Mutant::KeepsEligible.is_on() {
        next.eligible.clear();
    }
    if next.in_sync.len() >= catalog.replicas_wanted() {
        next.learners.clear();
    }
    Ok(())
}

fn remove(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    if join == next.primary {
        return Err(Error::conflict(format!("replica {join} is the primary")));
    }
    if let Some(learner) = taken(&mut next.learners, join) {
        next.forget(learner.node);
        return Ok(());
    }
    let node = next.node_in_sync(join).ok_or_else(|| no_such_role(join))?;
    next.take_out(join, usize::from(catalog.min_in_sync));
    if catalog.member(node).is_some_and(Member::is_durable) {
        next.remember(node);
    }
    Ok(())
}

fn retire(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    if !next.is_backup(join) {
        return Err(no_such_role(join));
    }
    let is_whole = next.in_sync.len() > catalog.replicas_wanted() && next.learners.is_empty();
    if !is_whole && !Mutant::DropsBeforeCopy.is_on() {
        return Err(Error::conflict(format!("replica {join} is not a surplus replica")));
    }
    next.in_sync.retain(|replica| replica.join != join);
    Ok(())
}

fn expel(next: &mut Configuration, join: JoinId) -> Result<()> {
    if !next.is_backup(join) {
        return Err(no_such_role(join));
    }
    next.in_sync.retain(|replica| replica.join != join);
    Ok(())
}

fn appoint(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    check_backup(catalog, next, join)?;
    next.successor = Some(join);
    Ok(())
}

/// Safe because only the old primary proposes this, after it has released its lease.
fn hand_over(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    check_backup(catalog, next, join)?;
    if next.successor != Some(join) {
        return Err(Error::conflict(format!("replica {join} is not appointed")));
    }
    next.primary = join;
    next.handed_over = true;
    next.tenure += 1;
    Ok(())
}

fn check_backup(catalog: &Catalog, next: &Configuration, join: JoinId) -> Result<()> {
    let backup = next.in_sync.iter().find(|replica| replica.join == join && join != next.primary);
    check_up(catalog, backup.ok_or_else(|| no_such_role(join))?.node)
}

fn promote(catalog: &Catalog, next: &mut Configuration, join: JoinId, term: SupervisorTerm) -> Result<()> {
    if term != catalog.term {
        return Err(Error::conflict(format!("term {term} is over: this is {}", catalog.term)));
    }
    if let Some(heard) = next.in_sync.iter().find(|replica| catalog.is_up(replica.node)) {
        return Err(Error::conflict(format!("replica {} is in sync and up", heard.join)));
    }
    let heir =
        next.eligible.iter().find(|replica| replica.join == join).ok_or_else(|| no_such_role(join))?.node;
    check_up(catalog, heir)?;
    next.promote(heir);
    Ok(())
}

fn taken(role: &mut Vec<Replica>, join: JoinId) -> Option<Replica> {
    let at = role.iter().position(|replica| replica.join == join)?;
    Some(role.remove(at))
}

pub(super) fn check_up(catalog: &Catalog, node: NodeId) -> Result<()> {
    if catalog.is_up(node) {
        return Ok(());
    }
    Err(Error::conflict(format!("the node {node} is not up")))
}

pub(super) fn no_such_role(join: JoinId) -> Error {
    Error::conflict(format!("replica {join} has no such role in it"))
}
