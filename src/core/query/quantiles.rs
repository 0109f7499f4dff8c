//! A mergeable quantile sketch with a deterministic bound on the rank error, for `approx_quantile` in a
//! query.
//!
//! It is a hierarchy of compactors, after Manku, Rajagopalan and Lindsay, "Approximate Medians and other
//! Quantiles in One Pass and with Limited Memory", 1998. A value on level `h` stands for 2^h values. A full
//! level is sorted, and every other value moves up, which shifts any rank by at most 2^h. So each level that
//! was compacted adds an error of at most `n / CAPACITY`: less than 1 % of `n` in all, for `n` below 2^31.
//! Unlike a t-digest it does not interpolate, so the bound holds with ties and infinities.

use serde::{Deserialize, Serialize};

/// The number of values at which a level is compacted.
const CAPACITY: usize = 2048;

/// The levels of the sketch, by height.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Quantiles(Vec<Level>);

#[derive(Debug, Default, Serialize, Deserialize)]
struct Level {
    values: Vec<f64>,
    /// Whether the last compaction kept the greater value of each pair. It alternates, so that the errors of
    /// compactions tend to cancel.
    keeps_greater: bool,
}

impl Quantiles {
    pub(super) fn add(&mut self, value: f64) {
        self.add_at(0, value);
    }

    pub(super) fn merge(&mut self, other: Quantiles) {
        for (height, level) in other.0.into_iter().enumerate() {
            for value in level.values {
                self.add_at(height, value);
            }
        }
    }

    /// Adds a value that stands for 2^`height` values.
    fn add_at(&mut self, height: usize, value: f64) {
        if self.0.len() <= height {
            self.0.resize_with(height + 1, Level::default);
        }
        let level = &mut self.0[height];
        level.values.push(value);
        if level.values.len() < CAPACITY {
            return;
        }

        // Compact the level: one of each pair of neighbours moves up, where it stands for both.
        let mut values = std::mem::take(&mut level.values);
        values.sort_unstable_by(f64::total_cmp);
        level.keeps_greater = !level.keeps_greater;
        let first_kept = usize::from(level.keeps_greater);
        for kept in values.into_iter().skip(first_kept).step_by(2) {
            self.add_at(height + 1, kept);
        }
    }

    /// The least value that at least `fraction` of all values do not exceed. Returns `None` if there are no
    /// values.
    pub(super) fn quantile(&self, fraction: f64) -> Option<f64> {
        let mut weighted: Vec<(f64, f64)> = Vec::new();
        for (level, height) in self.0.iter().zip(0..) {
            let weight = 2_f64.powi(height);
            weighted.extend(level.values.iter().map(|value| (*value, weight)));
        }
        weighted.sort_unstable_by(|(a, _), (b, _)| a.total_cmp(b));

        let total: f64 = weighted.iter().map(|(_, weight)| weight).sum();
        let mut rank = 0.0;
        for (value, weight) in weighted {
            rank += weight;
            if rank / total >= fraction {
                return Some(value);
            }
        }
        None
    }

    /// Its memory on the heap, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let values: usize = self.0.iter().map(|level| level.values.capacity()).sum();
        self.0.capacity() * size_of::<Level>() + values * size_of::<f64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_sketches_stay_small_and_within_one_percent_of_rank() {
        const VALUES: u64 = 200_003;
        // Ascending, scattered and descending.
        for stride in [1, 77_777, VALUES - 1] {
            let values: Vec<f64> = (0..VALUES).map(|at| (at * stride % VALUES) as f64).collect();
            let mut whole = Quantiles::default();
            for chunk in values.chunks(9_001) {
                let mut part = Quantiles::default();
                chunk.iter().for_each(|value| part.add(*value));
                whole.merge(part);
            }

            for fraction in [0.0, 0.01, 0.5, 0.99, 1.0] {
                assert!((whole.quantile(fraction).unwrap() / VALUES as f64 - fraction).abs() < 0.01);
            }
            assert!(whole.bytes() < 140_000, "{}", whole.bytes());
        }
    }
}
