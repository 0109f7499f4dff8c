//! Plans as golden text, and carried out in any order.

use proptest::prelude::*;

use super::*;
use crate::topology::Loads;

/// A cluster that follows its plan.
#[derive(Clone, Debug)]
struct Grid {
    nodes: BTreeSet<NodeId>,
    without_capacity: BTreeSet<NodeId>,
    zones: Zones,
    wanted: usize,
    held: Vec<Option<Holders>>,
}

impl Grid {
    /// As it is founded by nodes 1, 2, ..
    fn new(nodes: u64, partitions: u64, wanted: usize) -> Self {
        let nodes: BTreeSet<NodeId> = (1..=nodes).map(NodeId).collect();
        let mut loads = Loads::new(nodes.iter().copied(), Zones::default());
        let held = (0..partitions).map(|_| {
            let primary = loads.next_primary().unwrap();
            loads.add_primary(primary);
            let mut in_sync = vec![primary];
            while in_sync.len() < wanted
                && let Some(node) = loads.next_replica(primary, &in_sync)
            {
                loads.add_replica(primary, node);
                in_sync.push(node);
            }
            Some(Holders { primary, in_sync, learners: Vec::new(), successor: None })
        });
        Grid {
            held: held.collect(),
            nodes,
            without_capacity: BTreeSet::new(),
            zones: Zones::default(),
            wanted,
        }
    }

    fn moves(&self) -> Vec<(PartitionId, Move)> {
        rebalance(&self.nodes, &self.without_capacity, &self.zones, self.wanted, &self.held)
    }

    fn of(&mut self, partition: PartitionId) -> &mut Holders {
        self.held[usize::from(partition.0)].as_mut().unwrap()
    }

    fn begin(&mut self, partition: PartitionId, to: Move) {
        let wanted = self.wanted;
        let held = self.of(partition);
        assert!(held.learners.is_empty() && held.successor.is_none(), "one thing at a time: {held:?}");
        match to {
            Move::Add(node) => {
                assert!(!held.in_sync.contains(&node) && held.in_sync.len() <= wanted, "{held:?} {node}");
                held.learners.push(node);
            }
            Move::HandOver(node) => {
                assert!(held.in_sync.contains(&node) && node != held.primary, "{held:?} {node}");
                held.successor = Some(node);
            }
            Move::Drop(node) => {
                assert!(held.in_sync.len() > wanted && node != held.primary, "{held:?} {node}");
                held.in_sync.retain(|other| *other != node);
            }
        }
    }

    fn end(held: &mut Holders) {
        held.primary = held.successor.take().unwrap_or(held.primary);
        held.in_sync.append(&mut held.learners);
    }

    /// Everything to its end, one step of each partition after the other; what was done.
    fn settle(&mut self) -> Vec<(PartitionId, Move)> {
        let mut done = Vec::new();
        loop {
            let moves = self.moves();
            if moves.is_empty() {
                return done;
            }
            for (partition, to) in moves {
                self.begin(partition, to);
                done.push((partition, to));
            }
            self.held.iter_mut().flatten().for_each(Self::end);
            assert!(done.len() < 20 * self.held.len() + 20, "it does not come to an end: {done:?}");
        }
    }

    /// The node is gone.
    fn kill(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        for held in self.held.iter_mut().flatten() {
            held.in_sync.retain(|other| *other != node);
            held.learners.retain(|other| *other != node);
            held.successor = held.successor.filter(|other| *other != node);
            if held.primary == node {
                held.primary = held.in_sync[0];
                held.successor = None;
            }
        }
    }

    /// Fills missing replicas on any free node.
    fn refill(&mut self) {
        let nodes = &self.nodes;
        for (at, held) in self.held.iter_mut().flatten().enumerate() {
            let is_free = |node: &&NodeId| !held.in_sync.contains(node) && !held.learners.contains(node);
            let others: Vec<NodeId> = nodes.iter().filter(is_free).copied().collect();
            let missing =
                self.wanted.saturating_sub(held.in_sync.len() + held.learners.len()).min(others.len());
            held.in_sync.extend((0..missing).map(|nth| others[(at + nth) % others.len()]));
        }
    }

