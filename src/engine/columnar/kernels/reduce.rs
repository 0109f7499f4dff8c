//! The columnar kernels for reductions along an axis, and the normalisations that are built from them.
//!
//! The methods of [`Math`] emit instructions at compile time, for [`Term`]s: the columns that hold the
//! elements of a row. The [`LineKernel`]s run them. A *line* is the run of elements along the axis, and a
//! [`Strip`] is `N` lines side by side, one per SIMD lane. Sums are accumulated in `f64`, as in the
//! interpreter.

use super::{
    elementwise::{max, min},
    lines::{LineKernel, Strip, lanewise},
};
use crate::{
    columnar::{Binary, Lines, Math, Term, symbol::each_precision},
    operators::Packed,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reduction {
    Sum,
    Mean,
    SumSquare,
    L1,
    L2,
    Product,
    Max,
    Min,
}

impl Math<'_> {
    /// Reduces each line to one value.
    pub(crate) fn reduce(&mut self, op: Reduction, terms: &[Term], lines: Lines) -> Option<Vec<Term>> {
        each_precision!(self.precision, T => self.builder.each_line::<T>(op, terms, lines, 1))
    }

    /// `(x - mean) / sqrt(variance + epsilon)` within each line.
    pub(crate) fn standardize(&mut self, terms: &[Term], lines: Lines, epsilon: f64) -> Option<Vec<Term>> {
        each_precision!(self.precision, T => self.builder.each_line::<T>(Standardize { epsilon }, terms, lines, lines.along))
    }

    pub(crate) fn softmax(&mut self, terms: &[Term], lines: Lines) -> Option<Vec<Term>> {
        let shifted = self.relative(Relative::LessMax, terms, lines)?;
        let powers = self.function("Exp", &shifted)?;
        self.relative(Relative::OverSum, &powers, lines)
    }

    pub(crate) fn log_softmax(&mut self, terms: &[Term], lines: Lines) -> Option<Vec<Term>> {
        let shifted = self.relative(Relative::LessMax, terms, lines)?;
        let total = self.log_sum_exp_of_shifted(&shifted, lines)?;
        self.binary(Binary::Sub, &shifted, &lines.spread(&total))
    }

    pub(crate) fn log_sum_exp(&mut self, terms: &[Term], lines: Lines) -> Option<Vec<Term>> {
        let greatest = self.reduce(Reduction::Max, terms, lines)?;
        let shifted = self.relative(Relative::LessMax, terms, lines)?;
        let rest = self.log_sum_exp_of_shifted(&shifted, lines)?;
        let total = self.binary(Binary::Add, &greatest, &rest)?;
        // An infinite maximum is the result.
        self.binary(Binary::Coalesce, &total, &greatest)
    }

    /// Divides each line by its norm, unless that is zero.
    pub(crate) fn divide_lines(&mut self, terms: &[Term], norms: &[Term], lines: Lines) -> Option<Vec<Term>> {
        let divisors = self.select(norms, norms, &[Term::Constant(1.0)])?;
        self.binary(Binary::Div, terms, &lines.spread(&divisors))
    }

    fn log_sum_exp_of_shifted(&mut self, shifted: &[Term], lines: Lines) -> Option<Vec<Term>> {
        let powers = self.function("Exp", shifted)?;
        let sums = self.reduce(Reduction::Sum, &powers, lines)?;
        self.function("Log", &sums)
    }

    fn relative(&mut self, op: Relative, terms: &[Term], lines: Lines) -> Option<Vec<Term>> {
        each_precision!(self.precision, T => self.builder.each_line::<T>(op, terms, lines, lines.along))
    }
}

