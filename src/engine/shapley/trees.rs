//! TreeSHAP for the ensemble of an XGBoost or LightGBM file: the exact contribution of each feature to the
//! *margin*, the sum of the trees before a link function such as the sigmoid.
//!
//! Shapley values are additive, so those of the ensemble are the sums of those of its trees, which
//! [`ShapTree`] computes. A model with several *targets*, such as one for each class, has separate trees for
//! each. A node's *cover* is the amount of training data that reached it.

use std::sync::Arc;

use super::{
    Attribution, Margin,
    quadrature::Lanes,
    tree::{ShapTree, Slot},
};
use crate::{
    Options,
    forest::Ensemble,
    graph::Graph,
    operators::{LINK, Link, Spec, TREES, to_f64},
    simd::vectorized,
};

/// The trees of one target, prepared for path-dependent TreeSHAP (Lundberg et al., "Consistent individualized
/// feature attribution for tree ensembles", 2018). A feature that is unknown takes both branches, weighted by
/// their covers.
#[derive(Debug)]
pub struct TreeShap {
    trees: Vec<ShapTree>,
    base: f64,
}

impl TreeShap {
    /// Prepares one explainer for each target of an ensemble whose margin is the sum of its trees times
    /// `scale`. Each tree must have one target. `None` if a tree cannot be explained.
    pub(super) fn of_targets(ensemble: &Ensemble, scale: f64) -> Option<Vec<TreeShap>> {
        let base = |target| scale * ensemble.base.get(target).unwrap_or(&0.0);
        let mut targets: Vec<_> = (0..ensemble.targets)
            .map(|target: usize| TreeShap { trees: Vec::new(), base: base(target) })
            .collect();

        for tree in &ensemble.trees {
            let target = targets.get_mut(tree.weights.first()?.target as usize)?;
            let tree = ShapTree::new(tree, scale)?;
            target.base += tree.mean;
            target.trees.push(tree);
        }
        Some(targets)
    }

    /// Explains the margin of a row of the model's input: NaN is a missing value, and categories are codes.
    /// The result equals XGBoost's `pred_contribs` and LightGBM's `pred_contrib`.
    ///
    /// # Panics
    /// If the row is shorter than the model's input.
    pub fn explain(&self, row: &[f64]) -> Attribution {
        let mut slots = vec![Slot::default(); self.trees.iter().map(ShapTree::slots).max().unwrap_or(0)];
        let mut integrals = vec![Lanes::default(); row.len()];
        vectorized!(for tree in &self.trees {
            tree.add(row, &mut slots, &mut integrals);
        });

        Attribution {
            base: self.base,
            contributions: integrals.iter().map(|terms| terms.iter().sum()).collect(),
        }
    }
}

/// The margin of each element of the output, if the graph is that of a [boosted model](crate::boosted) with
/// covers.
pub(super) fn margins(graph: &Graph, options: &Options) -> Option<Vec<Margin>> {
    let mut ensemble = None;
    let mut scale = 1.0;
    for node in &graph.nodes {
        let spec = Spec::new(graph, node, options);
        match node.op.parts() {
            TREES => ensemble = spec.ensemble("ensemble").ok(),
            // A model that averages its trees divides their sum by a constant.
            ("ai.onnx", "Div") if ensemble.is_some() => {
                scale /= to_f64(spec.constant(1)?.view()).ok()?.first()?
            }
            // A link leaves the margins as they are. After an argmax, though, the output no longer has one
            // element for each margin.
            LINK if spec.link("link").ok()? != Link::Argmax => {}
            _ => return None,
        }
    }

    Some(TreeShap::of_targets(ensemble?, scale)?.into_iter().map(Arc::new).map(Margin::Trees).collect())
}
