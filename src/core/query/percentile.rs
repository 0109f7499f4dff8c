//! Exact quantiles: every value is kept, in eight bytes, and the result is selected in linear time.

use embergrid_base::row::{Kind, Scalar};
use embergrid_definitions::expr::Percentile;
use embergrid_types::Timestamp;
use serde::{Deserialize, Serialize};

/// Numbers or times of one type, as integers that have the same order.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Ordinals(Vec<i64>);

impl Ordinals {
    /// Adds a value; `None` if it is neither a number nor a time.
    pub(super) fn add(&mut self, value: Scalar<'_>) -> Option<()> {
        self.reserve(1);
        self.0.push(match value {
            Scalar::I64(number) | Scalar::Timestamp(Timestamp(number)) => number,
            Scalar::F64(number) => flip(number.to_bits() as i64),
            _ => return None,
        });
        Some(())
    }

    pub(super) fn merge(&mut self, other: Ordinals) {
        self.reserve(other.0.len());
        self.0.extend(other.0);
    }

    /// Grows by a quarter. Memory is accounted after it is taken, so doubling could overshoot the limit by
    /// far.
    fn reserve(&mut self, more: usize) {
        if self.0.capacity() - self.0.len() < more {
            self.0.reserve_exact(more.max(self.0.len() / 4).max(4));
        }
    }

    /// The quantile of values of this kind; null if there are none.
    pub(super) fn finish(mut self, percentile: Percentile, kind: Option<Kind>) -> Scalar<'static> {
        let Some(last) = self.0.len().checked_sub(1) else { return Scalar::Null };
        let Percentile { fraction, is_continuous, is_descending } = percentile;
        let mut nth = |at: usize| *self.0.select_nth_unstable(if is_descending { last - at } else { at }).1;
        let float = |ordinal: i64| f64::from_bits(flip(ordinal) as u64);
        if !is_continuous {
            let ordinal = nth(rank(fraction, last + 1) - 1);
            return match kind {
                Some(Kind::F64) => Scalar::F64(float(ordinal)),
                Some(Kind::Timestamp) => Scalar::Timestamp(Timestamp(ordinal)),
                _ => Scalar::I64(ordinal),
            };
        }
        let place = fraction * last as f64;
        let a = nth(place.floor() as usize);
        let b = nth(place.ceil() as usize);
        let weight = place.fract();
        match kind {
            Some(Kind::F64) => Scalar::F64(interpolate(float(a), float(b), weight)),
            Some(Kind::Timestamp) => {
                Scalar::Timestamp(Timestamp(interpolate(a as f64, b as f64, weight).round() as i64))
            }
            _ => Scalar::F64(interpolate(a as f64, b as f64, weight)),
        }
    }

    /// Its memory on the heap.
    pub(super) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<i64>()
    }
}

/// Maps the bits of a float to an integer of the same order, and back.
fn flip(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

/// The least rank, from 1, whose share of `count` reaches `fraction`.
fn rank(fraction: f64, count: usize) -> usize {
    let rank = ((fraction * count as f64).ceil() as usize).clamp(1, count);
    // The product may have been rounded up: 0.07 * 100 exceeds 7.
    if rank > 1 && (rank - 1) as f64 / count as f64 >= fraction { rank - 1 } else { rank }
}

fn interpolate(a: f64, b: f64, weight: f64) -> f64 {
    if a == b { a } else { a * (1.0 - weight) + b * weight }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_hundredth_of_a_hundred_values_is_its_rank() {
        for hundredths in 1..=100 {
            assert_eq!(rank(hundredths as f64 / 100.0, 100), hundredths);
        }
        assert_eq!(rank(0.0, 100), 1);
    }
}
