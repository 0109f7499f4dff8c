//! Exact matrix multiplication of centred 8-bit integers, by weights that are packed into column panels.
//!
//! It computes `[rows, inner] * [inner, columns]` for MatMulInteger and QLinearMatMul. A *centred* value has
//! had its zero point subtracted, so it needs 9 bits. A *panel* is a strip of adjacent columns that is stored
//! contiguously, and whose sums stay in registers while its weights stream by.
//!
//! The kernel is that of [`panel`](crate::operators::panel), on pairs of 16-bit integers: one x86 instruction
//! multiplies two adjacent pairs and adds the products in 32 bits. Its counterpart for bytes would be faster,
//! but saturates at 16 bits.

use aligned_vec::{AVec, CACHELINE_ALIGN};
use pulp::bytemuck::{Pod, Zeroable, cast};
#[cfg(target_arch = "x86_64")]
use pulp::x86::{V3, V4};

use crate::{budget, plan::Reason, prefetch::Prefetch};

/// The number of columns in a panel.
const WIDTH: usize = 32;

/// Two neighbours along the inner axis.
type Pair = [i16; 2];
/// Two rows of a panel, interleaved.
type Line = [Pair; WIDTH];

/// Packed weights.
pub(super) struct Pairs {
    inner: usize,
    columns: usize,
    /// The zero-padded panels, `[panel, inner / 2]`.
    lines: AVec<Line>,
}

impl Pairs {
    /// Allocates zeroed weights of a non-empty shape. Fails if they exceed the memory budget.
    pub(super) fn zeros([inner, columns]: [usize; 2]) -> Result<Pairs, Reason> {
        let count = columns.div_ceil(WIDTH).saturating_mul(inner.div_ceil(2));
        budget::hold(count.saturating_mul(size_of::<Line>()))?;
        let mut lines = AVec::new(CACHELINE_ALIGN);
        lines.resize(count, Line::zeroed());
        Ok(Pairs { inner, columns, lines })
    }

    /// `[inner, columns]`.
    pub(super) fn shape(&self) -> [usize; 2] {
        [self.inner, self.columns]
    }

    /// Replaces the weights with row-major ones of the same shape.
    pub(super) fn fill(&mut self, weights: &[i16]) {
        let pairs = self.inner.div_ceil(2);
        for (index, row) in weights.chunks_exact(self.columns).enumerate() {
            for (panel, row) in row.chunks(WIDTH).enumerate() {
                let line = &mut self.lines[panel * pairs + index / 2];
                line.iter_mut().zip(row).for_each(|(pair, weight)| pair[index % 2] = *weight);
            }
        }
    }

    /// `out = rows * weights`, for any number of rows. The sums wrap at 32 bits.
    pub(super) fn multiply(&self, rows: &[i16], out: &mut [i32]) {
        // `V4` is AVX-512, and `V3` is AVX2.
        #[cfg(target_arch = "x86_64")]
        if let Some(simd) = V4::try_new() {
            return simd.vectorize(
                #[inline(always)]
                || self.by::<_, 8>(simd, rows, out),
            );
        } else if let Some(simd) = V3::try_new() {
            return simd.vectorize(
                #[inline(always)]
                || self.by::<_, 2>(simd, rows, out),
            );
        }
        self.by::<_, 1>(Portable, rows, out);
    }

    /// Multiplies `ROWS` rows at a time, whose sums must fit into registers.
    #[inline(always)]
    fn by<M: MultiplyAdd, const ROWS: usize>(&self, simd: M, rows: &[i16], out: &mut [i32]) {
        let Pairs { inner, columns, .. } = *self;
        let count = out.len() / columns;
        let depth = inner.div_ceil(2);
        let passes = count / ROWS;

        for (number, panel) in self.lines.chunks_exact(depth).enumerate() {
            let next = self.lines[(number + 1) * depth..].get(..depth).unwrap_or_default();
            for pass in 0..passes {
                let rows = &rows[pass * ROWS * inner..];
                let out = &mut out[pass * ROWS * columns..];
                let prefetch = Prefetch::share(next, pass, passes);
                self.tile::<M, ROWS>(simd, rows, (number, panel), out, |index| prefetch.step(index));
            }
            for row in passes * ROWS..count {
                self.tile::<M, 1>(
                    simd,
                    &rows[row * inner..],
                    (number, panel),
                    &mut out[row * columns..],
                    |_| {},
                );
            }
        }
    }

