//! Planned restarts, and the startup check.

use embergrid_types::{Incarnation, NodeId};

use super::{
    balance::{answer_all, assert_even, drain},
    bench::{Bench, cluster, durable, durable_cluster, fail, node},
};
use crate::{
    cluster::{
        configuration::Step,
        durability::{Integrity, Inventory},
        health::{ClusterHealth, NodeState, Observations},
        invariants::check_step,
        partition_health::Health,
        restart::Restart,
        startup::Holdup,
    },
    command::Command,
    state::Catalog,
    supervisor::Headroom,
};

const WAIT_MS: u64 = 60_000;

fn restart(id: u64) -> Command {
    Command::BeginRestart(Restart { node: NodeId(id), incarnation: Incarnation(1), wait_ms: WAIT_MS })
}

/// The node's second start is recorded, with a complete disk.
fn start(bench: &mut Bench, id: u64) {
    let found = Some(Inventory { others: Integrity::Complete, ..Inventory::missing() });
    bench.started.insert(id, 2);
    bench.elsewhere(&Command::StartNode { node: durable(id), after: None, found });
}

/// Time passes, in which everything proposed is applied and the primaries do as they are asked. Returns the
/// number of whole copies: learners that were no former holders.
pub(super) fn run(bench: &mut Bench, ms: u64, heard: &[u64]) -> usize {
    let mut copies = 0;
    for _ in 0..ms / 100 {
        for (proposal, command) in bench.proposals() {
            let before = bench.catalog.clone();
            if let Command::Configure(changes) = &command {
                let copied = changes.iter().filter(|change| {
                    let held = before.configuration(change.partition).unwrap();
                    matches!(change.step, Step::AddLearner { node } if held.former_holder(node).is_none())
                });
                copies += copied.count();
            }
            bench.apply(proposal, &command).unwrap();
            check_step(&before, &bench.catalog);
        }
        bench.pass(100, heard);
        answer_all(bench);
    }
    copies
}

pub(super) fn health(catalog: &Catalog) -> ClusterHealth {
    ClusterHealth::new(catalog, &Observations::default())
}

fn holdup(catalog: &Catalog, id: u64) -> Option<Holdup> {
    health(catalog).holdup(catalog, NodeId(id))
}

/// The last node of a cluster has stopped for a restart.
fn away(nodes: u64) -> Bench {
    let mut bench = Bench::leading(durable_cluster(nodes, 1, 1));
    bench.elsewhere(&restart(nodes));
    assert!(!bench.catalog.is_safe_to_stop(NodeId(nodes)), "it has primaries");
    assert_eq!(run(&mut bench, 1_000, &Vec::from_iter(2..=nodes)), 0);
    assert!(bench.catalog.is_safe_to_stop(NodeId(nodes)));
    bench.elsewhere(&fail(nodes));
    assert_eq!(health(&bench.catalog).node(NodeId(nodes)), NodeState::Restarting);
    bench
}

#[test]
fn a_restart_copies_no_replica() {
    let mut bench = away(3);
    assert_eq!(run(&mut bench, WAIT_MS / 2, &[2]), 0);
    assert_eq!(health(&bench.catalog).count(Health::UnderReplicated), 8);
    start(&mut bench, 3);
    assert_eq!(holdup(&bench.catalog, 3), Some(Holdup::Incomplete(8)));
    assert_eq!(holdup(&bench.catalog, 2), Some(Holdup::UnderReplicated(8)));
    assert_eq!(run(&mut bench, 2_000, &[2, 3]), 0);
    assert_even(&bench.catalog);
    assert_eq!((bench.catalog.restart, holdup(&bench.catalog, 3)), (None, None));
}

#[test]
fn a_slow_start_is_waited_for_too() {
    let mut bench = away(3);
    start(&mut bench, 3);
    for _ in 0..50 {
        bench.pass(100, &[2]);
        for (proposal, command) in bench.proposals() {
            bench.apply(proposal, &command).unwrap();
        }
    }
    assert!(!bench.catalog.is_up(NodeId(3)));
    assert_eq!(run(&mut bench, 1_000, &[2]) + run(&mut bench, 3_000, &[2, 3]), 0);
    assert_even(&bench.catalog);
}

