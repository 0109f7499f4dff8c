//! Gauss-Legendre quadrature on `[0, 1]`: `n` points integrate polynomials of a degree below `2n` exactly.
//!
//! A *rule* is a list of points with weights, and the integral is the weighted sum of the polynomial's values
//! at those points. TreeSHAP uses this to integrate one polynomial for each feature. Rules come in whole SIMD
//! blocks, and each is computed on first use and cached.

use std::{array, f64::consts::PI, sync::OnceLock};

/// The number of points that are computed together, in one SIMD vector.
const LANES: usize = 4;
/// The most coefficients of a polynomial that there is a rule for.
const MAX_COEFFICIENTS: usize = 256;

/// One number for each point of a [`Block`].
pub(super) type Lanes = [f64; LANES];

/// Some points of a rule, with their weights.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) points: Lanes,
    pub(super) weights: Lanes,
}

/// The shortest rule that is exact for polynomials with this many coefficients; none above
/// [`MAX_COEFFICIENTS`].
pub(super) fn rule(coefficients: usize) -> Option<&'static [Block]> {
    const COUNT: usize = MAX_COEFFICIENTS / (2 * LANES) + 1;
    static RULES: [OnceLock<Vec<Block>>; COUNT] = [const { OnceLock::new() }; COUNT];

    let blocks = coefficients.div_ceil(2 * LANES);
    let block = |at: usize| {
        let pairs: [_; LANES] = array::from_fn(|lane| point(at * LANES + lane, blocks * LANES));
        Block { points: pairs.map(|pair| pair.0), weights: pairs.map(|pair| pair.1) }
    };
    Some(RULES.get(blocks)?.get_or_init(|| (0..blocks).map(block).collect()))
}

/// Point `at` of `count` and its weight: a root of the Legendre polynomial, by Newton's method.
fn point(at: usize, count: usize) -> (f64, f64) {
    let mut x = libm::cos(PI * (at as f64 + 0.75) / (count as f64 + 0.5));
    // The guess has two correct digits, and each step doubles them.
    for _ in 0..5 {
        let (value, slope) = legendre(count, x);
        x -= value / slope;
    }

    let (_, slope) = legendre(count, x);
    // Map the point and its weight from `[-1, 1]` to `[0, 1]`.
    ((1.0 - x) / 2.0, 1.0 / ((1.0 - x * x) * slope * slope))
}

/// The value and the derivative of a Legendre polynomial, by Bonnet's recursion.
fn legendre(degree: usize, x: f64) -> (f64, f64) {
    let mut value = 1.0;
    let mut lower = 0.0;
    for n in (1..=degree).map(|n| n as f64) {
        let next = ((2.0 * n - 1.0) * x * value - (n - 1.0) * lower) / n;
        lower = value;
        value = next;
    }
    (value, degree as f64 * (x * value - lower) / (x * x - 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_integrates_its_highest_power() {
        for coefficients in 1..=MAX_COEFFICIENTS {
            let pairs = rule(coefficients).unwrap().iter().flat_map(|it| it.points.iter().zip(it.weights));
            let integral: f64 = pairs.map(|(t, weight)| weight * t.powi(coefficients as i32 - 1)).sum();
            assert!((integral * coefficients as f64 - 1.0).abs() < 1e-12, "{coefficients}");
        }
        assert!(rule(MAX_COEFFICIENTS + 1).is_none());
    }
}
