//! Copies that a restarted primary has gone on without (protocol rule 46).

use embergrid_api::admin::Keep;
use embergrid_types::{Epoch, Generation, Incarnation, NodeId, PartitionId, Position, Seq};

use super::placement::node;
use crate::{
    cluster::{
        configuration::Step,
        durability::{Durability, Integrity, Inventory},
        founding::Founding,
        member::Node,
        recovery::Offer,
    },
    command::{Command, Response},
    state::Catalog,
};

fn durable(id: u64) -> Node {
    Node { durability: Durability::Async, ..node(id) }
}

fn at(seq: u64) -> Position {
    Position { generation: Generation(1), epoch: Epoch(1), seq: Seq(seq) }
}

fn take(catalog: &mut Catalog, step: Step) -> bool {
    let change = catalog.configurations()[0].change(PartitionId(0), step);
    matches!(catalog.apply(&Command::Configure(vec![change])), Ok(Response::Configured(taken)) if taken[0].is_ok())
}

fn start(catalog: &mut Catalog, node: NodeId, integrity: Integrity) {
    let found = Some(Inventory { others: integrity, ..Inventory::missing() });
    catalog.apply(&Command::StartNode { node: durable(node.0), after: None, found }).unwrap();
}

/// One partition whose primary has gone on from seq 5, and the nodes of that primary and of the silent
/// backup.
fn waived() -> (Catalog, NodeId, NodeId) {
    let mut catalog = Catalog::default();
    let founding = Founding { others: vec![durable(2), durable(3)], ..Founding::alone(9, 1, durable(1)) };
    catalog.apply(&Command::Found(founding)).unwrap();
    let [primary, backup] = [0, 1].map(|at| catalog.configurations()[0].in_sync[at].node);
    catalog.apply(&Command::FailNode { node: backup, incarnation: Incarnation(1) }).unwrap();
    assert!(take(&mut catalog, Step::Waive { end: at(5) }));
    (catalog, primary, backup)
}

#[test]
fn only_a_copy_with_more_is_protected() {
    let earlier = |seq| Position { epoch: Epoch(0), ..at(seq) };
    for (committed, has_diverged) in [(at(5), false), (at(6), true), (earlier(4), false), (earlier(6), true)]
    {
        let (mut catalog, _, node) = waived();
        start(&mut catalog, node, Integrity::Complete);
        assert!(!take(&mut catalog, Step::AddLearner { node }));
        assert!(take(&mut catalog, Step::Compare { node, committed }));
        assert_eq!(catalog.diverged().contains_key(&node), has_diverged);
        assert_eq!(take(&mut catalog, Step::AddLearner { node }), !has_diverged);
    }
}

#[test]
fn a_node_that_never_returns_can_be_forgotten() {
    let (mut catalog, _, node) = waived();
    catalog.apply(&Command::ForgetNode { node, force: true }).unwrap();
    assert!(catalog.configurations()[0].former.is_empty());
}

#[test]
fn a_recovery_waits_for_the_decision_about_a_diverged_copy() {
    for (keep, inherited) in [(Keep::Current, 9), (Keep::Returned, 6)] {
        let (mut catalog, primary, node) = waived();
        start(&mut catalog, node, Integrity::Complete);
        assert!(take(&mut catalog, Step::Compare { node, committed: at(6) }));
        start(&mut catalog, primary, Integrity::Unsynced);
        assert!(take(&mut catalog, Step::Offer { node: primary, offer: Offer::UpTo(at(9)) }));
        assert!(take(&mut catalog, Step::Offer { node, offer: Offer::UpTo(at(6)) }));
        assert!(catalog.configurations()[0].is_lost());
        catalog.apply(&Command::Resolve(keep)).unwrap();
        assert_eq!(catalog.configurations()[0].start.inherited, Some(at(inherited)));
    }
}
