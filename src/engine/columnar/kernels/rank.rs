//! Arg max and top k. Of equal elements the first wins.

use super::lines::{LineKernel, Strip};
use crate::columnar::symbol::each_precision;
use crate::columnar::{Builder, Lines, Precision, Term};
use crate::operators::Packed;

/// Insertion takes `k` steps an element; beyond this the plan's sort is faster.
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

    /// The `k` best elements of each line in order, and their indices. Bails out at NaN.
    pub(crate) fn top(
        &mut self,
        order: Order,
        k: usize,
        terms: &[Term],
        lines: Lines,
    ) -> Option<[Vec<Term>; 2]> {
        (k <= MAX_K).then_some(())?;
        self.cost.work += terms.len() * k;
        let both = each_precision!(Precision::holding(terms), T => self.each_line::<T>(Top { order, k }, terms, lines, 2 * k))?;
        Some(
            [0, 1].map(|half| Lines { outer: lines.outer, along: 2, inner: k * lines.inner }.at(&both, half)),
        )
    }
}

impl LineKernel for Order {
    #[inline(always)]
    fn apply<T: Packed, const N: usize>(self, mut strip: Strip<'_, T, N>) -> Option<()> {
        let (mut best, mut indices) = (strip.get(0), [T::zero(); N]);
        let (sign, mut number) = (self.sign::<T>(), T::zero());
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

/// Gives `k` values, then `k` indices.
#[derive(Clone, Copy)]
struct Top {
    order: Order,
    k: usize,
}

impl LineKernel for Top {
    /// Compares all lanes with their worst result at once, and inserts lane by lane: few elements get that far.
    #[inline(always)]
    fn apply<T: Packed, const N: usize>(self, mut strip: Strip<'_, T, N>) -> Option<()> {
        let sign = self.order.sign::<T>();
        for index in 0..strip.along {
            let values = strip.get(index);
            let worst = if index < self.k { [T::nan(); N] } else { *strip.result(self.k - 1) };
            let mut rejected = 0_u32;
            for lane in 0..N {
                rejected |= u32::from(values[lane] * sign <= worst[lane] * sign) << lane;
            }
            while let lane = rejected.trailing_ones() as usize
                && lane < N
            {
                rejected |= 1 << lane;
                self.insert(values[lane], index, &mut strip.out[lane..], strip.stride)?;
            }
        }
        Some(())
    }
}

impl Top {
    #[inline(always)]
    fn insert<T: Packed>(self, value: T, index: usize, out: &mut [T], stride: usize) -> Option<()> {
        let (sign, (values, indices)) = (self.order.sign::<T>(), out.split_at_mut(self.k * stride));
        let mut at = index.min(self.k - 1) * stride;
        while at > 0 && value * sign > values[at - stride] * sign {
            (values[at], indices[at]) = (values[at - stride], indices[at - stride]);
            at -= stride;
        }
        (values[at], indices[at]) = (value, T::nearest(f64::from(index as u32)));
        (!value.is_nan()).then_some(())
    }
}
