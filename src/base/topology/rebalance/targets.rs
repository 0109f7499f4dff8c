//! Chooses the nodes on which the replicas of each partition should end up, the first step of rebalancing.
//!
//! Moving a replica means copying it, so the targets start from the present placement. Four passes then
//! change it: drop surplus replicas, add missing ones, spread each partition over zones (groups of nodes that
//! may fail together), and even out the *loads*, the numbers of replicas on the nodes.

use std::{
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, BTreeSet},
};

use embergrid_types::{NodeId, cold_sort_by_key};

use super::{
    super::{Zones, share::share_rest},
    Holders,
};

/// The target nodes of each partition.
pub(super) struct Targets<'a> {
    nodes: &'a BTreeSet<NodeId>,
    /// The nodes that get no more replicas.
    without_capacity: &'a BTreeSet<NodeId>,
    zones: &'a Zones,
    /// By partition: the nodes that hold it now; `None` if they are unknown.
    held: &'a [Option<Holders>],
    /// By partition.
    pub(super) assigned: Vec<Vec<NodeId>>,
    /// The target number of replicas of each node.
    loads: BTreeMap<NodeId, usize>,
    /// By (primary's node, other node): the target number of partitions that have a replica on the other
    /// node.
    pairs: BTreeMap<(NodeId, NodeId), usize>,
}

impl<'a> Targets<'a> {
    /// Computes the targets, with `wanted` replicas for each partition.
    pub(super) fn of(
        nodes: &'a BTreeSet<NodeId>,
        without_capacity: &'a BTreeSet<NodeId>,
        zones: &'a Zones,
        wanted: usize,
        held: &'a [Option<Holders>],
    ) -> Self {
        let loads = nodes.iter().map(|node| (*node, 0)).collect();
        let assigned = vec![Vec::new(); held.len()];
        let mut targets =
            Targets { nodes, without_capacity, zones, held, assigned, loads, pairs: BTreeMap::new() };

        targets.keep();
        targets.trim(wanted);
        targets.fill(wanted.min(nodes.len()));
        targets.spread();
        targets.even_out();
        targets
    }

    /// Starts from the replicas and learners that the nodes already have.
    fn keep(&mut self) {
        let nodes = self.nodes;
        for (partition, held) in self.held.iter().enumerate() {
            let Some(held) = held else { continue };
            for node in held.in_sync.iter().chain(&held.learners).filter(|node| nodes.contains(node)) {
                self.put(partition, *node);
            }
        }
    }

    /// Drops surplus replicas, from the most loaded node of the zone that has the most. Among nodes with no
    /// more than their share, the newest replica is spared, so that the copy made for a move is not wasted.
    fn trim(&mut self, wanted: usize) {
        let held = self.assigned.iter().map(|assigned| assigned.len().min(wanted)).sum::<usize>();
        let share = held.div_ceil(self.nodes.len());

        let mut trimmed = Vec::new();
        for partition in 0..self.assigned.len() {
            while self.assigned[partition].len() > wanted
                && let Some(node) = self.most_loaded(partition, share)
            {
                self.take(partition, node);
                trimmed.push((partition, node));
            }
        }

        self.exchange(trimmed);
    }

    /// Drops a different replica of a trimmed partition where that is more even. This needs no copying.
    fn exchange(&mut self, mut trimmed: Vec<(usize, NodeId)>) {
        trimmed.dedup_by_key(|(partition, _)| *partition);
        // `share_rest` evens out the drops: a node counts as more loaded the fewer replicas it has left.
        let most = self.loads.values().copied().max().unwrap_or_default();
        let mut spare = self.loads.iter().map(|(node, load)| (*node, most - load)).collect();

        // Any replica may go instead whose zone has at least as many replicas of the partition.
        let choices = |(partition, node): &(usize, NodeId)| {
            let all: Vec<NodeId> = self.assigned[*partition].iter().copied().chain([*node]).collect();
            let neighbours = |of: &NodeId| self.zones.neighbours(*of, &all);
            all.iter().copied().filter(|other| neighbours(other) >= neighbours(node)).collect::<Vec<_>>()
        };
        let choices: Vec<Vec<NodeId>> = trimmed.iter().map(choices).collect();

        let mut gone: Vec<Option<NodeId>> = trimmed.iter().map(|(_, node)| Some(*node)).collect();
        share_rest(&mut spare, &choices, &mut gone);

        for ((partition, stays), goes) in trimmed.into_iter().zip(gone.into_iter().flatten()) {
            if goes != stays {
                self.take(partition, goes);
                self.put(partition, stays);
            }
        }
    }

    /// The target node of a partition that should lose its replica first. Load counts only beyond `share`.
    fn most_loaded(&self, partition: usize, share: usize) -> Option<NodeId> {
        let last = self.assigned[partition].last();
        let primary = self.primary(partition);
        // In order of importance: the fullest zone, the greatest excess load, not the newest replica, not the
        // primary, and the node that shares the most partitions with that primary.
        let rank = |node: &NodeId| {
            let excess = self.load(*node).saturating_sub(share);
            let neighbours = self.neighbours(partition, *node);
            (
                neighbours,
                excess,
                Some(node) != last,
                Some(*node) != primary,
                self.pair(partition, *node),
                *node,
            )
        };
        self.assigned[partition].iter().copied().max_by_key(rank)
    }

