//! Invariants of the catalog, checked by tests and by the simulator after every command.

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

fn check_one(catalog: &Catalog, held: &Configuration) {
    if held.is_lost() {
        assert_eq!((held.primary, held.replicas().count()), (JoinId::NOBODY, 0), "{held:?}");
        return;
    }
    assert!(held.in_sync.iter().any(|replica| replica.join == held.primary), "{held:?}");
    assert!(!held.is_recovering, "a partition with replicas recovers: {held:?}");
    let nodes: BTreeSet<_> = held.replicas().map(|replica| replica.node).collect();
    assert_eq!(nodes.len(), held.replicas().count(), "a node holds two replicas: {held:?}");
    let is_short = held.in_sync.len() < usize::from(catalog.min_in_sync);
    assert!(is_short || held.eligible.is_empty(), "{held:?}");
    assert!(held.successor.is_none_or(|join| held.is_backup(join)), "{held:?}");
    let up = |replica: &Replica| catalog.is_up(replica.node);
    assert!(
        held.in_sync.len() == 1 || held.in_sync.iter().all(up),
        "somebody silent is waited for: {held:?}"
    );
    assert!(held.learners.iter().all(up), "{held:?}");
}

/// Panics if no single command can lead from `before` to `after`.
pub(crate) fn check_step(before: &Catalog, after: &Catalog) {
    check(after);
    let next = before.next.join;
    let mut moved =
        before.members != after.members || before.term != after.term || before.restart != after.restart;
    for (was, is) in before.configurations().iter().zip(after.configurations()) {
        if was == is {
            continue;
        }
        moved = true;
        // The end of a recovery is a step of its own, which may follow another one in the same command.
        let fewest = u64::from(!(was.is_recovering && !is.is_recovering && is.is_lost()));
        let epochs = fewest..=1 + u64::from(is.generation > was.generation);
        assert!(epochs.contains(&(is.epoch.0 - was.epoch.0)), "{was:?} {is:?}");
        assert!(is.generation >= was.generation);
        let old: BTreeSet<JoinId> = was.replicas().map(|replica| replica.join).collect();
        for join in is.replicas().map(|replica| replica.join).filter(|join| !old.contains(join)) {
            assert!((next..after.next.join).contains(&join.0), "join {join} is not fresh");
        }
        if is.generation == was.generation && !is.is_lost() {
            // A primary that is behind yields to a former holder, which gets a new join id (rule 46).
            let has_returned =
                |replica: &Replica| replica.join == is.primary && was.former_holder(replica.node).is_some();
            assert!(
                is.in_sync.iter().all(|replica| old.contains(&replica.join) || has_returned(replica)),
                "{was:?} {is:?}"
            );
            let incarnation = |catalog: &Catalog| Some(catalog.member(is.primary_node()?)?.incarnation);
            let is_next = was.primary != is.primary || incarnation(before) != incarnation(after);
            assert_eq!(is.tenure, was.tenure + u64::from(is_next), "{was:?} {is:?}");
        }
    }
    let born = !before.is_founded() && after.is_founded();
    assert_eq!(after.placement.0, before.placement.0 + u64::from(moved || born));
}
