//! Affine functions of a row, and their Shapley values: the contribution of each feature to the result.
//!
//! The analysis of a linear model builds one [`Affine`] for each of its scores. Features do not interact in
//! such a function, so the Shapley values have a closed form.

use super::Attribution;

/// `bias + sum of weight x row[element]`, where a row has the elements of all inputs, in the model's order.
#[derive(Debug)]
pub struct Affine {
    /// Indices into the row, each with its weight. An index may occur several times.
    terms: Vec<(usize, f64)>,
    bias: f64,
}

impl Affine {
    /// The function that returns element `at` of the row.
    pub(super) fn element(at: usize) -> Affine {
        Affine { terms: vec![(at, 1.0)], bias: 0.0 }
    }

    pub(super) fn constant(bias: f64) -> Affine {
        Affine { terms: Vec::new(), bias }
    }

    /// Adds a multiple of another function.
    pub(super) fn add(&mut self, other: &Affine, factor: f64) {
        self.terms.extend(other.terms.iter().map(|(at, weight)| (*at, weight * factor)));
        self.bias += other.bias * factor;
    }

    /// The size of its terms in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.terms[..])
    }

    /// Explains its value for a row: each element contributes `weight x (value - mean)`, and the base is the
    /// value at the means (Linear SHAP: Lundberg and Lee, "A unified approach to interpreting model
    /// predictions", 2017).
    ///
    /// # Panics
    /// If `row` or `means` is shorter than the model's inputs together.
    pub fn explain(&self, row: &[f64], means: &[f64]) -> Attribution {
        let mut base = self.bias;
        let mut contributions = vec![0.0; row.len()];
        for &(at, weight) in &self.terms {
            base += weight * means[at];
            contributions[at] += weight * (row[at] - means[at]);
        }
        Attribution { base, contributions }
    }
}