    /// Multiplies the first `ROWS` rows by the panel with this `number`. `step` is called with the index of
    /// each line of the panel, so that the caller can prefetch.
    #[inline(always)]
    fn tile<M: MultiplyAdd, const ROWS: usize>(
        &self,
        simd: M,
        rows: &[i16],
        (number, panel): (usize, &[Line]),
        out: &mut [i32],
        step: impl Fn(usize),
    ) {
        let (lines, odd) = panel.split_at(self.inner / 2);
        // Slice the rows to the panel's length, so that the loop needs no bounds checks.
        let mut pairs = [&[][..]; ROWS];
        for (row, pairs) in pairs.iter_mut().enumerate() {
            *pairs = &rows[row * self.inner..].as_chunks::<2>().0[..lines.len()];
        }

        let mut sums = [M::Sums::zeroed(); ROWS];
        for (index, line) in lines.iter().enumerate() {
            step(index);
            for (sums, pairs) in sums.iter_mut().zip(&pairs) {
                *sums = simd.add(*sums, pairs[index], line);
            }
        }

        for (row, mut sums) in sums.into_iter().enumerate() {
            // If `inner` is odd, the last value of the row is paired with zero.
            if let [line] = odd {
                sums = simd.add(sums, [rows[(row + 1) * self.inner - 1], 0], line);
            }
            let sums: [i32; WIDTH] = cast(sums);
            let out = &mut out[row * self.columns..][..self.columns][number * WIDTH..];
            // A copy of constant length compiles to vector stores.
            match out.first_chunk_mut() {
                Some(out) => *out = sums,
                None => out.copy_from_slice(&sums[..out.len()]),
            }
        }
    }
}

/// The step of the kernel, on one instruction set.
trait MultiplyAdd: Copy {
    /// One `i32` for each column of a panel.
    type Sums: Pod;

    /// Adds to each sum the dot product of `pair` and its column's weights.
    fn add(self, sums: Self::Sums, pair: Pair, line: &Line) -> Self::Sums;
}

/// The fallback in plain Rust, for CPUs without AVX2.
#[derive(Clone, Copy)]
struct Portable;

impl MultiplyAdd for Portable {
    type Sums = [i32; WIDTH];

    #[inline(always)]
    fn add(self, mut sums: Self::Sums, pair: Pair, line: &Line) -> Self::Sums {
        for (sum, weights) in sums.iter_mut().zip(line) {
            let product = |at: usize| i32::from(pair[at]) * i32::from(weights[at]);
            *sum = sum.wrapping_add(product(0) + product(1));
        }
        sums
    }
}

#[cfg(target_arch = "x86_64")]
macro_rules! multiply_add {
    ($simd:ty, $vector:ident, $vectors:literal, $splat:ident, $products:ident, $add:ident) => {
        impl MultiplyAdd for $simd {
            type Sums = [pulp::$vector; $vectors];

            #[inline(always)]
            fn add(self, mut sums: Self::Sums, pair: Pair, line: &Line) -> Self::Sums {
                let pair = cast(self.$splat(cast(pair)));
                let line: Self::Sums = cast(*line);
                for (sum, weights) in sums.iter_mut().zip(line) {
                    *sum = self.$add(*sum, self.$products(pair, cast(weights)));
                }
                sums
            }
        }
    };
}

#[cfg(target_arch = "x86_64")]
multiply_add!(V3, i32x8, 4, splat_i32x8, multiply_wrapping_add_adjacent_i16x16, wrapping_add_i32x8);
#[cfg(target_arch = "x86_64")]
multiply_add!(V4, i32x16, 2, splat_i32x16, multiply_wrapping_add_adjacent_i16x32, wrapping_add_i32x16);

#[cfg(test)]
mod tests {
    use super::*;

    /// Centred values, the extremes among them.
    fn centred(count: usize, step: usize) -> Vec<i16> {
        (0..count).map(|index| (index * step % 511) as i16 - 255).collect()
    }

    #[test]
    fn every_instruction_set_gives_the_exact_product() {
        for [rows, inner, columns] in [[1, 1, 1], [3, 2, 32], [8, 7, 33], [19, 40, 70]] {
            let left = centred(rows * inner, 170);
            let right = centred(inner * columns, 102);
            let sum = |at: usize| {
                let row = &left[at / columns * inner..][..inner];
                let column = &right[at % columns..];
                row.iter()
                    .zip(column.iter().step_by(columns))
                    .map(|(a, b)| i32::from(*a) * i32::from(*b))
                    .sum()
            };
            let expected: Vec<i32> = (0..rows * columns).map(sum).collect();

            let mut pairs = Pairs::zeros([inner, columns]).unwrap();
            pairs.fill(&right);
            let check = |multiply: &dyn Fn(&mut [i32])| {
                let mut out = vec![-1; rows * columns];
                multiply(&mut out);
                assert_eq!(out, expected, "{rows} x {inner} x {columns}");
            };
            check(&|out| pairs.multiply(&left, out));
            check(&|out| pairs.by::<_, 1>(Portable, &left, out));
            #[cfg(target_arch = "x86_64")]
            V3::try_new().into_iter().for_each(|simd| check(&|out| pairs.by::<_, 2>(simd, &left, out)));
        }
    }
}
