//! Matrix multiplication by constant weights, which are packed into column panels at load.
//!
//! The product is `[rows, inner] * [inner, columns]`. A *panel* is a strip of adjacent columns of the
//! weights, two SIMD vectors wide, that is stored contiguously.
//!
//! A panel's accumulators stay in registers while its weights stream by, so each weight is loaded once for
//! several rows and only the result is stored. This is the inner kernel of Goto and van de Geijn, "Anatomy of
//! high-performance matrix multiplication" (ACM TOMS 34, 2008), without their packing on every call. It uses
//! the widest vectors that the CPU supports.

mod packed;

use std::{marker::PhantomData, sync::Arc};

use aligned_vec::{AVec, CACHELINE_ALIGN};
pub(crate) use packed::Packed;
use pulp::{Arch, Simd, WithSimd, bytemuck};

use crate::{budget, plan::Reason, prefetch::Prefetch};

/// The largest number of lanes in a vector.
pub(super) const MAX_LANES: usize = 16;
/// The width of a panel, in vectors.
const REGISTERS: usize = 2;
/// Rows multiplied by one panel while it is in cache, before moving to the next panel.
const TILE: usize = 144;

/// Applies `function` to each lane of a vector.
#[inline(always)]
pub(super) fn each<R: bytemuck::Pod, T: bytemuck::Pod>(register: R, function: impl Fn(T) -> T) -> R {
    let mut registers = [register];
    bytemuck::cast_slice_mut(&mut registers).iter_mut().for_each(|value| *value = function(*value));
    registers[0]
}

/// Stores a vector at the start of `out`.
#[inline(always)]
pub(super) fn store<R: bytemuck::Pod, T: bytemuck::Pod>(register: R, out: &mut [T]) {
    let registers = [register];
    let values: &[T] = bytemuck::cast_slice(&registers);
    out[..values.len()].copy_from_slice(values);
}

/// Copies `values` to a cache-line-aligned buffer: loading a vector that straddles two lines is slower.
pub(super) fn aligned<T: Clone>(values: &[T]) -> AVec<T> {
    AVec::from_slice(CACHELINE_ALIGN, values)
}

/// The number of lanes of type `T` in a vector.
pub(super) fn lanes<T: Packed>(arch: Arch) -> usize {
    arch.dispatch(Lanes::<T>(PhantomData))
}

/// Packed weights and a bias. Layers may share the weights.
#[derive(Clone)]
pub(crate) struct Panels<T = f32> {
    arch: Arch,
    inner: usize,
    columns: usize,
    /// The number of columns in a panel.
    width: usize,
    /// One bias per column, zero-padded to whole panels.
    bias: Vec<T>,
    /// The lower bound of the results: zero with a fused Relu, else negative infinity.
    least: T,
    /// The zero-padded panels `[panel, inner, width]`, or the transposed matrix `[columns, inner]` if
    /// `is_narrow`.
    weights: Arc<AVec<T>>,
    /// Whether there are so few columns that a panel would be mostly padding.
    is_narrow: bool,
}

impl<T: Packed> Panels<T> {
    /// Packs row-major weights `[inner, columns]`, with a zero bias. Returns `None` if they exceed the memory
    /// budget.
    pub(crate) fn new(weights: &[T], columns: usize) -> Option<Panels<T>> {
        let mut panels = Panels::zeros([weights.len().checked_div(columns).unwrap_or(0), columns]).ok()?;
        panels.fill(weights);
        Some(panels)
    }

    /// Weights and a bias of zero. Fails if they exceed the memory budget.
    pub(super) fn zeros([inner, columns]: [usize; 2]) -> Result<Panels<T>, Reason> {
        let arch = Arch::new();
        let width = REGISTERS * lanes::<T>(arch);
        let is_narrow = inner > 0 && (1..=width / 8).contains(&columns);
        let count = inner * if is_narrow { columns } else { columns.next_multiple_of(width) };

        budget::hold(count.saturating_mul(size_of::<T>()))?;
        let mut weights = AVec::new(CACHELINE_ALIGN);
        weights.resize(count, T::zero());
        let weights = Arc::new(weights);

        let bias = vec![T::zero(); columns.next_multiple_of(width)];
        Ok(Panels { arch, inner, columns, width, bias, least: T::neg_infinity(), weights, is_narrow })
    }