    /// Assigns missing replicas to the least loaded nodes.
    fn fill(&mut self, wanted: usize) {
        for partition in 0..self.assigned.len() {
            while self.held[partition].is_some()
                && self.assigned[partition].len() < wanted
                && let Some(node) = self.least_loaded(partition)
            {
                self.put(partition, node);
            }
        }
    }

    /// The best node for one more replica of a partition.
    fn least_loaded(&self, partition: usize) -> Option<NodeId> {
        let rank = |node: &NodeId| {
            (self.neighbours(partition, *node), self.load(*node), self.pair(partition, *node), *node)
        };
        let open = self.nodes.difference(self.without_capacity);
        let others = open.filter(|node| !self.assigned[partition].contains(node));
        others.copied().min_by_key(rank)
    }

    /// Moves replicas that share a zone to a zone that has fewer replicas of their partition.
    fn spread(&mut self) {
        for partition in 0..self.assigned.len() {
            while let Some(from) =
                self.most_loaded(partition, 0).filter(|from| self.neighbours(partition, *from) > 0)
                && let Some(to) = self.least_loaded(partition)
                && self.compare_zones(partition, from, to).is_lt()
            {
                self.take(partition, from);
                self.put(partition, to);
            }
        }
    }

    /// Moves replicas from the most loaded node to the least loaded, until they differ by at most one. A node
    /// with more replicas always has a partition that the other lacks, but zones may prevent the move.
    fn even_out(&mut self) {
        let mut givers = self.nodes.clone();
        while let Some(from) = givers.iter().copied().max_by_key(|node| (self.load(*node), Reverse(*node))) {
            match self.relief(from) {
                Some((partition, to)) => {
                    self.take(partition, from);
                    self.put(partition, to);
                }
                None => {
                    givers.remove(&from);
                }
            }
        }
    }

    /// Finds a move that relieves `from`: a partition whose replica can go to a node with at least two
    /// replicas fewer, and the least loaded such node.
    fn relief(&self, from: NodeId) -> Option<(usize, NodeId)> {
        let open = self.nodes.difference(self.without_capacity).copied();
        let mut takers: Vec<NodeId> = open.filter(|to| self.load(from) > self.load(*to) + 1).collect();
        cold_sort_by_key(&mut takers, |to| self.load(*to));
        takers.into_iter().find_map(|to| Some((self.cheapest(from, to)?, to)))
    }

    /// The partition whose replica is cheapest to move from one node to the other. A replica that is not
    /// there yet moves at no cost, and a backup moves without a hand-over.
    fn cheapest(&self, from: NodeId, to: NodeId) -> Option<usize> {
        let is_movable = |partition: &usize| {
            let assigned = &self.assigned[*partition];
            assigned.contains(&from)
                && !assigned.contains(&to)
                && self.compare_zones(*partition, from, to).is_le()
        };

        let cost = |partition: &usize| {
            let held = self.held[*partition].as_ref();
            let is_held =
                held.is_some_and(|held| held.in_sync.contains(&from) || held.learners.contains(&from));
            let is_busy = held.is_some_and(|held| held.successor.is_some() || !held.learners.is_empty());
            let is_primary = self.primary(*partition) == Some(from);
            (is_held, is_busy, is_primary, self.pair(*partition, to), *partition)
        };

        (0..self.assigned.len()).filter(is_movable).min_by_key(cost)
    }

    fn put(&mut self, partition: usize, node: NodeId) {
        self.assigned[partition].push(node);
        *self.loads.entry(node).or_default() += 1;
        if let Some(primary) = self.primary(partition) {
            *self.pairs.entry((primary, node)).or_default() += 1;
        }
    }

    fn take(&mut self, partition: usize, node: NodeId) {
        self.assigned[partition].retain(|target| *target != node);
        *self.loads.entry(node).or_default() -= 1;
        if let Some(primary) = self.primary(partition) {
            *self.pairs.entry((primary, node)).or_default() -= 1;
        }
    }

    /// The number of the partition's other target nodes in the zone of `node`.
    fn neighbours(&self, partition: usize, node: NodeId) -> usize {
        self.zones.neighbours(node, &self.assigned[partition])
    }

    /// Compares the neighbours that a replica would have at `to` with those that it has at `from`.
    fn compare_zones(&self, partition: usize, from: NodeId, to: NodeId) -> Ordering {
        // If both nodes are in one zone, the replica that moves is not its own neighbour.
        let after = self.neighbours(partition, to) - self.zones.neighbours(to, &[from]);
        after.cmp(&self.neighbours(partition, from))
    }

    fn load(&self, node: NodeId) -> usize {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    /// The number of partitions with the same primary as this one that have a target replica on `node`.
    fn pair(&self, partition: usize, node: NodeId) -> usize {
        self.primary(partition)
            .and_then(|primary| self.pairs.get(&(primary, node)))
            .copied()
            .unwrap_or_default()
    }

    /// The node of a partition's primary, or of its successor during a hand-over.
    fn primary(&self, partition: usize) -> Option<NodeId> {
        self.held[partition].as_ref().map(|held| held.successor.unwrap_or(held.primary))
    }
}
