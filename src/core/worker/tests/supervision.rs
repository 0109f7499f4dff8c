//! Leases count after the placement by which they were granted, and for one start of a node.

use std::sync::Arc;

use embergrid_catalog::{
    Catalog, Command, Founding, Node,
    supervisor::{Beacon, Grant, Headroom, Input, MemoryUse, Settings},
};
use embergrid_types::{Incarnation, NodeId, Now, PartitionId, PlacementVersion};

use crate::worker::{
    supervision::{BEACON_EVERY_US, Effect, Message, Supervision},
    timekeeper::Offset,
};

const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

fn node(id: NodeId) -> Node {
    Node {
        id,
        name: format!("n{id}"),
        address: String::new(),
        peer_address: String::new(),
        ..Node::default()
    }
}

/// Two nodes have founded a cluster.
fn founded() -> Catalog {
    let mut catalog = Catalog::default();
    let founding = Founding { others: vec![node(OTHER)], ..Founding::alone(9, 1, node(ME)) };
    catalog.apply(&Command::Found(founding)).unwrap();
    catalog
}

fn supervision() -> Supervision {
    Supervision::new(ME, Incarnation(1), Settings::default())
}

fn handle(supervision: &mut Supervision, input: Input) -> Vec<Effect> {
    let mut effects = Vec::new();
    supervision.handle(Now::default(), input, &mut effects);
    effects
}

fn grant(supervision: &mut Supervision, incarnation: u64, placement: PlacementVersion) -> Vec<Effect> {
    let grant = Grant { to: ME, incarnation: Incarnation(incarnation), sent_us: 7, placement };
    let mut effects = Vec::new();
    supervision.handle_message(Now::default(), Message::Grant(grant), &mut effects);
    effects
}

#[test]
fn a_lease_waits_for_the_placement_by_which_it_was_granted() {
    let mut supervision = supervision();
    let catalog = founded();
    assert!(grant(&mut supervision, 1, catalog.placement).is_empty());
    let effects = handle(&mut supervision, Input::Catalog(Arc::new(catalog)));
    let until = 7 + Settings::default().lease_us;
    assert!(
        matches!(effects[..], [Effect::Placement(_), Effect::Lease { until_us }] if until_us == until),
        "{effects:?}"
    );
}

#[test]
fn a_lease_of_another_start_of_the_node_counts_for_nothing() {
    let mut supervision = supervision();
    let catalog = founded();
    let placement = catalog.placement;
    handle(&mut supervision, Input::Catalog(Arc::new(catalog)));
    assert!(grant(&mut supervision, 2, placement).is_empty());
    assert_eq!(grant(&mut supervision, 1, placement).len(), 1);
}

#[test]
fn heartbeats_say_whether_the_receiver_is_heard() {
    let mut supervision = supervision();
    handle(&mut supervision, Input::Catalog(Arc::new(founded())));
    // A node that was heard of counts as heard for a while.
    let later = Now { mono_us: 10 * Settings::default().failure_timeout_us, ..Now::default() };
    let hears = |supervision: &mut Supervision| {
        let mut effects = Vec::new();
        supervision.beacon(later, MemoryUse::default(), &mut effects);
        let [Effect::Send { to: OTHER, message: Message::Beacon(beacon, _) }] = effects[..] else {
            panic!("{effects:?}")
        };
        beacon.hears_you
    };
    assert!(!hears(&mut supervision));
    let beacon = Beacon {
        from: OTHER,
        incarnation: Incarnation(1),
        sent_us: 0,
        hears_you: true,
        reach: Default::default(),
        memory: MemoryUse::default(),
    };
    supervision.handle_message(later, Message::Beacon(beacon, Default::default()), &mut Vec::new());
    assert!(hears(&mut supervision));
    assert!(
        Message::Beacon(beacon, Default::default()).may_come_from(OTHER)
            && !Message::Beacon(beacon, Default::default()).may_come_from(ME)
    );
}

#[test]
fn workers_are_told_which_nodes_are_full_whenever_that_changes() {
    let mut supervision = supervision();
    handle(&mut supervision, Input::Catalog(Arc::new(founded())));
    let mut told = |from: NodeId, headroom: Headroom| {
        let memory = MemoryUse { headroom, ..MemoryUse::default() };
        let beacon = Beacon {
            from,
            incarnation: Incarnation(1),
            sent_us: 0,
            hears_you: true,
            reach: Default::default(),
            memory,
        };
        let mut effects = Vec::new();
        supervision.handle_message(Now::default(), Message::Beacon(beacon, Default::default()), &mut effects);
        let full = effects.into_iter().filter_map(|effect| match effect {
            Effect::Full(nodes) => Some(nodes.iter().copied().collect::<Vec<_>>()),
            _ => None,
        });
        full.collect::<Vec<_>>()
    };
    let nothing: [Vec<NodeId>; 0] = [];
    assert_eq!(told(OTHER, Headroom::Rows), nothing);
    assert_eq!(told(OTHER, Headroom::Full), [[OTHER]]);
    assert_eq!(told(OTHER, Headroom::Full), nothing);
    assert_eq!(told(ME, Headroom::Full), [[ME, OTHER]]);
    assert_eq!(told(NodeId(9), Headroom::Full), nothing, "it is no member");
    assert_eq!(told(OTHER, Headroom::Replicas), [[ME]]);
}

