//! The delete-a-group jackknife (Kott, Journal of Official Statistics 17, 2001), which gives the confidence
//! intervals of metrics.
//!
//! The rows are split into [`GROUPS`] groups, and a figure is computed again without each group. The spread
//! of these *replicates* estimates its sampling error. All rows of an entity, such as a card, are in the same
//! group, because they are not independent of each other.

use embergrid_types::placement_hash;

/// The number of groups.
pub const GROUPS: u8 = 20;

/// The 97.5 % quantiles of Student's t distribution with 1, 2, .. degrees of freedom.
const T_95: [f64; GROUPS as usize - 1] = [
    12.706_204_736,
    4.302_652_730,
    3.182_446_305,
    2.776_445_105,
    2.570_581_836,
    2.446_911_851,
    2.364_624_252,
    2.306_004_135,
    2.262_157_163,
    2.228_138_852,
    2.200_985_160,
    2.178_812_830,
    2.160_368_656,
    2.144_786_688,
    2.131_449_546,
    2.119_905_299,
    2.109_815_578,
    2.100_922_040,
    2.093_024_054,
];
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

/// Half the width of the 95 % interval that reports show, or `None` with fewer than two replicates.
pub fn margin_95(replicates: &[f64]) -> Option<f64> {
    margin(replicates, &T_95)
}

/// Half the width of the 99.9 % interval that guards use, or `None` with fewer than two replicates.
pub(super) fn margin_99_9(replicates: &[f64]) -> Option<f64> {
    margin(replicates, &T_99_9)
}

/// A map with a few dozen entities may never fill all groups. So there is a replicate for each group that has
/// rows, and the interval is wider if they are few.
fn margin(replicates: &[f64], quantiles: &[f64]) -> Option<f64> {
    let quantile = quantiles.get(replicates.len().checked_sub(2)?)?;
    Some(quantile * standard_error(replicates))
}

fn standard_error(replicates: &[f64]) -> f64 {
    let groups = replicates.len() as f64;
    let centre = replicates.iter().sum::<f64>() / groups;
    let squares: f64 = replicates.iter().map(|replicate| (replicate - centre).powi(2)).sum();
    (squares * (groups - 1.0) / groups).sqrt()
}