    /// Replaces the weights with row-major ones of the same shape.
    pub(super) fn fill(&mut self, weights: &[T]) {
        let inner = self.inner;
        let width = if self.is_narrow { 1 } else { self.width };
        let panels = Arc::make_mut(&mut self.weights);
        for (index, row) in weights.chunks_exact(self.columns.max(1)).enumerate() {
            for (panel, from) in row.chunks(width).enumerate() {
                panels[(panel * inner + index) * width..][..from.len()].copy_from_slice(from);
            }
        }
    }

    /// The same weights, with a bias.
    pub(crate) fn with_bias(mut self, bias: &[T]) -> Panels<T> {
        self.bias[..bias.len()].copy_from_slice(bias);
        self
    }

    /// The same weights, with a fused Relu.
    pub(super) fn rectified(self) -> Panels<T> {
        Panels { least: T::zero(), ..self }
    }

    /// `out = rows * weights + bias`, for any number of rows.
    pub(crate) fn multiply(&self, rows: &[T], out: &mut [T]) {
        debug_assert_eq!(rows.len() * self.columns, out.len() * self.inner);
        self.arch.dispatch(Multiply { panels: self, rows, out });
    }

    /// The squared distance of each row to each column of the weights, plus the bias.
    pub(crate) fn squared_distances(&self, rows: &[T], out: &mut [T]) {
        for (row, out) in rows.chunks_exact(self.inner).zip(out.chunks_exact_mut(self.columns)) {
            self.arch.dispatch(Distances { panels: self, row, out });
        }
    }

    /// `[inner, columns]`.
    pub(crate) fn shape(&self) -> [usize; 2] {
        [self.inner, self.columns]
    }

    /// The panels, from left to right. There must be weights.
    #[inline(always)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = PanelView<'_, T>> {
        let width = if self.is_narrow { 1 } else { self.width };
        let parts = self.weights.chunks(self.inner * width).zip(self.bias[..self.columns].chunks(width));
        parts.map(move |(weights, bias)| PanelView { weights, width, bias, least: &self.least })
    }
}

/// One panel.
#[derive(Clone, Copy)]
pub(crate) struct PanelView<'a, T> {
    /// `[inner, width]`.
    pub(crate) weights: &'a [T],
    pub(crate) width: usize,
    /// One number for each column that is not padding.
    pub(crate) bias: &'a [T],
    /// The lower bound of the results.
    pub(crate) least: &'a T,
}

/// The arguments of [`Panels::squared_distances`] for one row, as a type that `pulp` can dispatch.
struct Distances<'a, T> {
    panels: &'a Panels<T>,
    row: &'a [T],
    out: &'a mut [T],
}

impl<T: Packed> WithSimd for Distances<'_, T> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        for (number, panel) in self.panels.iter().enumerate() {
            let out = &mut self.out[number * panel.width..];
            if self.panels.is_narrow {
                let pairs = self.row.iter().zip(panel.weights);
                out[0] = pairs.fold(panel.bias[0], |sum, (value, weight)| sum + (*value - *weight).powi(2));
                continue;
            }

            let mut sums = [T::splat(simd, T::zero()); REGISTERS];
            for (value, weights) in
                self.row.iter().zip(T::registers::<S>(panel.weights).as_chunks::<REGISTERS>().0)
            {
                for (sum, weight) in sums.iter_mut().zip(weights) {
                    let difference = T::difference(simd, T::splat(simd, *value), *weight);
                    *sum = T::fused(simd, difference, difference, *sum);
                }
            }

            for ((out, sum), bias) in out.iter_mut().zip(bytemuck::cast_slice::<_, T>(&sums)).zip(panel.bias)
            {
                *out = *sum + *bias;
            }
        }
    }
}

/// Asks the dispatched instruction set how many `T` fit into a vector.
struct Lanes<T>(PhantomData<T>);

impl<T: Packed> WithSimd for Lanes<T> {
    type Output = usize;

    fn with_simd<S: Simd>(self, _: S) -> usize {
        size_of::<T::Register<S>>() / size_of::<T>()
    }
}

/// Adds `rows * weights` to each row's sums. With few rows, `CHAINS` independent partial sums hide the
/// latency of multiply-add. `step` is called with the index of each group of `CHAINS` weight rows, so that
/// the caller can prefetch.
#[inline(always)]
pub(super) fn accumulate<
    S: Simd,
    T: Packed,
    const ROWS: usize,
    const REGISTERS: usize,
    const CHAINS: usize,