    fn counts(&self, of: impl Fn(&Holders, NodeId) -> bool) -> Vec<usize> {
        let count = |node: &NodeId| self.held.iter().flatten().filter(|held| of(held, *node)).count();
        self.nodes.iter().map(count).collect()
    }

    fn check(&self) {
        let spread = |counts: &[usize]| counts.iter().max().unwrap() - counts.iter().min().unwrap();
        let replicas = self.counts(|held, node| held.in_sync.contains(&node));
        let primaries = self.counts(|held, node| held.primary == node);
        assert!(spread(&replicas) <= 1, "replicas {replicas:?}");
        assert!(spread(&primaries) <= 1, "primaries {primaries:?}");
        for held in self.held.iter().flatten() {
            assert!(self.nodes.contains(&held.primary));
            assert!(held.in_sync.len() >= self.wanted.min(self.nodes.len()), "{held:?}");
            assert!(held.in_sync.len() <= self.wanted, "{held:?}");
        }
    }
}

fn shown(moves: &[(PartitionId, Move)]) -> String {
    let line = |(partition, to): &(PartitionId, Move)| match to {
        Move::Drop(node) => format!("{partition}: -{}", node.0),
        Move::HandOver(node) => format!("{partition}: >{}", node.0),
        Move::Add(node) => format!("{partition}: +{}", node.0),
    };
    moves.iter().map(line).collect::<Vec<_>>().join(", ")
}

fn count(done: &[(PartitionId, Move)], is: impl Fn(&Move) -> bool) -> usize {
    done.iter().filter(|(_, to)| is(to)).count()
}

fn is_add(to: &Move) -> bool {
    matches!(to, Move::Add(_))
}

fn is_hand_over(to: &Move) -> bool {
    matches!(to, Move::HandOver(_))
}

#[test]
fn what_is_even_stays() {
    for (nodes, partitions, wanted) in [(1, 4, 2), (3, 12, 2), (3, 271, 3), (5, 271, 2), (4, 2, 1)] {
        let mut grid = Grid::new(nodes, partitions, wanted);
        assert_eq!(shown(&grid.moves()), "", "{nodes} {partitions} {wanted}");
        grid.nodes.clear();
        assert_eq!(shown(&grid.moves()), "", "there is nowhere to go");
    }
}

#[test]
fn a_node_that_joins_gets_its_share_and_no_more() {
    let mut grid = Grid::new(3, 8, 2);
    grid.nodes.insert(NodeId(4));
    assert_eq!(shown(&grid.moves()), "0: +4, 1: +4, 2: +4, 4: +4");
    let done = grid.settle();
    assert_eq!(shown(&done[4..]), "1: -1, 2: -3, 0: >4, 4: >4, 5: >2, 0: -2, 4: -1");
    grid.check();
}

#[test]
fn nodes_that_come_and_go_move_what_must_move() {
    for (partitions, wanted) in [(271, 2), (271, 3), (16, 2), (1024, 2)] {
        let mut grid = Grid::new(3, partitions, wanted);
        let copies = partitions as usize * wanted;
        for node in [4, 5] {
            grid.nodes.insert(NodeId(node));
            let done = grid.settle();
            grid.check();
            let added = count(&done, is_add);
            let handed_over = count(&done, is_hand_over);
            assert!(added <= copies.div_ceil(node as usize), "{partitions} {wanted} {node}: {added} added");
            let share = (partitions as usize).div_ceil(node as usize);
            assert!(handed_over <= 2 * share, "{partitions} {wanted} {node}: {handed_over} handed over");
        }
        for node in [1, 4] {
            let held = grid.held.iter().flatten().filter(|held| held.in_sync.contains(&NodeId(node))).count();
            grid.nodes.remove(&NodeId(node));
            let done = grid.settle();
            grid.check();
            let added = count(&done, is_add);
            // A few more moves than the minimum, because the assignment is greedy.
            assert!(
                added <= held + held / 20 + 2,
                "{partitions} {wanted} {node}: {added} added, {held} held"
            );
        }
    }
}

