//! Raking, or iterative proportional fitting (Deming and Stephan, Ann. Math. Statist. 11, 1940): weights the
//! rows of a reference so that some features are distributed as in a window. The scores of a Sunday are then
//! compared with those of Sundays.

use super::reference::ReferenceHistogram;

/// Independent or nested features, such as hour, weekday and weekend, need only one round.
const ROUNDS: usize = 4;

/// A weight for each row of the reference, given the histogram of each feature and the window's counts in its
/// bins; none without features. The weights add up to their effective sample size (Kish 1965).
pub(super) fn weights(margins: &[(&ReferenceHistogram, &[f64])]) -> Option<Vec<f64>> {
    let mut weights = vec![1.0; margins.first()?.0.row_bins.len()];
    for (reference, window) in margins.iter().cycle().take(ROUNDS * margins.len()) {
        let factors = factors(&reference.weighted_counts(&weights), window);
        weights
            .iter_mut()
            .zip(reference.row_bins.iter())
            .for_each(|(weight, bin)| *weight *= factors[usize::from(*bin)]);
    }
    let scale = weights.iter().sum::<f64>() / weights.iter().map(|weight| weight * weight).sum::<f64>();
    Some(weights.into_iter().map(|weight| weight * scale).collect())
}

/// The factor for each bin that turns the reference's counts into the window's. The nearest bin stands in for
/// an empty one.
fn factors(reference: &[f64], window: &[f64]) -> Vec<f64> {
    let mut factors = vec![0.0; reference.len()];
    for (bin, rows) in window.iter().enumerate().filter(|(_, rows)| **rows > 0.0) {
        let occupied = (0..reference.len()).filter(|at| reference[*at] > 0.0);
        if let Some(nearest) = occupied.min_by_key(|at| at.abs_diff(bin)) {
            factors[nearest] += rows / reference[nearest];
        }
    }
    factors
}
