//! Invariants of the catalog, checked by tests and by the simulator after every command.
//!
//! They concern the configurations of partitions. A partition's *in-sync* replicas have every committed
//! entry, and an *eligible* one has left that set but lacks nothing. Each added replica gets a unique *join
//! id*. The *epoch* counts the changes of a configuration, the *tenure* counts its primaries, and the
//! *generation* rises when rows may have been lost.
//!
//! A *learner* is a replica that is still receiving its copy. A partition that has lost all in-sync replicas
//! may be in *recovery*: it waits to continue from the best copy that a node has kept on disk. The messages
//! of the assertions describe the violation, not the rule.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeSet;

use embergrid_types::JoinId;

use super::configuration::{Configuration, Replica};
use crate::state::Catalog;

/// Panics if the catalog breaks an invariant.
pub(crate) fn check(catalog: &Catalog) {
    assert_eq!(catalog.configurations().len(), usize::from(catalog.partition_count));
    let mut joins = BTreeSet::new();
    for held in catalog.configurations() {
        check_one(catalog, held);
        for replica in held.replicas() {
            assert!(joins.insert(replica.join), "join {} is given twice", replica.join);
            assert!(catalog.member(replica.node).is_some(), "{held:?}");
        }
    }
}

/// Checks the invariants of one partition.
fn check_one(catalog: &Catalog, held: &Configuration) {
    if held.is_lost() {
        assert_eq!((held.primary, held.replicas().count()), (JoinId::NOBODY, 0), "{held:?}");
        return;
    }

    assert!(held.in_sync.iter().any(|replica| replica.join == held.primary), "{held:?}");
    assert!(!held.is_recovering, "a partition with replicas recovers: {held:?}");
    let nodes: BTreeSet<_> = held.replicas().map(|replica| replica.node).collect();
    assert_eq!(nodes.len(), held.replicas().count(), "a node holds two replicas: {held:?}");

    // A removed replica is eligible for promotion only while the in-sync set is too small to commit without
    // it.
    let is_short = held.in_sync.len() < usize::from(catalog.min_in_sync);
    assert!(is_short || held.eligible.is_empty(), "{held:?}");
    // The successor, to which the primary is to hand its role, must be a backup.
    assert!(held.successor.is_none_or(|join| held.is_backup(join)), "{held:?}");

    // A node that is down would block commits, so it stays in sync only as the last replica.
    let is_up = |replica: &Replica| catalog.is_up(replica.node);
    assert!(
        held.in_sync.len() == 1 || held.in_sync.iter().all(is_up),
        "somebody silent is waited for: {held:?}"
    );
    assert!(held.learners.iter().all(is_up), "{held:?}");
}

/// Panics if no single command can lead from `before` to `after`.
pub(crate) fn check_step(before: &Catalog, after: &Catalog) {
    check(after);

    let fresh_joins = before.next.join..after.next.join;
    let mut placement_changed =
        before.members != after.members || before.term != after.term || before.restart != after.restart;
    for (was, is) in before.configurations().iter().zip(after.configurations()) {
        if was == is {
            continue;
        }
        placement_changed = true;

        // A change normally begins exactly one epoch. The end of a recovery, which begins a new generation,
        // is a step of its own and may follow another one in the same command, which makes two. A recovery
        // that finds no copy need not begin any.
        let recovery_found_no_copy = was.is_recovering && !is.is_recovering && is.is_lost();
        let min_epochs = if recovery_found_no_copy { 0 } else { 1 };
        let max_epochs = if is.generation > was.generation { 2 } else { 1 };
        assert!((min_epochs..=max_epochs).contains(&(is.epoch.0 - was.epoch.0)), "{was:?} {is:?}");
        assert!(is.generation >= was.generation);

        let old_joins: BTreeSet<JoinId> = was.replicas().map(|replica| replica.join).collect();
        for join in is.replicas().map(|replica| replica.join).filter(|join| !old_joins.contains(join)) {
            assert!(fresh_joins.contains(&join.0), "join {join} is not fresh");
        }

        if is.generation != was.generation || is.is_lost() {
            continue;
        }

        // Within a generation, a new replica is never in sync at once. The exception is a node that has kept
        // an earlier copy (a former holder): if the primary finds itself behind that copy, the node takes
        // over under a new join id (rule 46).
        let has_returned =
            |replica: &Replica| replica.join == is.primary && was.former_holder(replica.node).is_some();
        assert!(
            is.in_sync.iter().all(|replica| old_joins.contains(&replica.join) || has_returned(replica)),
            "{was:?} {is:?}"
        );

        // A tenure begins exactly when another replica becomes the primary, or the primary's node restarts.
        let incarnation = |catalog: &Catalog| Some(catalog.member(is.primary_node()?)?.incarnation);
        let is_new_tenure = was.primary != is.primary || incarnation(before) != incarnation(after);
        let tenure = if is_new_tenure { was.tenure + 1 } else { was.tenure };
        assert_eq!(is.tenure, tenure, "{was:?} {is:?}");
    }

    // The placement version rises by one exactly when something has changed that it covers.
    let was_founded_now = !before.is_founded() && after.is_founded();
    let increment = u64::from(placement_changed || was_founded_now);
    assert_eq!(after.placement.0, before.placement.0 + increment);
}
