//! Fold change: the factor by which a share of rows has grown or shrunk against its reference, if the change
//! is significant.
//!
//! Drift monitoring needs it because the population stability index weights a bin by its share, and so misses
//! rare events: 0.5% that become 5% give an index of 0.1. Their fold change is 10.
//!
//! A ratio of small counts is noisy, so a change must pass two tests. It must be unlikely by chance, and it
//! must be larger than a *burst*. Rows are not independent: one busy entity, such as a card, fills a rare bin
//! by itself. The sizes of the bursts are chosen so that the demo's payments raise no alert.

use super::statistics::SMOOTHING;

/// The significance level for one variable. It is divided among the variable's tests (Bonferroni).
const SIGNIFICANCE: f64 = 1e-4;
/// The smallest change that counts for an outcome, a rule, a label or a discrete value, in recent rows.
pub(super) const BURST_ROWS: f64 = 20.0;
/// The same for a range of scores, which a single attack fills.
pub(super) const SCORE_BURST_ROWS: f64 = 30.0;
/// The same for a range of a feature. It is larger because a sum or maximum over a window stays extreme for
/// all later rows of its entity.
pub(super) const RANGE_BURST_ROWS: f64 = 100.0;
/// The smallest change as a share of the recent rows. It applies instead of the above where it is fewer rows.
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

    /// The logarithm of how much likelier these counts are under their own share than under `share`.
    fn log_likelihood_ratio(self, share: f64) -> f64 {
        let term =
            |count: f64, share: f64| if count > 0.0 { count * (count / self.rows / share).ln() } else { 0.0 };
        term(self.hits, share) + term(self.rows - self.hits, 1.0 - share)
    }
}

/// The larger share divided by the smaller, or 1 if chance or a burst of `burst_rows` explains the
/// difference.
///
/// `tests` is the number of tests, including this one, that share the significance level.
pub(super) fn fold_change(reference: Proportion, present: Proportion, tests: usize, burst_rows: f64) -> f64 {
    let has_grown = reference.share() < present.share();
    let low = if has_grown { reference } else { present };
    let high = if has_grown { present } else { reference };

    let burst_share = BURST_SHARE.min(burst_rows / present.rows);
    if high.share() - low.share() < burst_share {
        return 1.0;
    }

    // This is the G-test of the 2 x 2 table. Its p-value is taken as `exp(-G / 2)`, the Chernoff bound,
    // because the chi-squared approximation is too low for small counts.
    let pooled = (low.hits + high.hits) / (low.rows + high.rows);
    let p_value = (-low.log_likelihood_ratio(pooled) - high.log_likelihood_ratio(pooled)).exp();
    if p_value * tests as f64 > SIGNIFICANCE {
        return 1.0;
    }

    // The smaller share has at least half a row, so that the factor is finite if a value appears or vanishes.
    let low_share = low.hits.max(SMOOTHING) / low.rows;
    high.share() / low_share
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
