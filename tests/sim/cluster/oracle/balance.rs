//! Partitions are balanced: at rest, no node that stays has two replicas, or two primaries, more than
//! another, and one that is to be stopped is nobody's primary.

use embergrid_catalog::{Catalog, Configuration};
use embergrid_types::NodeId;

use super::{Verdict, ensure};

/// What is not even, if anything is not.
pub(crate) fn uneven(catalog: &Catalog) -> Option<String> {
    let lists = [("primaries", counts(catalog, is_primary)), ("replicas", counts(catalog, is_holder))];
    if let Some((what, counts)) = lists.into_iter().find(|(_, counts)| !is_even(counts)) {
        return Some(format!("the {what} are not even: {counts:?}"));
    }
    let draining = catalog.members().filter(|member| member.draining).map(|member| member.node.id);
    let mut primaries = draining.filter(|node| count(catalog, *node, is_primary) > 0);
    primaries.next().map(|node| format!("node {node} drains, and is a primary"))
}

/// Whether a partition has as many replicas as it should, and nothing is being done with it.
pub(crate) fn is_whole(catalog: &Catalog, held: &Configuration) -> bool {
    let wanted = catalog.replicas_wanted();
    let fewest = wanted.min(catalog.staying().len());
    (fewest..=wanted).contains(&held.in_sync.len()) && held.learners.is_empty() && held.successor.is_none()
}

/// A replica that was one too many has gone: "no partition is left with fewer replicas in sync than it has,
/// unless it has more than wanted".
pub(crate) fn retired(catalog: &Catalog, held: &Configuration) -> Verdict {
    ensure(held.in_sync.len() >= catalog.replicas_wanted(), || {
        format!("a move takes a copy that is needed: {held:?}")
    })
}

fn counts(catalog: &Catalog, is: fn(&Configuration, NodeId) -> bool) -> Vec<(NodeId, usize)> {
    catalog.staying().into_iter().map(|node| (node, count(catalog, node, is))).collect()
}

fn count(catalog: &Catalog, node: NodeId, is: fn(&Configuration, NodeId) -> bool) -> usize {
    catalog.configurations().iter().filter(|held| is(held, node)).count()
}

fn is_even(counts: &[(NodeId, usize)]) -> bool {
    let counts = || counts.iter().map(|(_, count)| *count);
    counts().max().unwrap_or(0) <= counts().min().unwrap_or(0) + 1
}

fn is_primary(held: &Configuration, node: NodeId) -> bool {
    held.primary_node() == Some(node)
}

fn is_holder(held: &Configuration, node: NodeId) -> bool {
    held.in_sync.iter().any(|replica| replica.node == node)
}