>(
    simd: S,
    rows: [&[T]; ROWS],
    weights: &[[T::Register<S>; REGISTERS]],
    sums: &mut [[T::Register<S>; REGISTERS]; ROWS],
    step: impl Fn(usize),
) {
    let mut chains = [[[T::splat(simd, T::zero()); REGISTERS]; ROWS]; CHAINS];
    chains[0] = *sums;
    let (groups, last) = weights.as_chunks::<CHAINS>();

    // Slice the rows to the weights' length, so that the loops need no bounds checks.
    let mut heads = [&[][..]; ROWS];
    let mut tails = [&[][..]; ROWS];
    for ((head, tail), row) in heads.iter_mut().zip(&mut tails).zip(rows) {
        let (groups_of_row, rest) = row.as_chunks::<CHAINS>();
        *head = &groups_of_row[..groups.len()];
        *tail = &rest[..last.len()];
    }

    for (index, weights) in groups.iter().enumerate() {
        step(index);
        for (chain, (sums, weights)) in chains.iter_mut().zip(weights).enumerate() {
            for (sums, values) in sums.iter_mut().zip(&heads) {
                add(simd, sums, values[index][chain], weights);
            }
        }
    }

    for (index, weights) in last.iter().enumerate() {
        for (sums, values) in chains[0].iter_mut().zip(&tails) {
            add(simd, sums, values[index], weights);
        }
    }

    *sums = chains[0];
    for chain in &chains[1..] {
        for (sum, other) in sums.as_flattened_mut().iter_mut().zip(chain.as_flattened()) {
            *sum = T::sum(simd, *sum, *other);
        }
    }
}

/// Adds `value * weights` to one row's sums.
#[inline(always)]
fn add<S: Simd, T: Packed, const REGISTERS: usize>(
    simd: S,
    sums: &mut [T::Register<S>; REGISTERS],
    value: T,
    weights: &[T::Register<S>; REGISTERS],
) {
    let value = T::splat(simd, value);
    for (sum, weight) in sums.iter_mut().zip(weights) {
        *sum = T::fused(simd, value, *weight, *sum);
    }
}

/// The kernel for narrow matrices: one dot product per row and column, vectorized along the inner axis.
#[inline(always)]
fn along_rows<S: Simd, T: Packed>(simd: S, panels: &Panels<T>, rows: &[T], out: &mut [T]) {
    for (row, out) in rows.chunks_exact(panels.inner).zip(out.chunks_exact_mut(panels.columns)) {
        let values = T::registers::<S>(row);
        // The elements from `last` on do not fill a vector, and are added as scalars.
        let last = values.len() * panels.width / REGISTERS;
        let columns = panels.weights.chunks_exact(panels.inner);
        for ((out, weights), bias) in out.iter_mut().zip(columns).zip(&panels.bias) {
            let mut sums = T::splat(simd, T::zero());
            for (value, weight) in values.iter().zip(T::registers::<S>(weights)) {
                sums = T::fused(simd, *value, *weight, sums);
            }
            let mut sum = T::total(simd, sums) + *bias;
            for (value, weight) in row[last..].iter().zip(&weights[last..]) {
                sum = sum + *value * *weight;
            }
            *out = if sum < panels.least { panels.least } else { sum };
        }
    }
}

/// The arguments of [`Panels::multiply`], as a type that `pulp` can dispatch to the CPU's instruction set.
struct Multiply<'a, T> {
    panels: &'a Panels<T>,
    rows: &'a [T],
    out: &'a mut [T],
}

impl<T: Packed> WithSimd for Multiply<'_, T> {
    type Output = ();

    /// Processes as many rows at a time as have registers for their sums, leaving some for the weights and an
    /// input.
    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        if self.panels.is_narrow {
            return along_rows(simd, self.panels, self.rows, self.out);
        }
        if S::REGISTER_COUNT >= 32 { self.by::<S, 8>(simd) } else { self.by::<S, 6>(simd) }
    }
}

