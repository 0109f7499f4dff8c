//! Merges chains of equality tests into set membership tests. Older ONNX operators encode categorical splits
//! as such chains: `x == 1`, else `x == 4`, else `x == 7`, all with the same child for a match.
//!
//! A set is later compiled to a binary search, so the depth of the tree grows with the logarithm of the
//! number of categories instead of the number itself.

use std::borrow::Cow;

use super::ensemble::{Mode, Node, Set, Tree};

/// One test of a chain: `x[feature] == value`, with a finite value.
#[derive(Clone, Copy)]
struct Link {
    feature: u32,
    value: f64,
    on_true: u32,
    on_false: u32,
    /// Whether a missing value goes to `on_true`.
    missing_true: bool,
}

fn link(tree: &Tree, at: u32) -> Option<Link> {
    match tree.nodes[at as usize] {
        Node::Split { feature, threshold: value, mode: Mode::Eq, on_true, on_false, missing_true }
            if value.is_finite() =>
        {
            Some(Link { feature, value, on_true, on_false, missing_true })
        }
        _ => None,
    }
}

/// An equivalent tree with each chain merged into one node. `order` lists the reachable nodes, children
/// first.
pub(super) fn merged<'t>(tree: &'t Tree, order: &[u32]) -> Cow<'t, Tree> {
    let mut merged = Cow::Borrowed(tree);
    // Nodes may be shared, so count the parents of each.
    let mut parents = vec![0_u32; tree.nodes.len()];
    for children in order.iter().filter_map(|index| tree.nodes[*index as usize].children()) {
        for child in children {
            parents[child as usize] += 1;
        }
    }

    // Parents come first, so each chain is found at its head. A link that was merged has no parent left.
    for &at in order.iter().rev() {
        let Some(mut head) = link(tree, at) else { continue };
        if at != tree.root && parents[at as usize] == 0 {
            continue;
        }

        // A link that another node also leads to must stay, so it ends the chain.
        let mut values = vec![head.value];
        while let Some(next) = link(tree, head.on_false)
            && next.feature == head.feature
            && next.on_true == head.on_true
            && parents[head.on_false as usize] == 1
        {
            parents[head.on_false as usize] = 0;
            values.push(next.value);
            // `head` now stands for the whole chain so far. A missing value matches if any link lets it.
            head = Link { missing_true: head.missing_true || next.missing_true, ..next };
        }

        if values.len() > 1 {
            let Link { feature, on_true, on_false, missing_true, .. } = head;
            let tree = merged.to_mut();
            tree.nodes[at as usize] =
                Node::Member { feature, set: tree.sets.len() as u32, on_true, on_false, missing_true };
            tree.sets.push(set_of(values));
        }
    }
    merged
}

/// The set of exactly these numbers: each becomes a half-open interval that holds no other float.
fn set_of(mut values: Vec<f64>) -> Set {
    values.sort_unstable_by(f64::total_cmp);
    values.dedup();
    Set::of_intervals(values.into_iter().map(|value| (value, value.next_up())))
}
