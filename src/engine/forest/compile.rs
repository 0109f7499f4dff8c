//! The steps that compile a decoded tree [`Ensemble`] to an executable [`Forest`](super::Forest).
//!
//! [`check`] validates it, [`lower`] rewrites every split as `x <= threshold`, and [`Flat::of`] lays the
//! nodes of all trees out in one array of *cells* and builds the tables of the faster traversals.

use embergrid_types::{Error, Result, cold_sort_by_key};

use super::{
    LANES,
    binned::Binned,
    ensemble::{Aggregate, Ensemble, Limits, Node, Tree},
    layout::{Cell, Index, Slots, append},
    leaves::{Leaves, LeavesBuilder},
    lower::Lowered,
    quickscorer::SmallTrees,
    scalar::Scalar,
};

/// The compiled trees, with indices of type `I`.
#[derive(Clone, Debug)]
pub(super) struct Flat<X, I> {
    pub(super) cells: Vec<Cell<X, I>>,
    /// In summation order: file order if that affects the result, otherwise deepest first, so that adjacent
    /// trees have similar depths.
    pub(super) trees: Vec<Root>,
    /// The maximum depth in each group of eight adjacent trees, which a single row descends together.
    pub(super) depths: Vec<u32>,
    pub(super) leaves: Leaves,
    /// The tables of QuickScorer, for the trees with few leaves.
    pub(super) small: SmallTrees,
    /// The tables for evaluating other trees on features that are reduced to one byte.
    pub(super) binned: Binned<X>,
}

/// The index of a tree's first cell, and the tree's depth.
#[derive(Clone, Copy, Debug)]
pub(super) struct Root {
    pub(super) cell: u32,
    pub(super) depth: u32,
    /// The number of steps after which many rows are expected to have reached a leaf.
    pub(super) crowded: u32,
}

/// Validates the ensemble and checks its limits. Returns the number of columns that the splits need.
pub(super) fn check(ensemble: &Ensemble, limits: &Limits) -> Result<usize> {
    let features = ensemble.trees.iter().flat_map(|tree| &tree.nodes).map(last_column).max().unwrap_or(0);
    let nodes = ensemble.trees.iter().map(size).fold(0, usize::saturating_add);
    for (what, has, most) in [
        ("trees", ensemble.trees.len(), limits.trees),
        ("nodes", nodes, limits.nodes),
        ("targets", ensemble.targets, limits.targets),
        ("columns", features, limits.features),
    ] {
        if has > most {
            return Err(Error::invalid(format!(
                "a tree ensemble has {has} {what}, over the limit of {most}"
            )));
        }
    }

    if ![0, ensemble.targets].contains(&ensemble.base.len()) {
        let has = ensemble.base.len();
        let wants = ensemble.targets;
        return Err(Error::invalid(format!("a tree ensemble has {has} base values for {wants} targets")));
    }

    for (number, tree) in ensemble.trees.iter().enumerate() {
        for weight in &tree.weights {
            if weight.value.is_nan() {
                return Err(Error::invalid("a weight is NaN").within(format_args!("tree {number}")));
            }
            if weight.target as usize >= ensemble.targets {
                let message =
                    format!("expected a weight's target below {}, got {}", ensemble.targets, weight.target);
                return Err(Error::invalid(message).within(format_args!("tree {number}")));
            }
        }
    }
    Ok(features)
}

/// The number of nodes of a tree after its sets are lowered to comparisons.
fn size(tree: &Tree) -> usize {
    let edges = |node: &Node| match node {
        Node::Member { set, .. } => tree.sets.get(*set as usize).map_or(0, |set| set.edges.len()),
        Node::Split { .. } | Node::Leaf { .. } => 0,
    };
    let nodes = tree.nodes.len().max(tree.weights.len());
    tree.nodes.iter().map(edges).fold(nodes, usize::saturating_add)
}