impl<T: Packed> Multiply<'_, T> {
    /// Multiplies `ROWS` rows at a time by each panel, and prefetches the next panel meanwhile.
    #[inline(always)]
    fn by<S: Simd, const ROWS: usize>(self, simd: S) {
        let Panels { inner, columns, width, .. } = *self.panels;
        if columns == 0 {
            return;
        }
        for (tile, out) in self.out.chunks_mut(TILE * columns).enumerate() {
            let rows = &self.rows[tile * TILE * inner..];
            let count = out.len() / columns;
            for panel in 0..columns.div_ceil(width) {
                let panel = Panel::<S, T>::new(self.panels, panel);
                let mut row = 0;
                while row + ROWS <= count {
                    let prefetch = Prefetch::share(panel.next, row / ROWS, count / ROWS);
                    panel.rows::<ROWS, 1>(simd, rows, row, out, |index| prefetch.step(index));
                    row += ROWS;
                }

                // The remaining rows go in groups of 4, 2 and 1. The fewer the rows, the more chains they
                // need.
                if row + 4 <= count {
                    panel.rows::<4, 1>(simd, rows, row, out, |_| {});
                    row += 4;
                }
                if row + 2 <= count {
                    panel.rows::<2, 2>(simd, rows, row, out, |_| {});
                    row += 2;
                }
                if row < count {
                    panel.rows::<1, 4>(simd, rows, row, out, |_| {});
                }
            }
        }
    }
}

/// One panel, viewed as vectors.
struct Panel<'a, S: Simd, T: Packed> {
    inner: usize,
    /// Columns of the whole result.
    columns: usize,
    weights: &'a [[T::Register<S>; REGISTERS]],
    /// The weights of the next panel, if there is one.
    next: &'a [[T::Register<S>; REGISTERS]],
    bias: &'a [T::Register<S>],
    least: &'a T,
    /// The index of the panel's first column in the result.
    first: usize,
}

impl<'a, S: Simd, T: Packed> Panel<'a, S, T> {
    #[inline(always)]
    fn new(panels: &'a Panels<T>, number: usize) -> Self {
        let Panels { inner, columns, width, .. } = *panels;
        let rest = T::registers::<S>(&panels.weights[number * inner * width..]).as_chunks().0;
        let (weights, later) = rest.split_at(inner);
        let bias = T::registers::<S>(&panels.bias[number * width..][..width]);
        Panel {
            inner,
            columns,
            weights,
            next: later.get(..inner).unwrap_or_default(),
            bias,
            least: &panels.least,
            first: number * width,
        }
    }

    /// Multiplies `ROWS` rows, starting at row `first`.
    #[inline(always)]
    fn rows<const ROWS: usize, const CHAINS: usize>(
        &self,
        simd: S,
        rows: &[T],
        first: usize,
        out: &mut [T],
        step: impl Fn(usize),
    ) {
        let rows = std::array::from_fn(|row| &rows[(first + row) * self.inner..][..self.inner]);
        // The bias and lower bound are loaded afterwards, so that they take no registers from the sums.
        let mut sums = [[T::splat(simd, T::zero()); REGISTERS]; ROWS];
        accumulate::<S, T, ROWS, REGISTERS, CHAINS>(simd, rows, self.weights, &mut sums, step);

        for (row, sums) in sums.iter_mut().enumerate() {
            for (sum, bias) in sums.iter_mut().zip(self.bias) {
                *sum = T::at_least(simd, T::sum(simd, *sum, *bias), T::splat(simd, *self.least));
            }
            let sums: &[T] = bytemuck::cast_slice(sums);
            let out = &mut out[(first + row) * self.columns..][..self.columns][self.first..];
            // A copy of constant length compiles to vector stores.
            match out.get_mut(..sums.len()) {
                Some(out) => out.copy_from_slice(sums),
                None => out.copy_from_slice(&sums[..out.len()]),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Small integers, whose sum is exact in any order.
    fn whole(count: usize, most: usize) -> Vec<f32> {
        (0..count).map(|index| (index * 7 % most) as f32 - 3.0).collect()
    }

    #[test]
    fn any_number_of_rows_and_columns_is_multiplied() {
        for (rows, inner, columns) in
            [(1, 2, 35), (3, 5, 1), (4, 9, 32), (TILE + 6, 30, 67), (2, 0, 3), (5, 30, 2)]
        {
            let x = whole(rows * inner, 11);
            let weights = whole(inner * columns, 13);
            let bias = whole(columns, 5);
            let mut out = vec![f32::NAN; rows * columns];
            Panels::new(&weights, columns).unwrap().with_bias(&bias).multiply(&x, &mut out);
            let product = |row: usize, column: usize| {
                let terms = (0..inner).map(|at| x[row * inner + at] * weights[at * columns + column]);
                bias[column] + terms.sum::<f32>()
            };
            let each = |index| product(index / columns, index % columns);
            if inner > 0 {
                assert_eq!(
                    out,
                    (0..rows * columns).map(each).collect::<Vec<_>>(),
                    "{rows} x {inner} x {columns}"
                );
            }
        }
    }
}
