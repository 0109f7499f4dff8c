//! Variance in one pass: the update of Welford (1962), and the merge of Chan, Golub and LeVeque (1979). Both
//! sum squared deviations from the mean, so that large values with a small spread do not cancel.

use serde::{Deserialize, Serialize};

/// The state of a variance or a standard deviation in a query.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Moments {
    count: u64,
    mean: f64,
    /// The sum of the squared deviations from the mean.
    squares: f64,
}

impl Moments {
    pub(super) fn add(&mut self, value: f64) {
        let deviation = value - self.mean;
        self.count += 1;
        self.mean += deviation / self.count as f64;
        self.squares += deviation * (value - self.mean);
    }

    pub(super) fn merge(&mut self, other: Moments) {
        if self.count == 0 {
            *self = other;
            return;
        }
        if other.count == 0 {
            return;
        }

        let distance = other.mean - self.mean;
        let count = self.count + other.count;
        let other_share = other.count as f64 / count as f64;
        self.squares += other.squares + distance * distance * self.count as f64 * other_share;
        self.mean += distance * other_share;
        self.count = count;
    }

    /// The variance of a sample or of a population. Returns `None` without values, or for a sample of one. An
    /// infinite value makes it NaN.
    pub(super) fn variance(self, is_sample: bool) -> Option<f64> {
        let degrees_of_freedom = if is_sample { self.count.saturating_sub(1) } else { self.count };
        if degrees_of_freedom == 0 {
            return None;
        }
        Some(self.squares / degrees_of_freedom as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_mean_does_not_cancel_the_spread() {
        let values = [4.0, 7.0, 13.0, 16.0].map(|value| 1e12 + value);
        for split in 0..=values.len() {
            let mut first = Moments::default();
            let mut second = Moments::default();
            values[..split].iter().for_each(|value| first.add(*value));
            values[split..].iter().for_each(|value| second.add(*value));
            first.merge(second);
            assert!((first.variance(true).unwrap() - 30.0).abs() < 1e-3, "{first:?}");
        }
    }
}
