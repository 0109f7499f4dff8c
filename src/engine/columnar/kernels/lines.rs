//! Iteration along one axis of a tensor, shared by the columnar kernels that reduce, normalise or rank.
//!
//! A *line* is the run of elements along that axis, such as the scores that one softmax covers. A columnar
//! program stores the same element of many rows (its *lanes*) side by side, so adjacent lines can be
//! processed together, one per SIMD lane. A [`LineKernel`] is written for such a [`Strip`] of lines.

use crate::{
    columnar::{BLOCK, Builder, Term},
    operators::Packed,
    simd::vectorized,
};

/// A tensor seen as `[outer, along, inner]`: `outer * inner` lines of `along` elements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lines {
    pub(crate) outer: usize,
    pub(crate) along: usize,
    pub(crate) inner: usize,
}

impl Lines {
    /// All terms as one line.
    pub(crate) fn one(terms: &[Term]) -> Lines {
        Lines { outer: 1, along: terms.len(), inner: 1 }
    }

    /// Broadcasts one term per line to all elements of that line.
    pub(crate) fn spread(self, terms: &[Term]) -> Vec<Term> {
        terms.chunks(self.inner).flat_map(|terms| terms.repeat(self.along)).collect()
    }

    /// Element `index` of each line.
    pub(crate) fn at(self, terms: &[Term], index: usize) -> Vec<Term> {
        terms.chunks(self.inner).skip(index).step_by(self.along).flatten().copied().collect()
    }
}

/// `N` adjacent lines and their results.
pub(super) struct Strip<'a, T, const N: usize> {
    pub(super) values: &'a [T],
    pub(super) out: &'a mut [T],
    /// Distance between two elements of a line.
    pub(super) stride: usize,
    pub(super) along: usize,
}

impl<T: Copy, const N: usize> Strip<'_, T, N> {
    #[inline(always)]
    pub(super) fn get(&self, index: usize) -> [T; N] {
        load(self.values, index * self.stride)
    }

    #[inline(always)]
    pub(super) fn result(&mut self, index: usize) -> &mut [T; N] {
        &mut self.out[index * self.stride..][..N].as_chunks_mut().0[0]
    }
}

/// A function of a line.
pub(super) trait LineKernel: Copy + Send + Sync + 'static {
    fn apply<T: Packed, const N: usize>(self, strip: Strip<'_, T, N>) -> Option<()>;
}

impl Builder {
    /// Applies the kernel to each line. The result has the shape `[outer, results, inner]`.
    pub(super) fn each_line<T: Packed>(
        &mut self,
        kernel: impl LineKernel,
        terms: &[Term],
        lines: Lines,
        results: usize,
    ) -> Option<Vec<Term>> {
        self.emit::<T, T, 1>([terms], lines.outer * results * lines.inner, move |tile, [values], out| {
            // At run time the lanes are the innermost dimension.
            let lines = Lines { inner: lines.inner * tile.lanes, ..lines };
            match lines.inner {
                BLOCK.. => vectorized!(each_strip::<T, BLOCK>(kernel, values, lines, results, out)),
                _ => vectorized!(each_strip::<T, 1>(kernel, values, lines, results, out)),
            }
        })
    }
}

/// Applies the kernel to `N` lines at a time. The last strip may overlap the previous one.
#[inline(always)]
fn each_strip<T: Packed, const N: usize>(
    kernel: impl LineKernel,
    values: &[T],
    lines: Lines,
    results: usize,
    out: &mut [T],
) -> Option<()> {
    let Lines { outer, along, inner: stride } = lines;
    for group in 0..outer {
        for strip in 0..stride.div_ceil(N) {
            let first = (strip * N).min(stride - N);
            let values = &values[group * along * stride + first..];
            let out = &mut out[group * results * stride + first..];
            kernel.apply(Strip::<T, N> { values, out, stride, along })?;
        }
    }
    Some(())
}

/// `N` elements from `at` on.
#[inline(always)]
pub(super) fn load<T: Copy, const N: usize>(values: &[T], at: usize) -> [T; N] {
    values[at..][..N].as_chunks().0[0]
}

/// Applies a function to each lane of two arrays.
#[inline(always)]
pub(super) fn lanewise<A: Copy, B: Copy, const N: usize>(
    mut left: [A; N],
    right: [B; N],
    function: impl Fn(A, B) -> A,
) -> [A; N] {
    for lane in 0..N {
        left[lane] = function(left[lane], right[lane]);
    }
    left
}