#[test]
fn partitions_without_a_lease_are_reported_until_they_are_served_again() {
    let mut here = supervision();
    let mut there = Supervision::new(OTHER, Incarnation(1), Settings::default());
    handle(&mut here, Input::Catalog(Arc::new(founded())));
    handle(&mut there, Input::Catalog(Arc::new(founded())));
    let at = |ms: u64| Now { mono_us: ms * 1_000, ..Now::default() };
    // The partitions that node 2 considers unserved, after node 1 has reported these.
    let mut heard = |ms, unserved: &[PartitionId]| {
        let mut effects = Vec::new();
        here.report(at(ms), unserved, &mut effects);
        let sent = effects.len();
        for effect in effects {
            let Effect::Send { to: OTHER, message } = effect else { panic!("{effect:?}") };
            assert!(message.may_come_from(ME) && !message.may_come_from(OTHER));
            there.handle_message(at(ms), message, &mut Vec::new());
        }
        (sent, there.observe(at(ms)).unserved.into_iter().collect::<Vec<_>>())
    };
    assert_eq!(heard(0, &[]), (0, vec![]), "nothing is sent while all is well");
    let unserved = [PartitionId(0)];
    assert_eq!(heard(50, &unserved), (1, vec![(ME, PartitionId(0))]));
    assert_eq!(heard(100, &[]), (1, vec![]), "the end is heard of at once");
    assert_eq!(heard(150, &unserved).1.len(), 1);
    assert_eq!(heard(5_000, &[]), (0, vec![]), "a report that is not repeated does not last");
}

#[test]
fn a_node_tells_by_itself_which_others_have_failed() {
    let mut supervision = supervision();
    handle(&mut supervision, Input::Catalog(Arc::new(founded())));
    let step_us = BEACON_EVERY_US;
    let timeout_us = Settings::default().failure_timeout_us;
    let mut pass = |from_us: u64, until_us: u64, hears_you: Option<bool>| {
        for mono_us in (from_us..=until_us).step_by(step_us as usize) {
            let now = Now { mono_us, ..Now::default() };
            supervision.beacon(now, MemoryUse::default(), &mut Vec::new());
            if let Some(hears_you) = hears_you {
                let memory = MemoryUse::default();
                let beacon = Beacon {
                    from: OTHER,
                    incarnation: Incarnation(1),
                    sent_us: 0,
                    hears_you,
                    reach: Default::default(),
                    memory,
                };
                supervision.handle_message(now, Message::Beacon(beacon, Default::default()), &mut Vec::new());
            }
        }
        supervision.observe(Now { mono_us: until_us, ..Now::default() }).silent
    };
    assert_eq!(pass(0, timeout_us - step_us, None), [].into(), "it may still begin");
    assert_eq!(pass(timeout_us, 2 * timeout_us, None), [OTHER].into());
    assert_eq!(pass(2 * timeout_us, 3 * timeout_us, Some(true)), [].into());
    // It can be heard, and what is sent to it is lost.
    assert_eq!(pass(3 * timeout_us, 12 * timeout_us, Some(false)), [OTHER].into());
}

#[test]
fn a_restarted_node_waits_for_the_clocks_of_nodes_that_have_left() {
    let knows_the_time = |others: &[NodeId]| {
        let mut catalog = Catalog::default();
        let incarnation = Incarnation(1);
        let alone = Founding::alone(9, 1, node(ME));
        let founding =
            Founding { others: others.iter().copied().map(node).collect(), backup_count: 0, ..alone };
        catalog.apply(&Command::Found(founding)).unwrap();
        for &node in others {
            catalog.apply(&Command::DrainNode { node, incarnation }).unwrap();
            catalog.apply(&Command::FailNode { node, incarnation }).unwrap();
        }
        let mut supervision = supervision();
        handle(&mut supervision, Input::Catalog(Arc::new(catalog)));
        supervision.beacon(Now::default(), MemoryUse::default(), &mut Vec::new());
        supervision.offset() != Offset::UNKNOWN
    };
    assert!(!knows_the_time(&[OTHER, NodeId(3)]), "they may have returned since the catalog was stored");
    assert!(knows_the_time(&[OTHER]), "the survivor of two has nobody to wait for");
}