#[test]
fn primaries_that_gathered_are_spread_again() {
    let mut grid = Grid::new(3, 90, 3);
    for held in grid.held.iter_mut().flatten() {
        held.primary = NodeId(2);
    }
    let done = grid.settle();
    grid.check();
    assert_eq!((done.len(), count(&done, is_hand_over)), (60, 60));
}

#[test]
fn who_leaves_hands_over_first_and_then_gives_up_what_others_have() {
    let mut grid = Grid::new(3, 6, 2);
    grid.nodes.remove(&NodeId(1));
    let done = grid.settle();
    let first = done.iter().take_while(|(_, to)| is_hand_over(to)).count();
    assert_eq!(first, 2, "{}", shown(&done));
    grid.check();
    // Three replicas, and only two nodes left: no node can replace it.
    let mut grid = Grid::new(3, 6, 3);
    grid.nodes.remove(&NodeId(1));
    let done = grid.settle();
    assert_eq!(count(&done, is_hand_over), done.len(), "{}", shown(&done));
    assert!(grid.held.iter().flatten().all(|held| held.in_sync.len() == 3 && held.primary != NodeId(1)));
}

#[test]
fn a_node_without_capacity_gets_nothing_and_others_take_what_it_would_have_got() {
    let mut grid = Grid::new(4, 24, 2);
    grid.nodes.remove(&NodeId(4));
    grid.without_capacity.insert(NodeId(3));
    let before = grid.counts(|held, node| held.in_sync.contains(&node));
    let done = grid.settle();
    assert!(done.iter().all(|(_, to)| *to != Move::Add(NodeId(3))), "{}", shown(&done));
    assert!(grid.held.iter().flatten().all(|held| !held.in_sync.contains(&NodeId(4))), "it has left");
    let after = grid.counts(|held, node| held.in_sync.contains(&node));
    assert!(after[2] <= before[2] && after.iter().sum::<usize>() == 48, "{before:?} became {after:?}");
    // One that joins relieves it as well.
    grid.nodes.insert(NodeId(5));
    grid.settle();
    grid.without_capacity.clear();
    grid.settle();
    grid.check();
}

#[test]
fn what_is_under_way_is_left_alone_and_counts() {
    let mut grid = Grid::new(3, 8, 2);
    grid.nodes.insert(NodeId(4));
    let first = grid.moves();
    for (partition, to) in &first {
        grid.begin(*partition, *to);
    }
    assert_eq!(shown(&grid.moves()), "", "it is as good as done");
    grid.held[0] = None;
    assert!(grid.moves().iter().all(|(partition, _)| partition.0 != 0));
}

