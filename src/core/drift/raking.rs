//! Raking, or iterative proportional fitting (Deming and Stephan, Ann. Math. Statist. 11, 1940).
//!
//! The reference data of a model may cover weeks, while the window of recent rows covers one day. Raking
//! weights the rows of the reference so that some features, such as hour and weekday, are distributed as in
//! the window. The scores of a Sunday are then compared with those of Sundays.
//!
//! Each step scales the weights so that the histogram of one feature matches exactly. That may disturb the
//! other features, so the steps are repeated for a few rounds.

use super::reference::ReferenceHistogram;

/// The number of passes over the features. Independent or nested features, such as hour, weekday and weekend,
/// need only one.
const ROUNDS: usize = 4;

/// Returns a weight for each row of the reference, or `None` without margins. The weights add up to their
/// effective sample size (Kish 1965).
///
/// Each of the `margins` has the reference's histogram of one feature, and the window's counts in the same
/// bins.
pub(super) fn weights(margins: &[(&ReferenceHistogram, &[f64])]) -> Option<Vec<f64>> {
    let (any_histogram, _) = margins.first()?;
    let mut weights = vec![1.0; any_histogram.row_bins.len()];

    for _ in 0..ROUNDS {
        for (reference, window) in margins {
            let factors = factors(&reference.weighted_counts(&weights), window);
            for (weight, bin) in weights.iter_mut().zip(reference.row_bins.iter()) {
                *weight *= factors[usize::from(*bin)];
            }
        }
    }

    // The effective size is `sum^2 / sum_of_squares`. With that as their sum, the weighted counts claim no
    // more evidence than they have.
    let sum: f64 = weights.iter().sum();
    let sum_of_squares: f64 = weights.iter().map(|weight| weight * weight).sum();
    let scale = sum / sum_of_squares;
    Some(weights.into_iter().map(|weight| weight * scale).collect())
}

/// The factor for each bin that turns the reference's counts into the window's.
fn factors(reference: &[f64], window: &[f64]) -> Vec<f64> {
    let mut factors = vec![0.0; reference.len()];
    for (bin, rows) in window.iter().enumerate().filter(|(_, rows)| **rows > 0.0) {
        // No factor can fill a bin that is empty in the reference, such as Sunday in a reference from Monday
        // to Saturday. The nearest occupied bin stands in for it.
        let occupied = (0..reference.len()).filter(|other| reference[*other] > 0.0);
        if let Some(nearest) = occupied.min_by_key(|other| other.abs_diff(bin)) {
            factors[nearest] += rows / reference[nearest];
        }
    }
    factors
}
