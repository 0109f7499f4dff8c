//! The aggregate functions of a tree ensemble.
//!
//! A row reaches one leaf in each tree, and a leaf has weights for one or more *targets*, the outputs of the
//! ensemble. A [`Fold`] combines these weights and the target's base value into one result. There is one type
//! for each variant of [`Aggregate`](super::Aggregate).

use pulp::bytemuck::Pod;

use super::scalar::Scalar;

/// An aggregate function. As a type parameter it is dispatched once per batch, not once per weight.
pub(super) trait Fold<X> {
    /// The accumulator of one target.
    type Sum: Pod;

    /// The initial accumulator.
    fn start(base: f64) -> Self::Sum;

    /// Accumulates one weight.
    fn add(sum: Self::Sum, weight: f64) -> Self::Sum;

    /// The final value, after all trees.
    fn end(sum: Self::Sum, base: f64, trees: usize) -> X;
}

pub(super) struct Sum;
/// Starts from the base value and rounds to `X` after each weight, whereas the others compute in `f64`.
pub(super) struct Running;
pub(super) struct Average;
pub(super) struct Min;
pub(super) struct Max;

impl<X: Scalar> Fold<X> for Sum {
    type Sum = f64;

    #[inline(always)]
    fn start(_: f64) -> f64 {
        0.0
    }

    #[inline(always)]
    fn add(sum: f64, weight: f64) -> f64 {
        sum + weight
    }

    fn end(sum: f64, base: f64, _: usize) -> X {
        X::nearest(sum + base)
    }
}

impl<X: Scalar> Fold<X> for Running {
    type Sum = X;

    #[inline(always)]
    fn start(base: f64) -> X {
        X::nearest(base)
    }

    #[inline(always)]
    fn add(sum: X, weight: f64) -> X {
        sum + X::nearest(weight)
    }

    fn end(sum: X, _: f64, _: usize) -> X {
        sum
    }
}

impl<X: Scalar> Fold<X> for Average {
    type Sum = f64;

    #[inline(always)]
    fn start(_: f64) -> f64 {
        0.0
    }

    #[inline(always)]
    fn add(sum: f64, weight: f64) -> f64 {
        sum + weight
    }

    fn end(sum: f64, base: f64, trees: usize) -> X {
        X::nearest(sum / trees as f64 + base)
    }
}

/// Maps NaN, which `Min` and `Max` hold before the first weight, to 0.
fn known(sum: f64) -> f64 {
    if sum.is_nan() { 0.0 } else { sum }
}

impl<X: Scalar> Fold<X> for Min {
    type Sum = f64;

    #[inline(always)]
    fn start(_: f64) -> f64 {
        f64::NAN
    }

    #[inline(always)]
    fn add(sum: f64, weight: f64) -> f64 {
        weight.min(sum)
    }

    fn end(sum: f64, base: f64, _: usize) -> X {
        X::nearest(known(sum) + base)
    }
}

impl<X: Scalar> Fold<X> for Max {
    type Sum = f64;

    #[inline(always)]
    fn start(_: f64) -> f64 {
        f64::NAN
    }

    #[inline(always)]
    fn add(sum: f64, weight: f64) -> f64 {
        weight.max(sum)
    }

    fn end(sum: f64, base: f64, _: usize) -> X {
        X::nearest(known(sum) + base)
    }
}
