//! The two sliding windows in which a node counts the features and scores of recent writes, for drift
//! monitoring.
//!
//! Distributions are counted over a whole day, so that the difference between day and night is no drift.
//! Nulls are also counted over only the newest rows, so that a column that a client has stopped sending shows
//! within seconds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{DriftSummary, MIN_ROWS, NullCounts};

pub(super) const HOUR_US: u64 = 3_600_000_000;
/// The length of the window for distributions, in hours: one day.
pub(super) const HOURS: u64 = 24;
/// Nulls are counted in slices of this length.
const SLICE_US: u64 = 10_000_000;

/// The summaries of one binding on one node. Times are on the node's monotonic clock.
#[derive(Debug, Default)]
pub struct Windows {
    /// The counts of each hour, by the number of the hour.
    hours: BTreeMap<u64, DriftSummary>,
    /// The nulls of each slice, by the number of the slice. It has the newest two, and before them as many as
    /// it takes to reach [`MIN_ROWS`].
    slices: BTreeMap<u64, NullCounts>,
}

/// The sums of the [`Windows`] of one or more nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DriftTraffic {
    /// The current hour and the 23 before it.
    pub summary: DriftSummary,
    /// The last 10 to 20 seconds, extended to 1,000 rows on each node, but to no more than an hour.
    pub recent: NullCounts,
}

impl Windows {
    /// Adds rows that were just scored.
    pub fn add(&mut self, now_us: u64, summary: &DriftSummary) {
        self.hours.entry(now_us / HOUR_US).or_default().merge(summary);
        self.slices.entry(now_us / SLICE_US).or_default().merge(&summary.nulls());
        self.expire(now_us);
    }

    /// Sums both windows.
    pub fn traffic(&mut self, now_us: u64) -> DriftTraffic {
        self.expire(now_us);

        let mut traffic = DriftTraffic::default();
        for hour in self.hours.values() {
            traffic.summary.merge(hour);
        }
        for slice in self.slices.values() {
            traffic.recent.merge(slice);
        }
        traffic
    }

    /// Drops the hours and slices that have left their windows.
    fn expire(&mut self, now_us: u64) {
        let present_hour = now_us / HOUR_US;
        self.hours.retain(|hour, _| hour + HOURS > present_hour);

        // With slow traffic, the newest two slices have too few rows for a figure. An older slice is then
        // kept for as long as the later ones have too few together, but for at most an hour. `retain` visits
        // the oldest slice first.
        let mut later_rows: f64 = self.slices.values().map(|slice| slice.rows).sum();
        self.slices.retain(|number, slice| {
            later_rows -= slice.rows;
            let age_us = now_us.saturating_sub(number * SLICE_US);
            let is_newest = age_us < 2 * SLICE_US;
            let is_needed = age_us < HOUR_US && later_rows < MIN_ROWS as f64;
            is_newest || is_needed
        });
    }
}

impl DriftTraffic {
    /// Adds the traffic of another node.
    pub fn merge(&mut self, other: &DriftTraffic) {
        self.summary.merge(&other.summary);
        self.recent.merge(&other.recent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

    fn rows(nulls: f64, values: f64) -> DriftSummary {
        DriftSummary {
            rows: nulls + values,
            squared_weights: nulls + values,
            counts: vec![vec![nulls, values]],
        }
    }

    #[test]
    fn a_broken_column_is_not_diluted_by_the_hour_before() {
        let mut windows = Windows::default();
        (0..3_500).for_each(|second| windows.add(second * SECOND_US, &rows(0.0, 500.0)));
        (3_500..3_503).for_each(|second| windows.add(second * SECOND_US, &rows(500.0, 0.0)));
        assert_eq!(windows.traffic(3_503 * SECOND_US).recent, rows(1_500.0, 5_000.0).nulls());
    }

    #[test]
    fn slow_traffic_has_a_longer_window_and_both_windows_end() {
        let mut windows = Windows::default();
        (0..2 * 3_600).for_each(|second| windows.add(second * SECOND_US, &rows(0.0, 1.0)));
        let counted = [2, 3, 23, 24, 25].map(|hour| {
            let DriftTraffic { summary, recent } = windows.traffic(hour * HOUR_US);
            (summary.rows(), recent.rows)
        });
        assert_eq!(counted, [(7_200, 1_000.0), (7_200, 0.0), (7_200, 0.0), (3_600, 0.0), (0, 0.0)]);
    }
}
