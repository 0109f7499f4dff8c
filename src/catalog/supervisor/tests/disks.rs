//! Disks that stay full or hang.

use embergrid_types::NodeId;

use super::{
    balance::assert_even,
    bench::{Bench, durable_cluster},
    restarts::{health, run},
};
use crate::{
    cluster::{
        health::{ClusterHealth, NodeState, Observations},
        partition_health::Health,
    },
    supervisor::Headroom,
};

const ALL: &[u64] = &[1, 2, 3];

fn replicas(bench: &Bench, id: u64) -> usize {
    let in_sync = bench.catalog.configurations().iter().flat_map(|held| &held.in_sync);
    in_sync.filter(|replica| replica.node == NodeId(id)).count()
}

#[test]
fn a_node_leaves_its_partitions_while_its_disk_is_full() {
    for (backup_count, min_in_sync) in [(0, 1), (1, 1), (1, 2), (2, 2)] {
        let mut bench = Bench::leading(durable_cluster(3, backup_count, min_in_sync));
        let before = replicas(&bench, 3);
        bench.full_disks.insert(3);
        run(&mut bench, 2_000, ALL);
        assert_eq!(replicas(&bench, 3), before, "a moment is no fault");
        run(&mut bench, 4_000, ALL);
        let found = health(&bench.catalog);
        assert_eq!((found.node(NodeId(3)), found.count(Health::Unavailable)), (NodeState::DiskFault, 0));
        assert_eq!(replicas(&bench, 3), 0);
        bench.full_disks.clear();
        run(&mut bench, 5_000, ALL);
        assert_eq!(replicas(&bench, 3), 0, "a moment is no recovery");
        run(&mut bench, 10_000, ALL);
        assert_eq!(replicas(&bench, 3), before);
        assert_even(&bench.catalog);
    }
}

#[test]
fn without_capacity_elsewhere_it_stays_and_its_partitions_are_not_healthy() {
    let mut bench = Bench::leading(durable_cluster(3, 1, 1));
    bench.full_disks.insert(3);
    bench.headroom.insert(2, Headroom::Rows);
    run(&mut bench, 10_000, ALL);
    let observed = Observations { full_disks: [NodeId(3)].into(), ..Observations::default() };
    let found = ClusterHealth::new(&bench.catalog, &observed);
    assert_eq!((found.count(Health::Unavailable), found.is_serving()), (8, true));
}

#[test]
fn disks_that_fill_up_in_turn_do_not_leave_one_copy() {
    let mut bench = Bench::leading(durable_cluster(3, 1, 1));
    for id in [3, 2] {
        bench.full_disks.insert(id);
        run(&mut bench, 6_000, ALL);
    }
    assert_eq!([1, 2, 3].map(|id| replicas(&bench, id)), [12, 12, 0]);
}