#[test]
fn a_node_that_joins_meanwhile_gets_its_share_afterwards() {
    let mut bench = away(3);
    bench.elsewhere(&Command::StartNode { node: durable(4), after: None, found: None });
    assert_eq!(run(&mut bench, 2_000, &[2, 4]), 0);
    start(&mut bench, 3);
    assert_eq!(run(&mut bench, 5_000, &[2, 3, 4]), 6);
    assert_even(&bench.catalog);
}

#[test]
fn the_wait_has_a_time_limit_that_a_new_leader_keeps() {
    let mut bench = away(3);
    assert_eq!(run(&mut bench, WAIT_MS - 2_000, &[2]), 0);
    bench.lead();
    assert_eq!(run(&mut bench, 3_000, &[2]), 8);
    assert_eq!(health(&bench.catalog).node(NodeId(3)), NodeState::Down);
}

#[test]
fn the_wait_ends_when_a_second_node_fails_or_stops() {
    let crash = Command::StartNode { node: durable(4), after: None, found: None };
    for second in [fail(4), restart(4), drain(4), crash] {
        let mut bench = away(5);
        bench.elsewhere(&second);
        assert_eq!(bench.catalog.restart, None, "{second:?}");
        run(&mut bench, 6_000, &[2, 3]);
        let health = health(&bench.catalog);
        assert_eq!((health.node(NodeId(5)), health.count(Health::UnderReplicated)), (NodeState::Down, 0));
    }
}

#[test]
fn an_operator_ends_the_wait_by_a_drain() {
    let mut bench = away(3);
    bench.elsewhere(&drain(3));
    assert_eq!(run(&mut bench, 2_000, &[2]), 8);
    assert_eq!(health(&bench.catalog).node(NodeId(3)), NodeState::Left);
}

#[test]
fn a_replica_without_which_nothing_commits_is_replaced_first() {
    for (backup_count, min_in_sync, copies) in [(1, 2, 8), (0, 1, 4), (2, 2, 0)] {
        let mut bench = Bench::leading(durable_cluster(3, backup_count, min_in_sync));
        bench.elsewhere(&restart(3));
        assert_eq!(run(&mut bench, 3_000, &[2, 3]), copies);
        assert!(bench.catalog.is_safe_to_stop(NodeId(3)));
        bench.elsewhere(&fail(3));
        assert_eq!(health(&bench.catalog).count(Health::Unavailable), 0);
    }
}

#[test]
fn a_crash_a_drained_node_and_one_without_a_disk_are_not_waited_for() {
    let cases = [
        (durable_cluster(3, 1, 1), vec![fail(3)], vec![2]),
        (durable_cluster(3, 1, 1), vec![drain(3), restart(3)], vec![2, 3]),
        (cluster(3, 12, 1, 1), vec![restart(3)], vec![2, 3]),
    ];
    for (catalog, commands, heard) in cases {
        let mut bench = Bench::leading(catalog);
        commands.iter().for_each(|command| bench.elsewhere(command));
        assert_eq!(run(&mut bench, 3_000, &heard), 8, "{commands:?}");
    }
}

#[test]
fn lack_of_memory_holds_a_rollout() {
    let mut bench = Bench::leading(cluster(3, 12, 1, 1));
    bench.headroom.extend([1, 2, 4].map(|id| (id, Headroom::Rows)));
    bench.pass(100, &[1, 2, 3]);
    bench.elsewhere(&Command::StartNode { node: node(4), after: None, found: None });
    bench.beacon(4);
    bench.effects();
    bench.elsewhere(&fail(3));
    run(&mut bench, 3_000, &[1, 2, 4]);
    assert_eq!(holdup(&bench.catalog, 4), Some(Holdup::UnderReplicated(8)));
    bench.headroom.clear();
    run(&mut bench, 3_000, &[1, 2, 4]);
    assert_eq!(holdup(&bench.catalog, 4), None);
}

#[test]
fn lost_partitions_and_dead_nodes_do_not_hold_a_rollout() {
    let mut catalog = cluster(3, 12, 0, 1);
    catalog.apply(&Command::StartNode { node: node(3), after: None, found: None }).unwrap();
    assert_eq!((health(&catalog).count(Health::Lost), holdup(&catalog, 3)), (4, None));
    let mut catalog = cluster(3, 12, 2, 1);
    catalog.apply(&fail(2)).unwrap();
    assert_eq!((health(&catalog).count(Health::UnderReplicated), holdup(&catalog, 3)), (12, None));
}
