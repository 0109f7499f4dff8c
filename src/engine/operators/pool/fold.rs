//! The loop behind MaxPool, AveragePool and LpPool, which reduces each sliding window to one value.
//!
//! A maximum or a sum is separable, so the windows are reduced one axis at a time: a 3 x 3 window takes 3 + 3
//! steps instead of 9. The outer axes combine whole rows, after which each window is a short run along the
//! last axis.

use std::borrow::Cow;

use pulp::{Arch, Simd, WithSimd};

use super::super::sliding::{Axis, volume};

/// Reduces each window with `combine`, starting from `start`. The result must not depend on the order of the
/// elements.
pub(super) fn fold<T: Copy>(axes: &[Axis], data: &[T], start: T, combine: impl Fn(T, T) -> T) -> Vec<T> {
    Arch::new().dispatch(Fold { axes, data, start, combine })
}

/// The arguments of [`fold`], as a type that `pulp` can dispatch to the CPU's instruction set.
struct Fold<'a, T, F> {
    axes: &'a [Axis],
    data: &'a [T],
    start: T,
    combine: F,
}

impl<T: Copy, F: Fn(T, T) -> T> WithSimd for Fold<'_, T, F> {
    type Output = Vec<T>;

    #[inline(always)]
    fn with_simd<S: Simd>(self, _: S) -> Vec<T> {
        let mut data = Cow::Borrowed(self.data);
        for (at, axis) in self.axes.iter().enumerate() {
            // One index along this axis spans `inner` contiguous elements.
            let inner = volume(&self.axes[at + 1..], |axis| axis.size);
            let mut folded = vec![self.start; data.len() / axis.size * axis.out];

            let lines = data.chunks_exact(axis.size * inner).zip(folded.chunks_exact_mut(axis.out * inner));
            for (line, folded) in lines {
                for element in 0..axis.kernel {
                    // These are the outputs for which this element of the window is in the input, not in the
                    // padding.
                    let indices = axis.reached(element);
                    if indices.is_empty() {
                        continue;
                    }

                    let line = &line[axis.under(indices.start, element) * inner..];
                    let folded = &mut folded[indices.start * inner..indices.end * inner];
                    if inner == 1 {
                        self.strided(folded, line, axis.stride);
                        continue;
                    }

                    let rows = line.chunks_exact(inner).step_by(axis.stride);
                    folded
                        .chunks_exact_mut(inner)
                        .zip(rows)
                        .for_each(|(folded, row)| self.each::<1>(folded, row));
                }
            }
            data = Cow::Owned(folded);
        }
        data.into_owned()
    }
}

impl<T: Copy, F: Fn(T, T) -> T> Fold<'_, T, F> {
    /// Combines `folded` with every `stride`th value of `line`.
    #[inline(always)]
    fn strided(&self, folded: &mut [T], line: &[T], stride: usize) {
        match stride {
            1 => self.each::<1>(folded, line),
            2 => self.each::<2>(folded, line),
            _ => {
                let values = line.iter().step_by(stride);
                folded
                    .iter_mut()
                    .zip(values)
                    .for_each(|(folded, value)| *folded = (self.combine)(*folded, *value));
            }
        }
    }

    /// Combines `folded` with every `N`th value of `line`. The constant stride lets the compiler vectorize
    /// the loop.
    #[inline(always)]
    fn each<const N: usize>(&self, folded: &mut [T], line: &[T]) {
        let (steps, rest) = line.as_chunks::<N>();
        let (folded, last) = folded.split_at_mut(steps.len().min(folded.len()));
        folded.iter_mut().zip(steps).for_each(|(folded, step)| *folded = (self.combine)(*folded, step[0]));

        // The line may end in an incomplete step, whose first value still counts.
        if let (Some(folded), Some(value)) = (last.first_mut(), rest.first()) {
            *folded = (self.combine)(*folded, *value);
        }
    }
}
