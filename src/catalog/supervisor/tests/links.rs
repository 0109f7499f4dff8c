//! Bad network links (protocol rules 105 and 106).

use std::collections::BTreeSet;

use embergrid_types::{Incarnation, NodeId, PartitionId};

use super::{
    balance::assert_even,
    bench::{Bench, durable, durable_cluster},
};
use crate::{
    cluster::{
        configuration::{Configuration, Step},
        durability::{Integrity, Inventory},
        health::{ClusterHealth, NodeState, Observations},
        invariants::check_step,
        partition_health::Health,
    },
    command::Command,
    state::Catalog,
    supervisor::{Beacon, Input, MemoryUse, NetworkLink, Reach, Settings, Supervisor},
};

/// The cluster around node 1, which leads. All nodes vote.
struct Network {
    bench: Bench,
    down: BTreeSet<NetworkLink>,
    dead: BTreeSet<NodeId>,
    /// The times in milliseconds at which a node was drained, or has returned.
    changes_ms: Vec<u64>,
}

fn link(one: u64, other: u64) -> NetworkLink {
    NetworkLink::between(NodeId(one), NodeId(other))
}

impl Network {
    fn new(catalog: Catalog) -> Self {
        let mut bench = Bench::leading(catalog);
        bench.input(Input::Voters(bench.catalog.up()));
        let mut network =
            Network { bench, down: BTreeSet::new(), dead: BTreeSet::new(), changes_ms: Vec::new() };
        network.run(1_000);
        network
    }

    /// A cluster with two copies of each partition, in which these links have been down for ten seconds.
    fn with_cuts(nodes: u64, cuts: &[(u64, u64)]) -> Self {
        let mut network = Network::new(durable_cluster(nodes, 1, 1));
        network.down = cuts.iter().map(|(one, other)| link(*one, *other)).collect();
        network.run(10_000);
        network
    }

    fn connects(&self, one: NodeId, other: NodeId) -> bool {
        !self.dead.contains(&one)
            && !self.dead.contains(&other)
            && !self.down.contains(&NetworkLink::between(one, other))
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.bench.now_ms += 100;
            self.send_heartbeats();

            for (proposal, command) in self.bench.proposals() {
                if matches!(command, Command::SetLinkFault { .. }) {
                    self.changes_ms.push(self.bench.now_ms);
                }
                let before = self.bench.catalog.clone();
                self.bench.apply(proposal, &command).unwrap();
                check_step(&before, &self.bench.catalog);
            }

            let partitions = (0..).map(PartitionId).zip(self.bench.catalog.configurations());
            let changes =
                partitions.filter_map(|(at, held)| Some(held.change(at, self.step_of_primary(held)?)));
            self.bench.elsewhere(&Command::Configure(changes.collect()));
        }
    }

    fn send_heartbeats(&mut self) {
        let catalog = self.bench.catalog.clone();
        for member in catalog.members() {
            let from = member.node.id;
            if self.connects(from, NodeId(1)) {
                self.bench.input(Input::Beacon(Beacon {
                    from,
                    incarnation: member.incarnation,
                    sent_us: 0,
                    hears_you: true,
                    reach: Reach::new(&catalog, |to| self.connects(from, to)),
                    memory: MemoryUse::default(),
                }));
            }
        }
    }

    /// A primary removes the backups that it does not reach, admits the replicas that it does, and hands over
    /// its role.
    fn step_of_primary(&self, held: &Configuration) -> Option<Step> {
        let primary = held.primary_node().filter(|node| self.connects(*node, NodeId(1)))?;
        let is_unreached = |node| !self.connects(primary, node) && !self.dead.contains(&node);
        if let Some(backup) = held.in_sync.iter().find(|replica| is_unreached(replica.node)) {
            return Some(Step::Remove { join: backup.join });
        }
        let mut outside = held.learners.iter().chain(&held.eligible);
        if let Some(joiner) = outside.find(|replica| self.connects(primary, replica.node)) {
            return Some(Step::Admit { join: joiner.join });
        }
        held.successor.map(|join| Step::HandOver { join })
    }

    fn drained(&self) -> Vec<u64> {
        let members = self.bench.catalog.members();
        members.filter(|member| member.has_link_fault()).map(|member| member.node.id.0).collect()
    }

    /// Asserts that every partition has all its copies, and that none is on a drained node.
    fn assert_evacuated(&self) {
        let catalog = &self.bench.catalog;
        for held in catalog.configurations() {
            assert_eq!(catalog.health(held), Health::Healthy, "{held:?}");
            assert!(held.replicas().all(|replica| catalog.stays(replica.node)), "{held:?}");
        }
    }
}