/// The number of columns that a row needs for this node: its feature index plus one.
fn last_column(node: &Node) -> usize {
    match node {
        Node::Split { feature, .. } | Node::Member { feature, .. } => *feature as usize + 1,
        Node::Leaf { .. } => 0,
    }
}

/// Lowers every tree. Returns them in summation order, each with its index in the ensemble.
pub(super) fn lower<X: Scalar>(ensemble: &Ensemble, limits: &Limits) -> Result<Vec<(usize, Lowered<X>)>> {
    let mut trees = Vec::with_capacity(ensemble.trees.len());
    for (number, tree) in ensemble.trees.iter().enumerate() {
        let place = format_args!("tree {number}").to_string();
        let lowered = Lowered::of(tree).map_err(|error| error.within(&place))?;
        if lowered.depth() as usize > limits.depth {
            let message = format!("{} levels deep, over the limit of {}", lowered.depth(), limits.depth);
            return Err(Error::invalid(message).within(place));
        }
        trees.push((number, lowered));
    }

    // A running sum is rounded after each tree, so its trees must keep the order of the file.
    if ensemble.aggregate != Aggregate::Running {
        cold_sort_by_key(&mut trees, |(_, tree)| std::cmp::Reverse(tree.depth()));
    }
    Ok(trees)
}

impl<X: Scalar, I: Index> Flat<X, I> {
    /// Lays out the lowered trees. Returns `None` if `I` is too narrow for their indices.
    pub(super) fn of(
        ensemble: &Ensemble,
        lowered: &[(usize, Lowered<X>)],
        slots: &Slots,
    ) -> Option<Flat<X, I>> {
        let mut leaves =
            LeavesBuilder::new::<X>(ensemble, lowered.iter().map(|(number, _)| &ensemble.trees[*number]));
        let mut cells = Vec::new();
        let mut trees = Vec::with_capacity(lowered.len());
        let mut small = SmallTrees::default();

        for (number, tree) in lowered {
            let first = cells.len();
            leaves.begin(&ensemble.trees[*number]);
            if !append(tree, slots, |first, count| leaves.keep(first, count), &mut cells) {
                return None;
            }
            let crowded = (mean_steps(&cells[first..]) as u32).clamp(tree.depth() / 2, tree.depth());
            trees.push(Root { cell: first.try_into().ok()?, depth: tree.depth(), crowded });
            small.push(&cells[first..]);
        }
        cells.shrink_to_fit();
        small.shrink_to_fit();

        let depths =
            trees.chunks(LANES).filter_map(|eight| eight.iter().map(|root| root.depth).max()).collect();
        let binned = Binned::new(&cells, &trees, small.iter().map(|tree| tree.is_some()));
        Some(Flat { cells, trees, depths, leaves: leaves.finish(), small, binned })
    }

    /// An upper bound on the work for one row: a step for each level, and those for adding the leaves'
    /// weights.
    pub(super) fn steps(&self) -> usize {
        let weights = self.leaves.steps();
        self.trees.iter().map(|root| root.depth as usize + weights).sum()
    }

    pub(super) fn bytes(&self) -> usize {
        let trees = size_of_val(&self.trees[..]) + size_of_val(&self.depths[..]);
        size_of_val(&self.cells[..]) + trees + self.leaves.bytes() + self.small.bytes() + self.binned.bytes()
    }
}

/// The expected path length, if each split sends half of its rows either way.
fn mean_steps<X: Scalar, I: Index>(cells: &[Cell<X, I>]) -> f64 {
    // For each cell: the probability of reaching it, and the probability-weighted path length to it.
    let mut reach = vec![(0.0, 0.0); cells.len()];
    reach[0].0 = 1.0;
    let mut mean = 0.0;

    for (at, cell) in cells.iter().enumerate() {
        let (share, steps) = reach[at];
        let Some(left) = cell.left(at) else {
            mean += steps;
            continue;
        };
        for child in &mut reach[left..left + 2] {
            child.0 += share / 2.0;
            child.1 += (steps + share) / 2.0;
        }
    }
    mean
}
