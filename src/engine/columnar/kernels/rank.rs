//! The columnar kernels for `ArgMax`, `ArgMin` and `TopK`. Ties go to the lowest index.
//!
//! They rank the elements of each *line*, the run of elements along one axis. A [`Strip`] holds `N` lines
//! side by side, one per SIMD lane, so the kernels select values instead of branching on them. To find the
//! smallest elements they negate the values. Indices are stored as floats, like everything in a column.

use super::lines::{LineKernel, Strip, lanewise};
use crate::{
    columnar::{Builder, Lines, Precision, Term, symbol::each_precision},
    operators::Packed,
};

/// Insertion takes `k` steps per element; above this the interpreter's sort is faster.
const MAX_K: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Largest,
    Smallest,
}

impl Order {
    /// The factor that makes the best element the largest.
    #[inline(always)]
    fn sign<T: Packed>(self) -> T {
        if self == Order::Largest { T::one() } else { -T::one() }
    }
}

impl Builder {
    /// The index of the best element of each line.
    pub(crate) fn best_index(&mut self, order: Order, terms: &[Term], lines: Lines) -> Option<Vec<Term>> {
        each_precision!(Precision::holding(terms), T => self.each_line::<T>(order, terms, lines, 1))
    }

    /// The `k` best elements of each line in order, and their indices. A NaN leaves the batch to the
    /// interpreter.
    pub(crate) fn top(
        &mut self,
        order: Order,
        k: usize,
        terms: &[Term],
        lines: Lines,
    ) -> Option<[Vec<Term>; 2]> {
        if k > MAX_K {
            return None;
        }

        self.cost.work += terms.len() * k;
        let both = each_precision!(Precision::holding(terms), T => self.each_line::<T>(Top { order, k }, terms, lines, 2 * k))?;
        // Each line's result is `k` values followed by `k` indices. Separate the two halves.
        Some(
            [0, 1].map(|half| Lines { outer: lines.outer, along: 2, inner: k * lines.inner }.at(&both, half)),
        )
    }
}

impl LineKernel for Order {
    #[inline(always)]
    fn apply<T: Packed, const N: usize>(self, mut strip: Strip<'_, T, N>) -> Option<()> {
        let mut best = strip.get(0);
        let mut indices = [T::zero(); N];
        let sign = self.sign::<T>();
        let mut number = T::zero();
        best.iter_mut().for_each(|best| *best = *best * sign);

        for index in 1..strip.along {
            let values = strip.get(index);
            number = number + T::one();
            for lane in 0..N {
                let value = values[lane] * sign;
                indices[lane] = if value > best[lane] { number } else { indices[lane] };
                best[lane] = if value > best[lane] { value } else { best[lane] };
            }
        }
        *strip.result(0) = indices;
        Some(())
    }
}

/// Outputs `k` values, then `k` indices.
#[derive(Clone, Copy)]
struct Top {
    order: Order,
    k: usize,
}

impl LineKernel for Top {
    /// Insertion sort in all lanes at once. The results hold NaN where there is no element yet.
    #[inline(always)]
    fn apply<T: Packed, const N: usize>(self, mut strip: Strip<'_, T, N>) -> Option<()> {
        let k = self.k;
        let signs = [self.order.sign::<T>(); N];
        (0..k).for_each(|rank| *strip.result(rank) = [T::nan(); N]);

        for index in 0..strip.along {
            let values = lanewise(strip.get(index), signs, |value, sign| value * sign);
            if all(values, *strip.result(k - 1), |value, worst| value <= worst) {
                continue;
            }
            // NaN has no rank, so give up and leave the batch to the interpreter.
            all(values, values, |value, _| !value.is_nan()).then_some(())?;

            // The new element goes to the first rank that it beats, and each displaced one moves down.
            let mut carried = [values, [T::nearest(f64::from(index as u32)); N]];
            for rank in 0..k.min(index + 1) {
                let held = [*strip.result(rank), *strip.result(k + rank)];
                for part in 0..2 {
                    *strip.result(part * k + rank) = if_at_most([values, held[0]], held[part], carried[part]);
                    carried[part] = if_at_most([values, held[0]], carried[part], held[part]);
                }
            }
        }

        for rank in 0..k {
            *strip.result(rank) = lanewise(*strip.result(rank), signs, |value, sign| value * sign);
        }
        Some(())
    }
}

/// Whether a test holds in every lane, without a branch.
#[inline(always)]
fn all<T: Copy, const N: usize>(left: [T; N], right: [T; N], test: impl Fn(T, T) -> bool) -> bool {
    let mut holds = true;
    for lane in 0..N {
        holds &= test(left[lane], right[lane]);
    }
    holds
}

/// `yes` in the lanes where `a <= b`, else `no`.
#[inline(always)]
fn if_at_most<T: Packed, const N: usize>([a, b]: [[T; N]; 2], mut yes: [T; N], no: [T; N]) -> [T; N] {
    for lane in 0..N {
        yes[lane] = std::hint::select_unpredictable(a[lane] <= b[lane], yes[lane], no[lane]);
    }
    yes
}