#[test]
fn one_end_of_a_bad_link_is_drained_until_the_link_works_again() {
    for (backup_count, min_in_sync) in [(0, 1), (1, 1), (1, 2)] {
        let mut network = Network::new(durable_cluster(3, backup_count, min_in_sync));
        network.down.insert(link(2, 3));
        network.run(1_500);
        assert_eq!(network.changes_ms, [0; 0], "a short outage is no fault");

        network.run(5_000);
        assert_eq!(network.drained().len(), 1);
        assert_eq!(network.bench.supervisor.bad_links(), [link(2, 3)].into());
        network.assert_evacuated();

        network.down.clear();
        network.run(9_000);
        assert_eq!(network.drained().len(), 1, "the link has not been up for long enough");

        network.run(5_000);
        assert_eq!(network.changes_ms.len(), 2);
        assert_even(&network.bench.catalog);
    }
}

#[test]
fn a_node_that_stalls_again_and_again_has_no_bad_link() {
    let mut network = Network::new(durable_cluster(3, 1, 1));
    for _ in 0..15 {
        network.dead.insert(NodeId(3));
        network.run(600);

        // One node finds it again a moment before the other.
        network.dead.clear();
        network.down.insert(link(2, 3));
        network.run(200);
        network.down.clear();
        network.run(500);
    }
    assert_eq!(network.changes_ms, [0; 0]);
    assert!(network.bench.supervisor.bad_links().is_empty());
}

#[test]
fn a_node_that_the_others_list_only_until_its_timeout_has_no_bad_link() {
    let mut network = Network::new(durable_cluster(3, 1, 1));
    let patient = Settings { failure_timeout_us: 3_000_000, ..Settings::default() };
    network.bench.supervisor = Supervisor::new(NodeId(1), patient);
    network.bench.publish();

    // This node has just started, and has never heard the third. The second has, and waits for it for three
    // seconds.
    network.down.insert(link(1, 3));
    network.run(3_000);
    assert!(network.bench.supervisor.bad_links().is_empty());

    network.run(1_000);
    assert_eq!(
        network.bench.supervisor.bad_links(),
        [link(1, 3)].into(),
        "the third has not crashed after all"
    );
}

#[test]
fn a_drain_takes_no_replica_out_of_sync() {
    let mut network = Network::new(durable_cluster(3, 1, 1));
    network.down.insert(link(2, 3));
    network.run(1_000);
    let mut catalog = network.bench.catalog;
    let before = catalog.configurations().to_vec();
    assert!(before.iter().any(|held| held.sole_node() == Some(NodeId(3)) && !held.learners.is_empty()));

    let cut_from = [NodeId(2)].into();
    catalog.apply(&Command::SetLinkFault { node: NodeId(3), incarnation: Incarnation(1), cut_from }).unwrap();
    for (before, after) in before.iter().zip(catalog.configurations()) {
        assert_eq!((before.primary, &before.in_sync), (after.primary, &after.in_sync));
        assert_eq!(after.learners, [], "the learners behind the link are given up");
    }
}

#[test]
fn calls_across_a_bad_link_are_relayed_by_a_node_that_reaches_both_ends() {
    let mut catalog = durable_cluster(4, 1, 1);
    let cut_from = [NodeId(1), NodeId(3)].into();
    catalog.apply(&Command::SetLinkFault { node: NodeId(2), incarnation: Incarnation(1), cut_from }).unwrap();

    assert_eq!(catalog.relays(NodeId(2)), [(NodeId(1), NodeId(4)), (NodeId(3), NodeId(4))].into());
    assert_eq!(catalog.relays(NodeId(3)), [(NodeId(2), NodeId(4))].into());
    assert_eq!(catalog.relays(NodeId(4)), [].into());
}

#[test]
fn a_flapping_link_drains_a_node_once() {
    let mut network = Network::new(durable_cluster(3, 1, 1));
    for _ in 0..10 {
        network.down.insert(link(2, 3));
        network.run(700);
        network.down.clear();
        network.run(3_000);
    }
    assert_eq!(network.changes_ms.len(), 1);
    network.assert_evacuated();
}

