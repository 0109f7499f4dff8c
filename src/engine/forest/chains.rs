//! Merges chains of equality tests into set membership tests. Older ONNX operators encode categorical splits
//! as such chains.

use std::borrow::Cow;

use super::ensemble::{Mode, Node, Set, Tree};

/// `x[feature] == value` with a finite value.
#[derive(Clone, Copy)]
struct Link {
    feature: u32,
    value: f64,
    on_true: u32,
    on_false: u32,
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
    let mut parents = vec![0_u32; tree.nodes.len()];
    order
        .iter()
        .filter_map(|at| tree.nodes[*at as usize].children())
        .flatten()
        .for_each(|child| parents[child as usize] += 1);
    for &at in order.iter().rev() {
        let Some(mut head) = link(tree, at).filter(|_| at == tree.root || parents[at as usize] > 0) else {
            continue;
        };
        let mut values = vec![head.value];
        while let Some(next) = link(tree, head.on_false)
            && (next.feature, next.on_true, parents[head.on_false as usize])
                == (head.feature, head.on_true, 1)
        {
            parents[head.on_false as usize] = 0;
            values.push(next.value);
            head = Link { missing_true: head.missing_true || next.missing_true, ..next };
        }
        if values.len() > 1 {
            let (Link { feature, on_true, on_false, missing_true, .. }, tree) = (head, merged.to_mut());
            tree.nodes[at as usize] =
                Node::Member { feature, set: tree.sets.len() as u32, on_true, on_false, missing_true };
            tree.sets.push(set_of(values));
        }
    }
    merged
}

fn set_of(mut values: Vec<f64>) -> Set {
    values.sort_unstable_by(f64::total_cmp);
    values.dedup();
    Set::of_intervals(values.into_iter().map(|value| (value, value.next_up())))
}