#[test]
fn two_partitions_do_not_trade_primaries_for_ever() {
    let mut grid = Grid::new(4, 19, 3);
    grid.nodes = (1..=6).map(NodeId).collect();
    grid.zones = Zones::new(grid.nodes.iter().copied().zip(["c", "d", "a", "a", "b", "c"]));
    grid.settle();
    assert_eq!(grid.moves(), []);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    /// Nodes get zones and others join. Each partition ends in as many zones as it can be in, and the nodes
    /// of one zone end even.
    #[test]
    fn replicas_end_in_different_zones(
        zones in prop::collection::vec(prop::sample::select(&["a", "b", "c", "d"]), 3..9),
        founders in 3..9_usize,
        partitions in 1..40_u64,
        wanted in 1..4_usize,
        dice in prop::collection::vec(any::<u64>(), 0..6),
    ) {
        let mut grid = Grid::new(founders.min(zones.len()) as u64, partitions, wanted);
        grid.nodes = (1..=zones.len() as u64).map(NodeId).collect();
        grid.zones = Zones::new(grid.nodes.iter().copied().zip(zones.iter().copied()));
        for dice in dice {
            for (_, (partition, to)) in grid.moves().into_iter().enumerate().filter(|(nth, _)| dice >> nth & 1 == 1) {
                grid.begin(partition, to);
            }
            grid.held.iter_mut().flatten().for_each(Grid::end);
        }
        grid.settle();
        let all: BTreeSet<&str> = zones.iter().copied().collect();
        for held in grid.held.iter().flatten() {
            let used: BTreeSet<&str> = held.in_sync.iter().map(|node| zones[node.0 as usize - 1]).collect();
            prop_assert_eq!((held.in_sync.len(), used.len()), (wanted, wanted.min(all.len())), "{:?}", held);
        }
        let replicas = grid.counts(|held, node| held.in_sync.contains(&node));
        for zone in all {
            let counts = || replicas.iter().zip(&zones).filter(|(_, of)| **of == zone).map(|(count, _)| *count);
            prop_assert!(counts().max().unwrap() - counts().min().unwrap() <= 1, "{:?}", replicas);
        }
    }

    /// Any sequence of joins and departures converges to balance, in any order of moves. The plan is
    /// deterministic.
    #[test]
    fn it_comes_to_rest_in_balance(
        nodes in 1..7_u64,
        partitions in 1..40_u64,
        wanted in 1..4_usize,
        events in prop::collection::vec((0..4_u8, 1..9_u64, any::<u64>()), 0..40),
    ) {
        let mut grid = Grid::new(nodes, partitions, wanted);
        for (event, node, dice) in events {
            let node = NodeId(node);
            match event {
                0 => drop(grid.nodes.insert(node)),
                1 if grid.nodes.len() > 1 => drop(grid.nodes.remove(&node)),
                2 if grid.nodes.len() > 1 && grid.held.iter().flatten().all(|held| held.in_sync != [node]) => {
                    grid.kill(node);
                    grid.refill();
                }
                _ => {
                    let moves = grid.moves();
                    prop_assert_eq!(&moves, &grid.moves());
                    for (nth, (partition, to)) in moves.into_iter().enumerate() {
                        if dice >> (nth % 64) & 1 == 1 {
                            grid.begin(partition, to);
                        }
                    }
                    for (nth, held) in grid.held.iter_mut().flatten().enumerate() {
                        if dice >> ((nth + 31) % 64) & 1 == 1 {
                            Grid::end(held);
                        }
                    }
                }
            }
        }
        grid.held.iter_mut().flatten().for_each(Grid::end);
        grid.refill();
        grid.settle();
        let staying = grid.nodes.len();
        for held in grid.held.iter().flatten() {
            prop_assert!(grid.nodes.contains(&held.primary));
            let left = held.in_sync.iter().filter(|node| grid.nodes.contains(node)).count();
            prop_assert_eq!(left, wanted.min(staying));
        }
        let spread = |counts: Vec<usize>| counts.iter().max().unwrap() - counts.iter().min().unwrap();
        prop_assert!(spread(grid.counts(|held, node| held.in_sync.contains(&node))) <= 1);
        prop_assert!(spread(grid.counts(|held, node| held.primary == node)) <= 1);
    }
}

/// The choice of the surplus replica depends on the primary, so the role could oscillate forever.
#[test]
fn a_surplus_replica_is_dropped_before_primaries_are_evened_out() {
    let holders = |nodes: &[u64]| {
        let in_sync: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
        Some(Holders { primary: in_sync[0], in_sync, learners: Vec::new(), successor: None })
    };
    let held = [&[3, 4, 5, 2][..], &[2, 4, 3], &[4, 1, 2], &[5, 1, 3]].map(holders).to_vec();
    let done = Grid { held, ..Grid::new(5, 0, 3) }.settle();
    assert!(done.iter().any(|(_, to)| matches!(to, Move::Drop(_))), "{done:?}");
}
