//! Path-dependent TreeSHAP for one tree, in `O(leaves x depth)`.
//!
//! It computes each feature's Shapley value, its contribution to the tree's result for one row. A feature
//! that is left out takes both branches of a split, in proportion to their *covers*: the amounts of training
//! data that reached them.
//!
//! On the path to a leaf of value `v`, let `z[j]` be the share of the training data that passes the splits on
//! feature `j`, and `o[j]` 1 if the row passes them, else 0. With the factors
//! `f[j](t) = z[j] + (o[j] - z[j]) t`, the leaf adds to the Shapley value of `i`
//!
//! ```text
//! integral over 0..1 of  v * product of all f[j](t) * s[i](t) dt,   where s[i] = (o[i] - z[i]) / f[i]
//! ```
//!
//! (Owen, "Multilinear extensions of games", 1972). As in Linear TreeSHAP (Yu et al., 2022), one pass down
//! the tree builds the products, and one pass up sums them. Each edge credits its feature with the sum below
//! it, times the change of `s` since the previous edge on that feature; these changes telescope.
//!
//! The polynomials are held as their values at Gauss-Legendre points. The integral is then an exact weighted
//! sum, and all factors are in `[0, 1]`, so deep trees lose no precision, as they do with interpolation or
//! with the recurrence of the original algorithm.

use std::{array::from_fn, iter::successors, mem};

use super::quadrature::{self, Block, Lanes};
use crate::{
    budget,
    forest::{Node, Set, Tree},
};

/// A tree prepared for TreeSHAP. A node's *slot* is its index in breadth-first order: the root has slot 0,
/// and the children of split `k` have `2k + 1` and `2k + 2`.
#[derive(Debug)]
pub(super) struct ShapTree {
    splits: Vec<Split>,
    sets: Vec<Set>,
    /// The quadrature points and weights, enough for the path with the most distinct features.
    rule: &'static [Block],
    /// The mean of the leaves, weighted by their covers.
    pub(super) mean: f64,
}

/// An inner node, with all that the two passes need and that does not depend on the row.
#[derive(Debug)]
struct Split {
    node: Node,
    feature: u32,
    slot: u32,
    /// The slot of the node that the previous edge on the same feature leads to; 0 if there is no such edge.
    previous: u32,
    /// For each child, `z` of the feature.
    shares: [f64; 2],
    /// For each child, its value if it is a leaf, else 1.
    values: [f64; 2],
}

/// A node while the tree is laid out.
#[derive(Clone, Copy)]
struct Placed {
    index: usize,
    parent: Option<usize>,
    /// The feature of the edge that leads here, and its `z`.
    feature: Option<u32>,
    share: f64,
    /// The share of the training data that arrives here.
    probability: f64,
    /// The number of distinct features on the path.
    features: usize,
}

/// The state of a node for one row. All fields but `product` are those of the edge that leads to it.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(32))]
pub(super) struct Slot {
    /// On the way down, the product of the factors and the quadrature weight. On the way up, its sum over the
    /// leaves below.
    product: Lanes,
    /// `1 / f`
    inverse: Lanes,
    /// `o`
    passes: f64,
    /// `o - z`
    slope: f64,
}

impl ShapTree {
    /// Lays out a tree of one target, with its leaves multiplied by `scale`.
    ///
    /// None if it lacks valid covers, shares children, has over 256 features on a path, or exceeds the
    /// budget.
    pub(super) fn new(tree: &Tree, scale: f64) -> Option<ShapTree> {
        let edges: usize = tree.sets.iter().map(|set| size_of_val(&set.edges[..])).sum();
        budget::hold(tree.nodes.len() / 2 * size_of::<Split>() + edges).ok()?;

        let index = tree.root as usize;
        let mut placed =
            vec![Placed { index, parent: None, feature: None, share: 1.0, probability: 1.0, features: 0 }];
        let mut splits: Vec<Split> = Vec::with_capacity(tree.nodes.len() / 2);
        let mut is_reached = vec![false; tree.nodes.len()];
        let mut mean = 0.0;
        let mut slot = 0;

        // `placed` is the queue of a breadth-first walk, so a node's index in it is its slot.
        while let Some(&Placed { index, probability, .. }) = placed.get(slot) {
            if mem::replace(is_reached.get_mut(index)?, true) {
                return None;
            }
            match tree.nodes[index] {
                Node::Leaf { first, count: 1 } => {
                    let value = scale * tree.weights.get(first as usize)?.value;
                    mean += probability * value;
                    if let Some(edge) = slot.checked_sub(1) {
                        splits[edge / 2].values[edge % 2] = value;
                    }
                }
                Node::Leaf { .. } => return None,
                Node::Split { feature, .. } | Node::Member { feature, .. } => {
                    splits.push(Split::place(tree, slot, feature, &mut placed)?);
                }
            }
            slot += 1;
        }

        let rule = quadrature::rule(placed.iter().map(|node| node.features).max()?)?;
        Some(ShapTree { splits, sets: tree.sets.clone(), rule, mean })
    }

