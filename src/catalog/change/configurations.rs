//! Changes of a partition's configuration: which nodes hold its replicas, and in which roles.
//!
//! The *in-sync set* has the replicas that must acknowledge every entry: the primary and its backups. A
//! *learner* is still being filled. An *eligible* replica was removed from the in-sync set but lacks nothing,
//! because too few replicas were left to commit. A *former holder* is a node that has left the in-sync set
//! and keeps an older copy on disk. Replicas are named by their join id, which is new each time a replica is
//! added.
//!
//! Primaries, former holders and the *supervisor* (the leader of the Raft group that orders catalog changes)
//! propose [`Step`]s. The *epoch* numbers the configurations of a partition, and the *generation* rises when
//! the partition may have lost rows. Each step is a compare-and-set: it applies only at the generation and
//! epoch for which it was decided, and begins the next epoch (protocol rule 1). A step edits a copy, called
//! `next` throughout, which replaces the configuration only if the step succeeds.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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

/// Applies the changes in order. Each succeeds or fails on its own.
pub(super) fn configure(catalog: &mut Catalog, changes: &[ConfigurationChange]) -> Change {
    if changes.len() > MAX_CONFIGURATION_CHANGES {
        return Err(Error::invalid(format!("{} configurations cannot change at once", changes.len()))
            .hint(format!("the limit is {MAX_CONFIGURATION_CHANGES}")));
    }

    let outcomes: Vec<Result<Epoch>> = changes.iter().map(|change| change_one(catalog, change)).collect();
    if outcomes.iter().any(Result::is_ok) {
        bump_placement(catalog);
    }
    // The placement version announces the change, so the catalog's version stays.
    Ok((Response::Configured(outcomes), false))
}

/// Applies one change, and returns the epoch that it begins.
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
    let result = match change.step {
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
    result.map_err(|error| error.within(format_args!("partition {partition}")))?;

    next.begin_epoch();
    let epoch = next.epoch;
    Arc::make_mut(&mut catalog.configurations)[usize::from(partition.0)] = next;
    Ok(epoch)
}

/// Adds a learner on `node`, for the primary to fill.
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

/// Adds a filled learner or an eligible replica to the in-sync set.
fn admit(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    if !catalog.has_primary_up(next) {
        // A failed primary keeps its role only while it is alone. With another in-sync replica it would have
        // to be replaced.
        return Err(Error::conflict("its primary is marked as down"));
    }

    let replica = take_replica(&mut next.learners, join)
        .or_else(|| take_replica(&mut next.eligible, join))
        .ok_or_else(|| no_such_role(join))?;
    check_up(catalog, replica.node)?;
    if catalog.member(replica.node).is_some_and(|member| member.has_disk_fault) {
        return Err(Error::conflict(format!("the disk of the node {} is full or hangs", replica.node)));
    }

    next.in_sync.push(replica);
    next.remove_former_holder(replica.node);
    // The primary has outlived the holders that were removed earlier. Their copies cannot be the newest, so a
    // recovery need not wait for them.
    for former in &mut next.former {
        former.is_awaited = false;
    }
    // Forget any suspicion that the primary's data directory is an old copy.
    next.distrusted = None;

    // Commits resume once the set is large enough. An eligible replica could miss them, so it must not be
    // promoted any more (protocol rule 4).
    if next.in_sync.len() >= usize::from(catalog.min_in_sync) && !Mutant::KeepsEligible.is_on() {
        next.eligible.clear();
    }
    // A partition that has all its replicas needs no learners.
    if next.in_sync.len() >= catalog.replicas_wanted() {
        next.learners.clear();
    }
    Ok(())
}

/// Removes a learner or a backup that does not respond. A backup with a disk becomes a former holder.
fn remove(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    if join == next.primary {
        return Err(Error::conflict(format!("replica {join} is the primary")));
    }
    if let Some(learner) = take_replica(&mut next.learners, join) {
        next.remove_former_holder(learner.node);
        return Ok(());
    }

    let node = next.node_in_sync(join).ok_or_else(|| no_such_role(join))?;
    next.take_out(join, usize::from(catalog.min_in_sync));
    if catalog.member(node).is_some_and(Member::is_durable) {
        next.add_former_holder(node);
    }
    Ok(())
}

/// Removes a surplus backup, provided that enough in-sync replicas remain and no learner is being filled.
fn retire(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    if !next.is_backup(join) {
        return Err(no_such_role(join));
    }
    let has_surplus = next.in_sync.len() > catalog.replicas_wanted() && next.learners.is_empty();
    if !has_surplus && !Mutant::DropsBeforeCopy.is_on() {
        return Err(Error::conflict(format!("replica {join} is not a surplus replica")));
    }
    next.in_sync.retain(|replica| replica.join != join);
    Ok(())
}

/// Removes a backup whose rows differ from those of the majority. It does not become eligible.
fn expel(next: &mut Configuration, join: JoinId) -> Result<()> {
    if !next.is_backup(join) {
        return Err(no_such_role(join));
    }
    next.in_sync.retain(|replica| replica.join != join);
    Ok(())
}

/// Names the backup to which the primary is to hand its role.
fn appoint(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    check_backup(catalog, next, join)?;
    next.successor = Some(join);
    Ok(())
}

/// Makes the appointed successor the primary.
///
/// This is safe because only the old primary proposes it, after it has released its lease.
fn hand_over(catalog: &Catalog, next: &mut Configuration, join: JoinId) -> Result<()> {
    check_backup(catalog, next, join)?;
    if next.successor != Some(join) {
        return Err(Error::conflict(format!("replica {join} is not appointed")));
    }
    next.primary = join;
    next.handed_over = true;
    // A tenure is an uninterrupted period in which one replica is the primary.
    next.tenure += 1;
    Ok(())
}

/// Checks that `join` is an in-sync backup whose node is up.
fn check_backup(catalog: &Catalog, next: &Configuration, join: JoinId) -> Result<()> {
    let backup = next.in_sync.iter().find(|replica| replica.join == join && join != next.primary);
    check_up(catalog, backup.ok_or_else(|| no_such_role(join))?.node)
}

/// Makes an eligible replica the primary, after all in-sync replicas have failed.
fn promote(catalog: &Catalog, next: &mut Configuration, join: JoinId, term: SupervisorTerm) -> Result<()> {
    // The supervisor has waited for the old primary's lease to expire. If another control leader has taken
    // over since, that one may have granted a new lease (protocol rule 14).
    if term != catalog.term {
        return Err(Error::conflict(format!("term {term} is over: this is {}", catalog.term)));
    }
    if let Some(alive) = next.in_sync.iter().find(|replica| catalog.is_up(replica.node)) {
        return Err(Error::conflict(format!("replica {} is in sync and up", alive.join)));
    }

    let eligible = next.eligible.iter().find(|replica| replica.join == join);
    let node = eligible.ok_or_else(|| no_such_role(join))?.node;
    check_up(catalog, node)?;
    next.promote(node);
    Ok(())
}

/// Removes a replica from the list of one role, and returns it if it was there.
fn take_replica(role: &mut Vec<Replica>, join: JoinId) -> Option<Replica> {
    let index = role.iter().position(|replica| replica.join == join)?;
    Some(role.remove(index))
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
