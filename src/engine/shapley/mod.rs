//! Shapley values: the contribution of each feature to a model's result for one row.
//!
//! | model | method | explains |
//! |---|---|---|
//! | XGBoost and LightGBM files | [`TreeShap`], exact | the margin |
//! | scalers and one linear operator | [`Affine`], exact | the margin |
//! | any | [`permutation`], an estimate | the output |
//!
//! The *margin* is the value before the link function, such as the log-odds of a probability.

mod affine;
mod linear;
pub mod permutation;
mod quadrature;
#[cfg(test)]
mod tests;
mod tree;
mod trees;

use std::sync::Arc;

pub use affine::Affine;
pub use trees::TreeShap;

use crate::{Options, graph::Graph};

/// An additive explanation: the base value and the contributions add up to the explained value.
#[derive(Clone, Debug, PartialEq)]
pub struct Attribution {
    /// The expected value if no feature is known.
    pub base: f64,
    /// The Shapley value of each feature.
    pub contributions: Vec<f64>,
}

/// The margin of one output element, in a form that has exact Shapley values.
#[derive(Clone, Debug)]
pub enum Margin {
    /// A sum of trees.
    Trees(Arc<TreeShap>),
    /// An affine function.
    Linear(Arc<Affine>),
}

/// The margins of an optimised graph, by output and element. An output without an exact method has none.
pub(crate) fn margins(graph: &Graph, options: &Options) -> Vec<Vec<Margin>> {
    match trees::margins(graph, options) {
        Some(of_only_output) => vec![of_only_output],
        None => linear::margins(graph, options).unwrap_or_default(),
    }
}
