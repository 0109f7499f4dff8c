//! Distances between two histograms over the same bins.

/// Additive smoothing, in rows: keeps the logarithm finite for a bin that is empty on one side.
pub(super) const SMOOTHING: f64 = 0.5;

/// The population stability index, `sum((q - p) * ln(q / p))`, of pairs of counts.
pub(super) fn psi(bins: impl Iterator<Item = (f64, f64)> + Clone) -> f64 {
    let smoothed = bins.map(|(p, q)| (p + SMOOTHING, q + SMOOTHING));
    let (all_p, all_q) = smoothed.clone().fold((0.0, 0.0), |all, (p, q)| (all.0 + p, all.1 + q));
    smoothed.map(|(p, q)| (p / all_p, q / all_q)).map(|(p, q)| (q - p) * (q / p).ln()).sum()
}

/// The two-sample Kolmogorov-Smirnov statistic at the edges of ordered bins; `None` if a histogram is empty.
pub(super) fn kolmogorov_smirnov(p: &[f64], q: &[f64]) -> Option<f64> {
    let all_p: f64 = p.iter().sum();
    let all_q: f64 = q.iter().sum();
    let gaps = p.iter().zip(q).scan(0.0, |gap: &mut f64, (p, q)| {
        *gap += p / all_p - q / all_q;
        Some(gap.abs())
    });
    (all_p > 0.0 && all_q > 0.0).then(|| gaps.fold(0.0, f64::max).min(1.0))
}
