//! Balanced assignment of items to nodes, where each item allows only some nodes. For example, the items are
//! partitions that need a primary, and their choices are the nodes of their in-sync replicas.

use std::collections::{BTreeMap, VecDeque};

use embergrid_types::{NodeId, cold_sort_by_key};

/// Assigns each item to one of its choices, so that the loads end as even as possible. An item without a
/// choice gets no node. `loads` is updated with the assignment.
///
/// Each item first goes to the least loaded of its choices. Then items are moved along augmenting paths, from
/// a node to one with at least two fewer. When no such path is left, no other assignment is more even.
pub fn share(loads: &mut BTreeMap<NodeId, usize>, choices: &[Vec<NodeId>]) -> Vec<Option<NodeId>> {
    let mut given = vec![None; choices.len()];
    share_rest(loads, choices, &mut given);
    given
}

/// Like [`share`], where some items are already assigned and counted in `loads`. They move only if that is
/// more even.
pub(super) fn share_rest(
    loads: &mut BTreeMap<NodeId, usize>,
    choices: &[Vec<NodeId>],
    given: &mut [Option<NodeId>],
) {
    for (given, nodes) in given.iter_mut().zip(choices).filter(|(given, _)| given.is_none()) {
        *given = nodes.iter().copied().min_by_key(|node| (load(loads, *node), *node));
        if let Some(node) = *given {
            *loads.entry(node).or_default() += 1;
        }
    }

    // Moving the items of a path changes only the loads at its two ends.
    while let Some((from, chain)) = heaviest_first(loads).into_iter().find_map(|from| {
        let chain = chain(loads, choices, given, from);
        chain.map(|chain| (from, chain))
    }) {
        *loads.entry(from).or_default() -= 1;
        for (item, to) in &chain {
            given[*item] = Some(*to);
        }
        if let Some((_, to)) = chain.first() {
            *loads.entry(*to).or_default() += 1;
        }
    }
}

fn load(loads: &BTreeMap<NodeId, usize>, node: NodeId) -> usize {
    loads.get(&node).copied().unwrap_or_default()
}

fn heaviest_first(loads: &BTreeMap<NodeId, usize>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = loads.keys().copied().collect();
    cold_sort_by_key(&mut nodes, |node| std::cmp::Reverse(load(loads, *node)));
    nodes
}

/// An augmenting path from `from` to a node with at least two fewer items: the items to move, each with its
/// new node. The first of them moves to that node.
fn chain(
    loads: &BTreeMap<NodeId, usize>,
    choices: &[Vec<NodeId>],
    given: &[Option<NodeId>],
    from: NodeId,
) -> Option<Vec<(usize, NodeId)>> {
    // This is a breadth-first search. For each node that it has reached, it keeps the item that would move
    // there.
    let mut reached: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut queue = VecDeque::from([from]);
    while let Some(at) = queue.pop_front() {
        let held = given.iter().enumerate().filter(|(_, node)| **node == Some(at)).map(|(item, _)| item);
        for (item, node) in held.flat_map(|item| choices[item].iter().map(move |node| (item, *node))) {
            if node == from || reached.contains_key(&node) {
                continue;
            }
            reached.insert(node, item);
            if load(loads, node) + 2 <= load(loads, from) {
                return Some(traced(&reached, given, from, node));
            }
            queue.push_back(node);
        }
    }
    None
}

/// Traces the path that the search has found back from `end` to `from`.
fn traced(
    reached: &BTreeMap<NodeId, usize>,
    given: &[Option<NodeId>],
    from: NodeId,
    end: NodeId,
) -> Vec<(usize, NodeId)> {
    let mut chain = Vec::new();
    let mut at = end;
    while at != from {
        let item = reached[&at];
        chain.push((item, at));
        let Some(before) = given[item] else { break };
        at = before;
    }
    chain
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn squares(loads: &BTreeMap<NodeId, usize>) -> usize {
        loads.values().map(|load| load * load).sum()
    }

    /// The most even of all assignments, by trying each.
    fn best(loads: &BTreeMap<NodeId, usize>, choices: &[Vec<NodeId>]) -> usize {
        let Some((first, rest)) = choices.split_first() else { return squares(loads) };
        let with = |node: &NodeId| {
            let mut loads = loads.clone();
            *loads.entry(*node).or_default() += 1;
            best(&loads, rest)
        };
        first.iter().map(with).min().unwrap_or_else(|| best(loads, rest))
    }

    #[test]
    fn a_chain_of_items_is_handed_on() {
        let [a, b, c] = [1, 2, 3].map(NodeId);
        let mut loads = BTreeMap::from([(a, 0), (b, 0), (c, 1)]);
        // Assigning each item greedily to the least loaded node leaves a with three, b with two and c with
        // one.
        let given = share(&mut loads, &[vec![a, b], vec![b, c], vec![b, c], vec![a], vec![a]]);
        assert_eq!(given, [Some(b), Some(c), Some(b), Some(a), Some(a)]);
        assert_eq!(loads, BTreeMap::from([(a, 2), (b, 2), (c, 2)]));
        assert_eq!(share(&mut loads, &[vec![]]), [None]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn no_assignment_is_more_even(
            loads in prop::collection::vec(0..5_usize, 4),
            choices in prop::collection::vec(prop::collection::btree_set(0..4_u64, 0..4), 0..7),
        ) {
            let mut loads: BTreeMap<NodeId, usize> = (0..4).map(NodeId).zip(loads).collect();
            let choices: Vec<Vec<NodeId>> =
                choices.into_iter().map(|nodes| nodes.into_iter().map(NodeId).collect()).collect();
            let best = best(&loads, &choices);
            let given = share(&mut loads, &choices);
            prop_assert_eq!(squares(&loads), best);
            for (node, choices) in given.iter().zip(&choices) {
                prop_assert!(node.map_or(choices.is_empty(), |node| choices.contains(&node)));
            }
        }
    }
}
