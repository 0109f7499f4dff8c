//! The distribution of a score in a comparison, as a sparse log-linear histogram like HdrHistogram: it is
//! mergeable, and its quantiles have a bounded relative error.
//!
//! The bin of a number is its nearest `bfloat16`, which is the upper half of an `f32`: the sign, the
//! exponent, and seven bits of the mantissa.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Counts finite numbers by their nearest `bfloat16`, which is within 2^-8 of any normal `f32`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Histogram {
    /// The keys are the bits of the magnitude, negated for negative numbers, so that they sort as the numbers
    /// do.
    counts: BTreeMap<i16, u64>,
}

/// The bits of the greatest finite `bfloat16`.
const MAX_MAGNITUDE: u32 = 0x7f7f;

impl Histogram {
    pub(super) fn add(&mut self, value: f64) {
        // Adding half of the dropped 16 bits rounds to the nearest. A value that would round to infinity goes
        // into the last finite bin.
        let bits = (value.abs() as f32).to_bits();
        let magnitude = ((bits + 0x8000) >> 16).min(MAX_MAGNITUDE) as i16;

        let bin = if value < 0.0 { -magnitude } else { magnitude };
        *self.counts.entry(bin).or_default() += 1;
    }

    pub(super) fn merge(&mut self, other: &Histogram) {
        for (bin, count) in &other.counts {
            *self.counts.entry(*bin).or_default() += count;
        }
    }

    /// The quantile by nearest rank, or `None` if the histogram is empty. `share` is from 0 to 1.
    pub(super) fn quantile(&self, share: f64) -> Option<f64> {
        let total: u64 = self.counts.values().sum();
        let rank = share * total as f64;

        let mut seen: u64 = 0;
        for (bin, count) in &self.counts {
            seen += count;
            if seen as f64 >= rank {
                let magnitude = f32::from_bits(u32::from(bin.unsigned_abs()) << 16);
                return Some(f64::from(magnitude.copysign(f32::from(*bin))));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn merged_quantiles_are_within_the_relative_error(mut values in vec(-1e9..1e9, 1..50), share in 0.01..1.0) {
            let mut halves = [Histogram::default(), Histogram::default()];
            values.iter().enumerate().for_each(|(at, value)| halves[at % 2].add(*value));
            let [mut all, other] = halves;
            all.merge(&other);
            values.sort_by(f64::total_cmp);
            let exact = values[f64::ceil(share * values.len() as f64) as usize - 1];
            prop_assert!((all.quantile(share).unwrap() - exact).abs() <= 0.004 * exact.abs());
        }
    }

    #[test]
    fn zero_is_exact_and_huge_values_stay_finite() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile(0.5), None);
        [0.0, f64::MAX].into_iter().for_each(|value| histogram.add(value));
        assert_eq!(histogram.quantile(0.5), Some(0.0));
        assert!(histogram.quantile(1.0).unwrap().is_finite());
    }
}