impl<T: Packed, const N: usize> Strip<'_, T, N> {
    /// Combines `term(lane, element)` over each line. `start` is the identity of `combine`.
    #[inline(always)]
    fn fold<A: Copy>(
        &self,
        start: A,
        term: impl Fn(usize, T) -> A,
        combine: impl Fn(A, A) -> A + Copy,
    ) -> [A; N] {
        let mut totals = [start; N];
        let mut done = 0;
        if N == 1 && self.stride == 1 && self.along >= 8 {
            // A single contiguous line: vectorise along it.
            let mut parts = [start; 8];
            for chunk in self.values[..self.along].as_chunks::<8>().0 {
                parts = lanewise(parts, *chunk, |part, value| combine(part, term(0, value)));
            }
            totals[0] = parts.into_iter().fold(start, combine);
            done = self.along / 8 * 8;
        }

        for index in done..self.along {
            let values = self.get(index);
            for lane in 0..N {
                totals[lane] = combine(totals[lane], term(lane, values[lane]));
            }
        }
        totals
    }

    #[inline(always)]
    fn sum(&self, term: impl Fn(usize, f64) -> f64) -> [f64; N] {
        self.fold(0.0, |lane, value| term(lane, value.into()), |a, b| a + b)
    }

    /// Writes `function(lane, element)` for each element.
    #[inline(always)]
    fn map(&mut self, function: impl Fn(usize, T) -> T) {
        if N == 1 && self.stride == 1 {
            for (out, value) in self.out.iter_mut().zip(&self.values[..self.along]) {
                *out = function(0, *value);
            }
            return;
        }

        for index in 0..self.along {
            let mut values = self.get(index);
            for (lane, value) in values.iter_mut().enumerate() {
                *value = function(lane, *value);
            }
            *self.result(index) = values;
        }
    }
}

#[inline(always)]
fn rounded<T: Packed, const N: usize>(values: [f64; N], function: impl Fn(f64) -> f64) -> [T; N] {
    lanewise([T::zero(); N], values, |_, value| T::nearest(function(value)))
}

impl LineKernel for Reduction {
    #[inline(always)]
    fn apply<T: Packed, const N: usize>(self, mut strip: Strip<'_, T, N>) -> Option<()> {
        let count = strip.along as f64;
        *strip.result(0) = match self {
            Reduction::Sum => rounded(strip.sum(|_, x| x), |sum| sum),
            Reduction::Mean => rounded(strip.sum(|_, x| x), |sum| sum / count),
            Reduction::SumSquare => rounded(strip.sum(|_, x| x * x), |sum| sum),
            Reduction::L1 => rounded(strip.sum(|_, x| x.abs()), |sum| sum),
            Reduction::L2 => rounded(strip.sum(|_, x| x * x), f64::sqrt),
            Reduction::Product => rounded(strip.fold(1.0, |_, x| x.into(), |a, b| a * b), |product| product),
            Reduction::Max => strip.fold(T::neg_infinity(), |_, x| x, max),
            Reduction::Min => strip.fold(T::infinity(), |_, x| x, min),
        };
        Some(())
    }
}

/// The steps of a softmax around its exponential.
#[derive(Clone, Copy)]
enum Relative {
    /// Subtracts the line's maximum, so that the exponential cannot overflow.
    LessMax,
    /// Divides by the line's sum.
    OverSum,
}

impl LineKernel for Relative {
    #[inline(always)]
    fn apply<T: Packed, const N: usize>(self, mut strip: Strip<'_, T, N>) -> Option<()> {
        match self {
            Relative::LessMax => {
                let greatest = strip.fold(T::neg_infinity(), |_, x| x, |a, b| if b > a { b } else { a });
                strip.map(|lane, x| x - greatest[lane]);
            }
            Relative::OverSum => {
                let sums: [T; N] = rounded(strip.sum(|_, x| x), |sum| sum);
                strip.map(|lane, x| x / sums[lane]);
            }
        }
        Some(())
    }
}

#[derive(Clone, Copy)]
struct Standardize {
    epsilon: f64,
}

impl LineKernel for Standardize {
    #[inline(always)]
    fn apply<T: Packed, const N: usize>(self, mut strip: Strip<'_, T, N>) -> Option<()> {
        let count = strip.along as f64;
        let exact: [f64; N] = rounded(strip.sum(|_, x| x), |sum| sum / count);
        let squares = strip.sum(|lane, x| (x - exact[lane]) * (x - exact[lane]));
        let inverse: [T; N] = rounded(squares, |sum| (sum / count + self.epsilon).sqrt().recip());

        // Subtract the mean as a high and a low part, so that a large mean loses no precision.
        let mean: [T; N] = rounded(exact, |mean| mean);
        let rest: [T; N] = rounded(exact, |mean| mean - T::nearest(mean).into());
        strip.map(|lane, x| (x - mean[lane] - rest[lane]) * inverse[lane]);
        Some(())
    }
}
