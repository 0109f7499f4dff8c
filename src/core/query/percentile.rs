//! Exact quantiles in a query, as for `median`, `percentile_cont` and `percentile_disc`.
//!
//! Every value is kept, as an *ordinal*: an `i64` that sorts as the value does, whether that is an integer, a
//! float or a time. The result is selected in linear time, without sorting.

use embergrid_base::row::{Kind, Scalar};
use embergrid_definitions::expr::Percentile;
use embergrid_types::Timestamp;
use serde::{Deserialize, Serialize};

/// Numbers or times of one type, as integers that have the same order.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Ordinals(Vec<i64>);

impl Ordinals {
    /// Adds a value. Returns `None` if it is neither a number nor a time.
    pub(super) fn add(&mut self, value: Scalar<'_>) -> Option<()> {
        self.reserve(1);
        let ordinal = match value {
            Scalar::I64(number) | Scalar::Timestamp(Timestamp(number)) => number,
            Scalar::F64(number) => flip_negative(number.to_bits() as i64),
            _ => return None,
        };
        self.0.push(ordinal);
        Some(())
    }

    pub(super) fn merge(&mut self, other: Ordinals) {
        self.reserve(other.0.len());
        self.0.extend(other.0);
    }

    /// Ensures capacity for `more` values. The vector grows by only a quarter: a query accounts for its
    /// memory after it is taken, so doubling could overshoot the limit by far.
    fn reserve(&mut self, more: usize) {
        if self.0.capacity() - self.0.len() < more {
            self.0.reserve_exact(more.max(self.0.len() / 4).max(4));
        }
    }

    /// The quantile of the values, which are of the type `kind`. It is null if there are none.
    pub(super) fn finish(mut self, percentile: Percentile, kind: Option<Kind>) -> Scalar<'static> {
        let count = self.0.len();
        if count == 0 {
            return Scalar::Null;
        }
        let Percentile { fraction, is_continuous, is_descending } = percentile;
        let mut nth = |position: usize| {
            let index = if is_descending { count - 1 - position } else { position };
            let (_, ordinal, _) = self.0.select_nth_unstable(index);
            *ordinal
        };

        // A discrete quantile is one of the values, and has their type.
        if !is_continuous {
            let ordinal = nth(rank(fraction, count) - 1);
            return match kind {
                Some(Kind::F64) => Scalar::F64(to_float(ordinal)),
                Some(Kind::Timestamp) => Scalar::Timestamp(Timestamp(ordinal)),
                _ => Scalar::I64(ordinal),
            };
        }

        // A continuous quantile lies between two neighbours, so that of integers is a float.
        let position = fraction * (count - 1) as f64;
        let before = nth(position.floor() as usize);
        let after = nth(position.ceil() as usize);
        let weight = position.fract();
        match kind {
            Some(Kind::F64) => Scalar::F64(interpolate(to_float(before), to_float(after), weight)),
            Some(Kind::Timestamp) => {
                let time = interpolate(before as f64, after as f64, weight);
                Scalar::Timestamp(Timestamp(time.round() as i64))
            }
            _ => Scalar::F64(interpolate(before as f64, after as f64, weight)),
        }
    }

    /// Its memory on the heap, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<i64>()
    }
}

/// Maps the bits of a float to an integer of the same order, and back.
///
/// The bits of positive floats already sort as integers. Those of negative floats sort in reverse, so all but
/// their sign is inverted.
fn flip_negative(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

fn to_float(ordinal: i64) -> f64 {
    f64::from_bits(flip_negative(ordinal) as u64)
}

/// The least rank, from 1, whose share of `count` reaches `fraction`.
fn rank(fraction: f64, count: usize) -> usize {
    let rank = ((fraction * count as f64).ceil() as usize).clamp(1, count);

    // The product may have been rounded up: 0.07 * 100 exceeds 7, which would give the rank 8.
    let previous_is_enough = rank > 1 && (rank - 1) as f64 / count as f64 >= fraction;
    if previous_is_enough { rank - 1 } else { rank }
}

/// The number that lies `weight` of the way from `a` to `b`.
fn interpolate(a: f64, b: f64, weight: f64) -> f64 {
    // For equal values the formula could round, or give NaN for an infinity with a weight of 0.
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
