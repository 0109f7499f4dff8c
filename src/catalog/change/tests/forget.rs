//! Members that are gone for good.

use embergrid_types::{Incarnation, NodeId};

use crate::{
    cluster::{durability::Durability, founding::Founding, invariants::check_step, member::Node},
    command::Command,
    state::Catalog,
};

/// Three nodes with disks, of which these have failed.
fn cluster(failed: &[u64]) -> Catalog {
    let node = |id| Node {
        id: NodeId(id),
        name: format!("n{id}"),
        durability: Durability::Async,
        ..Node::default()
    };
    let mut catalog = Catalog::default();
    let founding = Founding { others: vec![node(2), node(3)], ..Founding::alone(9, 6, node(1)) };
    catalog.apply(&Command::Found(founding)).unwrap();
    for id in failed {
        catalog.apply(&Command::FailNode { node: NodeId(*id), incarnation: Incarnation(1) }).unwrap();
    }
    catalog
}

fn forget(catalog: &mut Catalog, id: u64) -> Result<(), String> {
    let before = catalog.clone();
    let forgotten = catalog.apply(&Command::ForgetNode { node: NodeId(id), force: false });
    check_step(&before, catalog);
    forgotten.map(drop).map_err(|error| error.message.to_string())
}

#[test]
fn nothing_is_left_of_a_forgotten_node() {
    let mut catalog = cluster(&[3]);
    assert!(forget(&mut catalog, 2).unwrap_err().ends_with("is up"));
    forget(&mut catalog, 3).unwrap();
    assert_eq!(catalog.members().len(), 2);
    assert!(catalog.configurations().iter().all(|held| held.former.is_empty()));
    assert!(forget(&mut catalog, 3).unwrap_err().contains("not a member"));
}

#[test]
fn a_node_that_may_have_a_last_copy_is_not_forgotten() {
    let mut catalog = cluster(&[3, 2]);
    for id in [2, 3] {
        assert!(forget(&mut catalog, id).unwrap_err().contains("may have the last copy of 2 partitions"));
    }
    catalog.apply(&Command::ResetLost { unavailable: true }).unwrap();
    for id in [2, 3] {
        forget(&mut catalog, id).unwrap();
    }
}
