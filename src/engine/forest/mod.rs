//! Evaluates ensembles of decision trees, such as random forests and boosted models. All trees are compiled
//! to one flat array of nodes, which rows traverse without branches. Each row reaches one leaf per tree, and
//! the weights of those leaves are combined for each *target*, an output of the ensemble.
//!
//! [`Ensemble`] is the decoded form and [`Forest`] the executable one. Both send each row to the same leaves
//! for all values, including NaN and infinities. Weights are summed in a fixed order, so a row's result does
//! not depend on the rest of its batch. Sums are in `f64`, except with [`Aggregate::Running`].

mod batch;
mod binned;
mod chains;
mod compile;
mod descend;
mod ensemble;
mod fold;
mod layout;
mod leaves;
mod lower;
mod quickscorer;
mod scalar;
#[cfg(test)]
mod tests;

use batch::{Batch, Strides};
use compile::Flat;
use embergrid_types::{Error, Result};
pub use ensemble::{Aggregate, Ensemble, Limits, Mode, Node, Set, Tree, Weight};
use layout::Slots;
pub use scalar::Scalar;

/// The number of descents that are interleaved to hide latency.
const LANES: usize = 8;
/// The number of rows that pass through one tree before the next, while its nodes are in the L1 cache.
pub(crate) const TILE: usize = quickscorer::ROWS;

/// A compiled ensemble. Features and thresholds are compared as `X`.
#[derive(Clone, Debug)]
pub struct Forest<X> {
    trees: Trees<X>,
    /// The features that the trees compare, and their positions in the copy of a row that a traversal reads.
    slots: Slots,
    targets: usize,
    aggregate: Aggregate,
    base: Vec<f64>,
    steps: usize,
}

/// Nearly all forests use `u16` indices; `u32` is for those whose trees or rows are too large for that.
#[derive(Clone, Debug)]
enum Trees<X> {
    Narrow(Flat<X, u16>),
    Wide(Flat<X, u32>),
}

impl<X: Scalar> Forest<X> {
    /// Compiles an ensemble.
    ///
    /// # Errors
    /// If the ensemble exceeds `limits`, has a cycle, names a node, set, weight or target that doesn't exist,
    /// or holds a weight that is NaN.
    pub fn compile(ensemble: &Ensemble, limits: &Limits) -> Result<Forest<X>> {
        let features = compile::check(ensemble, limits)?;
        let lowered = compile::lower::<X>(ensemble, limits)?;
        let slots = Slots::new(features, lowered.iter().map(|(_, tree)| tree));
        let trees =
            match Flat::of(ensemble, &lowered, &slots) {
                Some(flat) => Trees::Narrow(flat),
                None => Trees::Wide(Flat::of(ensemble, &lowered, &slots).ok_or_else(|| {
                    Error::invalid("the tree ensemble has more leaves than can be addressed")
                })?),
            };

        let mut base = ensemble.base.clone();
        base.resize(ensemble.targets, 0.0);
        let steps = match &trees {
            Trees::Narrow(flat) => flat.steps(),
            Trees::Wide(flat) => flat.steps(),
        };
        Ok(Forest { trees, slots, targets: ensemble.targets, aggregate: ensemble.aggregate, base, steps })
    }

    /// Evaluates the row-major `[rows, columns]` matrix `x` into the row-major `[rows, targets]` matrix
    /// `out`.
    ///
    /// # Panics
    /// If the length of `x` or `out` does not match its shape, or `columns` is less than
    /// [`features`](Self::features).
    pub fn sum(&self, x: &[X], rows: usize, columns: usize, out: &mut [X]) {
        assert!(columns >= self.slots.features, "a row lacks columns that the trees compare");
        assert_eq!(x.len(), rows * columns, "`x` must have rows * columns elements");
        assert_eq!(out.len(), rows * self.targets, "`out` must have rows * targets elements");

        let strides = |row| Strides { row, column: 1 };
        self.run(Batch { rows, x: (x, strides(columns)), out: (out, strides(self.targets)) });
    }

    /// Like [`Forest::sum`], for column-major matrices with a column stride of `lanes`.
    pub(crate) fn sum_columns(&self, x: &[X], rows: usize, lanes: usize, out: &mut [X]) {
        let strides = Strides { row: 1, column: lanes };
        self.run(Batch { rows, x: (x, strides), out: (out, strides) });
    }

    fn run(&self, batch: Batch<'_, X>) {
        match &self.trees {
            Trees::Narrow(flat) => batch::sum(self, flat, batch),
            Trees::Wide(flat) => batch::sum(self, flat, batch),
        }
    }

    /// The number of outputs per row.
    pub fn targets(&self) -> usize {
        self.targets
    }

    /// The minimum number of columns: the highest feature index of any split, plus one.
    pub fn features(&self) -> usize {
        self.slots.features
    }

    /// An upper bound on the steps per row: one per level of each tree, plus those for adding its leaf's
    /// weights.
    pub fn steps(&self) -> usize {
        self.steps
    }

    /// The number of nodes, including leaves.
    pub fn nodes(&self) -> usize {
        match &self.trees {
            Trees::Narrow(flat) => flat.cells.len(),
            Trees::Wide(flat) => flat.cells.len(),
        }
    }

    /// The size of the compiled trees in bytes.
    pub fn bytes(&self) -> usize {
        match &self.trees {
            Trees::Narrow(flat) => flat.bytes(),
            Trees::Wide(flat) => flat.bytes(),
        }
    }
}
