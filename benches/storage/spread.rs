//! Median and range of repeated measurements.

use crate::harness::{Cell, Report};

pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2])
}

/// Reports the median, the lowest and the highest value.
pub(crate) fn add(report: &mut Report, name: &str, unit: &'static str, values: &[f64]) {
    let lowest = values.iter().copied().fold(f64::INFINITY, f64::min);
    let highest = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    for (statistic, value) in [("median", median(values)), ("lowest", lowest), ("highest", highest)] {
        report.add(Cell::alone(format!("{name}: {statistic}"), unit, value));
    }
}