#[test]
fn a_link_that_fails_again_and_again_must_work_for_longer_each_time() {
    let mut network = Network::new(durable_cluster(3, 1, 1));
    for _ in 0..4 {
        network.down.insert(link(2, 3));
        network.run(3_000);
        network.down.clear();
        network.run(15_000);
    }
    assert_eq!(network.changes_ms.len(), 3, "the node returns once, and then stays drained");

    network.run(6_000);
    assert_eq!(network.drained(), [0; 0]);
}

#[test]
fn a_dead_node_is_not_a_bad_link() {
    let mut network = Network::new(durable_cluster(3, 1, 1));
    network.dead.insert(NodeId(3));
    network.run(10_000);
    assert_eq!(network.bench.supervisor.bad_links(), [].into());
    assert!(network.changes_ms.is_empty() && !network.bench.supervisor.avoids_leading());
}

#[test]
fn the_fewest_nodes_are_drained_one_at_a_time() {
    let star = Network::with_cuts(5, &[(2, 3), (2, 4), (2, 5)]);
    assert_eq!(star.drained(), [2]);
    star.assert_evacuated();

    // The node with the most bad links is not in the smallest cover.
    let spider = Network::with_cuts(9, &[(2, 3), (2, 4), (2, 5), (3, 6), (4, 7), (5, 8)]);
    assert_eq!(spider.drained(), [3, 4, 5]);
    assert!(spider.changes_ms.windows(2).all(|pair| pair[1] - pair[0] >= 2_000), "{:?}", spider.changes_ms);
    spider.assert_evacuated();
}

#[test]
fn no_node_is_drained_if_no_connected_majority_would_remain() {
    let network = Network::with_cuts(4, &[(2, 3), (3, 4), (2, 4)]);
    assert_eq!(network.bench.supervisor.bad_links().len(), 3);
    assert_eq!(network.drained(), [0; 0]);
}

#[test]
fn a_leader_at_one_end_gives_way_to_a_voter_that_reaches_everyone() {
    let mut network = Network::with_cuts(3, &[(1, 2)]);
    assert!(network.bench.supervisor.avoids_leading());
    assert_eq!(network.drained(), [0; 0]);

    // Node 3 could not be elected without the vote of this node.
    network.bench.input(Input::Voters([NodeId(1), NodeId(3)].into()));
    network.run(100);
    assert!(!network.bench.supervisor.avoids_leading());

    let no_better = Network::with_cuts(4, &[(1, 2), (3, 4)]);
    assert!(!no_better.bench.supervisor.avoids_leading());
    assert_eq!(no_better.drained().len(), 1);
    no_better.assert_evacuated();
}

#[test]
fn a_drained_node_returns_at_once_when_the_other_end_crashes() {
    let mut network = Network::with_cuts(3, &[(2, 3)]);
    let other_end = 5 - network.drained()[0];
    network.dead.insert(NodeId(other_end));
    network.run(3_000);
    assert_eq!(network.drained(), [0; 0]);
    network.assert_evacuated();
}

#[test]
fn a_drained_node_stays_drained_when_it_restarts() {
    let mut network = Network::with_cuts(3, &[(2, 3)]);
    let drained = network.drained()[0];
    network.dead.insert(NodeId(drained));
    network.run(15_000);

    network.dead.clear();
    let found = Some(Inventory { others: Integrity::Complete, ..Inventory::missing() });
    network.bench.elsewhere(&Command::StartNode { node: durable(drained), after: None, found });
    network.run(5_000);
    assert_eq!((network.drained(), network.changes_ms.len()), (vec![drained], 1));
}

#[test]
fn the_end_that_an_operator_drains_takes_the_place_of_the_other() {
    let mut network = Network::with_cuts(3, &[(2, 3)]);
    let other_end = NodeId(5 - network.drained()[0]);
    network.bench.elsewhere(&Command::DrainNode { node: other_end, incarnation: Incarnation(1) });
    network.run(5_000);
    assert_eq!(network.drained(), [other_end.0]);
    network.assert_evacuated();
    assert!(network.bench.catalog.is_safe_to_stop(other_end));
}

#[test]
fn a_node_behind_a_bad_link_is_not_shown_as_down() {
    let network = Network::with_cuts(3, &[(2, 3)]);
    let drained = NodeId(network.drained()[0]);
    let state = |bad_links| {
        let observed = Observations { silent: [drained].into(), bad_links, ..Observations::default() };
        ClusterHealth::new(&network.bench.catalog, &observed).node(drained)
    };
    assert_eq!(state([link(2, 3)].into()), NodeState::LinkFault);
    assert_eq!(state([].into()), NodeState::Down);
}
