//! The delete-a-group jackknife (Kott, Journal of Official Statistics 17, 2001), which gives the confidence
//! intervals of metrics.
//!
//! The rows are split into [`GROUPS`] groups, and a figure is computed again without each group. The spread
//! of these *replicates* estimates its sampling error. All rows of an entity, such as a card, are in the same
//! group, because they are not independent of each other.

use embergrid_types::placement_hash;

/// The number of groups.
pub const GROUPS: u8 = 20;

/// The 97.5 % quantile of Student's t distribution with `GROUPS - 1` degrees of freedom.
const T_95: f64 = 2.093_024_054_408_31;
/// The 99.95 % quantiles of Student's t distribution with 1, 2, .. degrees of freedom.
const T_99_9: [f64; GROUPS as usize - 1] = [
    636.619, 31.599, 12.924, 8.610, 6.869, 5.959, 5.408, 5.041, 4.781, 4.587, 4.437, 4.318, 4.221, 4.140,
    4.073, 4.015, 3.965, 3.922, 3.883,
];

/// The group of the row with this packed key. Its entity is the part of the key that chooses the partition
/// (the affinity), or else the whole key.
pub fn group_of(key: &[u8]) -> u8 {
    (placement_hash(key) % u64::from(GROUPS)) as u8
}

/// Half the width of the 95 % interval that reports show, or `None` unless every group has a replicate.
pub fn margin_95(replicates: &[f64]) -> Option<f64> {
    (replicates.len() == usize::from(GROUPS)).then(|| T_95 * standard_error(replicates))
}

/// Half the width of the 99.9 % interval that guards use, or `None` with fewer than two replicates.
///
/// A map with a few dozen entities may never fill all groups, and its guards must still be able to stop a bad
/// candidate. So this takes the groups that have rows, and is wider if they are few.
pub(super) fn margin_99_9(replicates: &[f64]) -> Option<f64> {
    let quantile = T_99_9.get(replicates.len().checked_sub(2)?)?;
    Some(quantile * standard_error(replicates))
}

fn standard_error(replicates: &[f64]) -> f64 {
    let groups = replicates.len() as f64;
    let centre = replicates.iter().sum::<f64>() / groups;
    let squares: f64 = replicates.iter().map(|replicate| (replicate - centre).powi(2)).sum();
    (squares * (groups - 1.0) / groups).sqrt()
}