    /// The number of slots that it needs.
    pub(super) fn slots(&self) -> usize {
        2 * self.splits.len() + 1
    }

    /// Adds the terms of each feature's integral to `integrals`. `slots` is scratch space.
    #[inline(always)]
    pub(super) fn add(&self, row: &[f64], slots: &mut [Slot], integrals: &mut [Lanes]) {
        for block in self.rule {
            self.descend(row, block, slots);
            self.ascend(slots, integrals);
        }
    }

    /// The pass down the tree: computes each node's product of factors at the points of `block`.
    #[inline(always)]
    fn descend(&self, row: &[f64], block: &Block, slots: &mut [Slot]) {
        slots[0] = Slot { product: block.weights, inverse: [1.0; _], passes: 1.0, slope: 0.0 };
        for (at, split) in self.splits.iter().enumerate() {
            let own = &slots[split.slot as usize];
            let previous = &slots[split.previous as usize];
            // A feature has one factor on a path, so divide out that of the previous edge on this feature.
            let others: Lanes = from_fn(|lane| own.product[lane] * previous.inverse[lane]);
            let holds = split.node.holds(row[split.feature as usize], &self.sets);
            let first = previous.passes * f64::from(u8::from(holds));
            for (side, passes) in [first, previous.passes - first].into_iter().enumerate() {
                let share = split.shares[side];
                let value = split.values[side];
                let slope = passes - share;
                let factor: Lanes = from_fn(|lane| share + slope * block.points[lane]);
                let product = from_fn(|lane| others[lane] * factor[lane] * value);
                // A cover of zero makes all products below it zero. The inverse only has to stay finite.
                let inverse = from_fn(|lane| 1.0 / (factor[lane] + f64::MIN_POSITIVE));
                slots[2 * at + 1 + side] = Slot { product, inverse, passes, slope };
            }
        }
    }

    /// The pass up the tree: sums the products over the leaves, and credits each edge to its feature.
    #[inline(always)]
    fn ascend(&self, slots: &mut [Slot], integrals: &mut [Lanes]) {
        for (at, split) in self.splits.iter().enumerate().rev() {
            let first = &slots[2 * at + 1];
            let second = &slots[2 * at + 2];
            let previous = &slots[split.previous as usize];
            let credit = |child: &Slot, lane: usize| {
                child.product[lane]
                    * (child.slope * child.inverse[lane] - previous.slope * previous.inverse[lane])
            };
            let sum = from_fn(|lane| first.product[lane] + second.product[lane]);
            let integral = &mut integrals[split.feature as usize];
            *integral = from_fn(|lane| integral[lane] + (credit(first, lane) + credit(second, lane)));
            slots[split.slot as usize].product = sum;
        }
    }
}

impl Split {
    /// Lays out the split in `slot`, and appends its children to `placed`.
    fn place(tree: &Tree, slot: usize, feature: u32, placed: &mut Vec<Placed>) -> Option<Split> {
        let own = placed[slot];
        let mut path = successors(Some(slot), |at| placed[*at].parent);
        budget::work(path.clone().count()).ok()?;
        let previous = path.find(|at| placed[*at].feature == Some(feature)).unwrap_or(0);

        let node = tree.nodes[own.index];
        let mut shares = [placed[previous].share; 2];
        for (child, share) in node.children()?.into_iter().zip(&mut shares) {
            let ratio = tree.covers.get(child as usize)? / tree.covers.get(own.index)?;
            if !ratio.is_finite() || ratio < 0.0 {
                return None;
            }
            // Rounding may give a child more than its parent has.
            let ratio = ratio.min(1.0);
            *share *= ratio;
            placed.push(Placed {
                index: child as usize,
                parent: Some(slot),
                feature: Some(feature),
                share: *share,
                probability: own.probability * ratio,
                features: own.features + usize::from(previous == 0),
            });
        }
        Some(Split { node, feature, slot: slot as u32, previous: previous as u32, shares, values: [1.0; 2] })
    }
}
