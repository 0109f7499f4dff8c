//! Distances between two histograms over the same bins, by which drift monitoring compares recent rows with
//! reference data.

/// Additive smoothing, in rows: keeps the logarithm finite for a bin that is empty on one side.
pub(super) const SMOOTHING: f64 = 0.5;

/// The population stability index, `sum((q - p) * ln(q / p))`, where `p` and `q` are the shares of a bin in
/// the two histograms. Each item has the two counts of one bin.
pub(super) fn psi(bins: impl Iterator<Item = (f64, f64)> + Clone) -> f64 {
    let smoothed = bins.map(|(p, q)| (p + SMOOTHING, q + SMOOTHING));

    let mut total_p: f64 = 0.0;
    let mut total_q: f64 = 0.0;
    for (p, q) in smoothed.clone() {
        total_p += p;
        total_q += q;
    }

    let shares = smoothed.map(|(p, q)| (p / total_p, q / total_q));
    shares.map(|(p, q)| (q - p) * (q / p).ln()).sum()
}

/// The two-sample Kolmogorov-Smirnov statistic: the largest gap between the cumulative distributions, at the
/// edges of ordered bins. Returns `None` if a histogram is empty.
pub(super) fn kolmogorov_smirnov(p: &[f64], q: &[f64]) -> Option<f64> {
    let total_p: f64 = p.iter().sum();
    let total_q: f64 = q.iter().sum();
    let both_have_rows = total_p > 0.0 && total_q > 0.0;
    if !both_have_rows {
        return None;
    }

    let mut gap: f64 = 0.0;
    let mut largest_gap: f64 = 0.0;
    for (p, q) in p.iter().zip(q) {
        gap += p / total_p - q / total_q;
        largest_gap = largest_gap.max(gap.abs());
    }

    // Rounding errors can add up to slightly more than 1.
    Some(largest_gap.min(1.0))
}
