//! A new cluster from the catalog of one node.

use embergrid_types::NodeId;

use super::placement::{cluster, node};
use crate::{
    cluster::{
        durability::{Durability, Integrity, Inventory},
        invariants::check,
        member::Node,
        partition_health::Health,
    },
    command::Command,
    state::Catalog,
};

const SURVIVOR: NodeId = NodeId(3);

fn start(catalog: &mut Catalog, integrity: Integrity) {
    let node = Node { durability: Durability::Sync, ..node(SURVIVOR.0) };
    let found = Some(Inventory { others: integrity, ..Inventory::missing() });
    catalog.apply(&Command::StartNode { node, after: None, found }).unwrap();
    check(catalog);
}

fn lost(catalog: &Catalog) -> usize {
    catalog.configurations().iter().filter(|held| catalog.health(held) == Health::Lost).count()
}

#[test]
fn the_survivor_goes_on_with_its_replicas_and_the_other_partitions_are_lost() {
    let old = cluster(3, 6, 1, 1);
    let mut new = old.clone();
    assert!(new.regroup(NodeId(4), 8).is_err());
    new.regroup(SURVIVOR, 8).unwrap();
    check(&new);
    assert_eq!((new.cluster, new.members().count(), lost(&new)), (8, 1, 2));
    assert!(new.version > old.version && new.next_session() > old.next_session());

    start(&mut new, Integrity::Complete);
    for (was, is) in old.configurations().iter().zip(new.configurations()) {
        assert_eq!(is.is_recovering && is.awaits_offer(SURVIVOR), was.replica_at(SURVIVOR).is_some());
        assert!(is.generation.0 > was.generation.0 + 1, "the old cluster may have used the next one");
    }
}

#[test]
fn damaged_replicas_of_the_survivor_wait_for_an_operator() {
    let mut catalog = cluster(3, 6, 2, 1);
    catalog.regroup(SURVIVOR, 8).unwrap();
    start(&mut catalog, Integrity::Damaged);
    assert_eq!(lost(&catalog), 6);
}
