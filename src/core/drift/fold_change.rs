//! Fold change: the ratio of a share to its reference, or the inverse, if the change is significant.
//!
//! The PSI weights a bin by its share, and so misses rare events: 0.5 % that become 5 % give 0.1. Their fold
//! change is 10.

use super::statistics::SMOOTHING;

/// The significance level for one variable. Each of its tests gets a part (Bonferroni).
const SIGNIFICANCE: f64 = 1e-4;
/// The least change of an outcome, a rule, a label or a discrete value, in rows of the window. Rows are not
/// independent: one busy entity fills a rare bin. The bursts are chosen so that the demo's payments raise no
/// alert.
pub(super) const BURST_ROWS: f64 = 20.0;
/// The same for a range of scores, which one attack fills.
pub(super) const SCORE_BURST_ROWS: f64 = 30.0;
/// The same for a range of a feature: a sum or maximum over a window stays extreme for all later rows of its
/// entity.
pub(super) const RANGE_BURST_ROWS: f64 = 100.0;
/// The least change as a share, which applies instead where that is fewer rows.
const BURST_SHARE: f64 = 0.004;

/// A binomial proportion. The counts of a weighted sample are scaled to its effective size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proportion {
    pub(super) hits: f64,
    pub(super) rows: f64,
}

impl Proportion {
    pub(super) fn share(self) -> f64 {
        self.hits / self.rows
    }

    /// Its log-likelihood ratio against another share.
    fn log_likelihood_ratio(self, share: f64) -> f64 {
        let term =
            |count: f64, share: f64| if count > 0.0 { count * (count / self.rows / share).ln() } else { 0.0 };
        term(self.hits, share) + term(self.rows - self.hits, 1.0 - share)
    }
}

/// The larger share divided by the smaller, which has at least half a row; 1 if chance or a burst explains
/// the difference.
///
/// The test, one of `tests`, is the G-test of the 2 x 2 table. Its p-value is taken as `exp(-G / 2)`, the
/// Chernoff bound, because the chi-squared approximation is too low for small counts.
pub(super) fn fold_change(reference: Proportion, present: Proportion, tests: usize, burst_rows: f64) -> f64 {
    let (low, high) =
        if reference.share() < present.share() { (reference, present) } else { (present, reference) };
    if high.share() - low.share() < BURST_SHARE.min(burst_rows / present.rows) {
        return 1.0;
    }
    let pooled = (low.hits + high.hits) / (low.rows + high.rows);
    let p_value = (-low.log_likelihood_ratio(pooled) - high.log_likelihood_ratio(pooled)).exp();
    if p_value * tests as f64 > SIGNIFICANCE {
        return 1.0;
    }
    high.share() / (low.hits.max(SMOOTHING) / low.rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_counts_unless_chance_or_a_burst_explains_it() {
        for (reference, present, expected) in [
            ([30, 6_000], [150, 3_000], 10.0),
            ([30, 6_000], [0, 3_000], 30.0),
            ([0, 6_000], [30, 3_000], 120.0),
            ([10, 100_000], [1_000, 1_000_000], 10.0),
            ([1_000, 1_000], [0, 1_000], 2_000.0),
            ([0, 1_000], [0, 1_000_000], 1.0),
            ([35, 10_000], [0, 20_000], 140.0),
            ([3, 10_000], [42, 14_000], 10.0),
            // Chance.
            ([1, 1_000], [10, 1_000], 1.0),
            ([0, 1_000], [3_000, 1_000_000], 1.0),
            // A burst.
            ([0, 100_000], [15, 14_000], 1.0),
        ] {
            let of = |[hits, rows]: [u32; 2]| Proportion { hits: hits.into(), rows: rows.into() };
            assert_eq!(
                fold_change(of(reference), of(present), 1, BURST_ROWS).round(),
                expected,
                "{reference:?} {present:?}"
            );
        }
    }
}
