//! The columnar kernel for products of two matrices that both depend on the row, as in attention.
//!
//! Every row of the batch has its own pair of matrices. Each matrix element is stored as a column with one
//! value (a *lane*) per row of the batch, so a SIMD vector computes the same element for many of them.

use super::lines::{lanewise, load};
use crate::{
    columnar::{BLOCK, Math, Term, symbol::each_precision},
    operators::Packed,
    simd::vectorized,
};

/// The number of rows of the left matrix that are accumulated at once.
const ROWS: usize = 4;

impl Math<'_> {
    /// Multiplies each `[rows, inner]` of `left` by the corresponding `[inner, columns]` of `right`.
    pub(crate) fn matmul(&mut self, left: &[Term], right: &[Term], shape: [usize; 3]) -> Option<Vec<Term>> {
        let [_, inner, columns] = shape;
        self.builder.cost.work += left.len() * columns;
        let width = left.len().checked_div(inner)? * columns;

        each_precision!(self.precision, T => self.builder.emit::<T, T, 2>([left, right], width, move |tile, factors, out| {
            match (tile.lanes, columns) {
                (1, 8..) => vectorized!(multiply::<T, 8>(factors, shape, 1, out)),
                (1, _) => multiply::<T, 1>(factors, shape, 1, out),
                (lanes, _) => vectorized!(multiply::<T, BLOCK>(factors, shape, lanes, out)),
            }
            Some(())
        }))
    }
}

/// Multiplies the matrices, `N` results at a time: a block of lanes, or adjacent matrix columns if there is
/// only one lane.
#[inline(always)]
fn multiply<T: Packed, const N: usize>(
    [left, right]: [&[T]; 2],
    [rows, inner, columns]: [usize; 3],
    lanes: usize,
    out: &mut [T],
) {
    let depth = inner * lanes;
    let width = columns * lanes;
    let factors = left.chunks_exact(rows * depth).zip(right.chunks_exact(inner * width));
    for ((left, right), out) in factors.zip(out.chunks_exact_mut(rows * width)) {
        for top in (0..rows).step_by(ROWS) {
            // The last group repeats the last row, and the last strip overlaps the one before it, so neither
            // needs a loop for the remainder.
            let numbers: [usize; ROWS] = std::array::from_fn(|row| (top + row).min(rows - 1));
            let mut lines = [left; ROWS];
            lines.iter_mut().zip(numbers).for_each(|(line, row)| *line = &left[row * depth..][..depth]);

            let mut lane = 0;
            for strip in 0..width.div_ceil(N) {
                let first = (strip * N).min(width - N);
                let mut sums = [[T::zero(); N]; ROWS];
                for index in 0..inner {
                    let right: [T; N] = load(right, index * width + first);
                    for row in 0..ROWS {
                        let left = if N == BLOCK {
                            load(lines[row], index * lanes + lane)
                        } else {
                            [lines[row][index]; N]
                        };
                        sums[row] = lanewise(sums[row], lanewise(left, right, |a, b| a * b), |a, b| a + b);
                    }
                }

                for row in 0..ROWS {
                    out[numbers[row] * width + first..][..N].copy_from_slice(&sums[row]);
                }
                lane = if lane + N < lanes { lane + N } else { 0 };
            }
        }
    }
}
