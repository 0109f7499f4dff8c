//! The sliding windows in which a node counts the outcomes, rules and labels of live writes, for drift
//! monitoring.
//!
//! A *share* is the fraction of rows that have a certain outcome, rule or label: its *hits* divided by its
//! rows. Each share has a series of hourly counts, which is split into two windows. The *present* is the one
//! that is judged. The *past* lies before it, and is its reference unless the user has set another.
//!
//! A label, such as a chargeback, is counted when it arrives, which may be a week after its row. So labels
//! have longer windows. Their rate is *settled* only once the node has counted for a whole present window.

use std::{collections::BTreeMap, ops::Range};

use embergrid_api::report::drift::VariableKind;
use embergrid_catalog::{Frequency, ShareCounts};
use serde::{Deserialize, Serialize};

use super::labels::{has_room, label_of};
use crate::drift::windows::{HOUR_US, HOURS};

/// The window for labels: 8 days, since `HOURS` is the hours of a day. It always includes a weekly file of
/// chargebacks, even if the next is a day late.
const LABEL_HOURS: u64 = 8 * HOURS;

/// The lengths of the two windows of a share, in hours.
struct Lengths {
    present: u64,
    past: u64,
}

impl Lengths {
    fn of(kind: VariableKind) -> Self {
        if kind == VariableKind::Label {
            Lengths { present: LABEL_HOURS, past: 28 * HOURS }
        } else {
            Lengths { present: HOURS, past: 7 * HOURS }
        }
    }
}

/// The shares of one binding on one node, by kind and name. Times are on the node's monotonic clock.
#[derive(Debug, Default)]
pub struct ShareWindows(BTreeMap<(VariableKind, String), Series>);

/// The counts of one share.
#[derive(Debug, Default)]
struct Series {
    /// The hour in which counting began.
    first_hour: u64,
    /// The counts of each hour, by the number of the hour.
    hours: BTreeMap<u64, Frequency>,
    /// The hits that are labels of rows from before counting began.
    of_older_rows: u64,
}

/// The sums of the [`ShareWindows`] of one or more nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareTraffic {
    /// The last 24 hours, or 8 days for labels.
    pub present: ShareCounts,
    /// Up to 7 days before that, or 28 for labels. A share appears here once its past is as long as its
    /// present.
    pub past: ShareCounts,
    /// The labels in `present` that have had time to arrive: those of nodes with a full window. Other rates
    /// are lower bounds.
    pub settled: ShareCounts,
}

impl ShareWindows {
    /// Adds rows that were just written.
    pub fn add(&mut self, now_us: u64, counts: &ShareCounts) {
        for (kind, name, frequency) in counts.iter() {
            self.add_one(now_us, kind, name, frequency);
        }
        self.expire(now_us / HOUR_US);
    }

    /// Adds a label that was just set. `name` is that of the label or of one of its classes, such as
    /// `verdict = fraud`.
    ///
    /// The label of a row from before counting began is left out until the window is full. Otherwise, after a
    /// restart, the labels of a week could be divided by the rows of an hour.
    pub fn add_label(&mut self, now_us: u64, name: &str, is_of_older_row: bool) {
        // The number of classes is limited, since a label may be free text.
        if self.label_series(name).is_none() {
            let labels = self.0.keys().filter(|(kind, _)| *kind == VariableKind::Label);
            if !has_room(name, labels.map(|(_, known)| known.as_str())) {
                return;
            }
        }

        // A class that first appears now has been counted, without hits, for as long as its label.
        let first_hour = match self.label_series(label_of(name)) {
            Some(label) => label.first_hour,
            None => now_us / HOUR_US,
        };

        let series = self.add_one(now_us, VariableKind::Label, name, Frequency { hits: 1, rows: 0 });
        series.first_hour = first_hour;
        if is_of_older_row {
            series.of_older_rows += 1;
        }
    }

    fn label_series(&self, name: &str) -> Option<&Series> {
        self.0.get(&(VariableKind::Label, name.to_owned()))
    }

    /// Adds to the present hour of one share, and returns its series.
    fn add_one(&mut self, now_us: u64, kind: VariableKind, name: &str, frequency: Frequency) -> &mut Series {
        let hour = now_us / HOUR_US;
        let series =
            self.0.entry((kind, name.to_owned())).or_insert(Series { first_hour: hour, ..Series::default() });
        series.hours.entry(hour).or_default().merge(frequency);
        series
    }

    /// Sums both windows.
    pub fn traffic(&mut self, now_us: u64) -> ShareTraffic {
        let hour = now_us / HOUR_US;
        self.expire(hour);

        let mut traffic = ShareTraffic::default();
        for ((kind, name), series) in &self.0 {
            let length = Lengths::of(*kind).present;
            let present_start = (hour + 1).saturating_sub(length);

            let mut present = series.sum(present_start..u64::MAX);
            if *kind == VariableKind::Label {
                let is_window_full = series.first_hour < present_start;
                if is_window_full {
                    traffic.settled.add(*kind, name, present);
                } else {
                    present.hits = present.hits.saturating_sub(series.of_older_rows);
                }
            }
            traffic.present.add(*kind, name, present);

            let is_past_long_enough = series.first_hour + length <= present_start;
            if is_past_long_enough {
                traffic.past.add(*kind, name, series.sum(0..present_start));
            }
        }
        traffic
    }

    /// Drops the hours that have left both windows, and the shares that have no hours left.
    fn expire(&mut self, hour: u64) {
        self.0.retain(|(kind, _), series| {
            let Lengths { present, past } = Lengths::of(*kind);
            while let Some(oldest) = series.hours.first_entry()
                && oldest.key() + present + past <= hour
            {
                oldest.remove();
            }
            !series.hours.is_empty()
        });
    }
}

impl Series {
    fn sum(&self, hours: Range<u64>) -> Frequency {
        self.hours.range(hours).map(|(_, frequency)| *frequency).sum()
    }
}

impl ShareTraffic {
    /// Adds the traffic of another node.
    pub fn merge(&mut self, other: &ShareTraffic) {
        self.present.merge(&other.present);
        self.past.merge(&other.past);
        self.settled.merge(&other.settled);
    }
}

#[cfg(test)]
mod tests {
    use embergrid_api::report::drift::MAJOR_FOLD_CHANGE;
    use embergrid_base::row::Scalar;

    use super::{
        super::{SharePlan, label_shares},
        *,
    };

    const WEEK: u64 = 7 * HOURS;

    fn plan() -> SharePlan {
        SharePlan { decider: None, time_only: [].into(), labels: vec![("x".into(), 0)] }
    }

    fn counts(kind: VariableKind, hits: u64, rows: u64) -> ShareCounts {
        let mut counts = ShareCounts::default();
        counts.add(kind, "x", Frequency { hits, rows });
        counts
    }

    #[test]
    fn the_past_is_at_least_a_day_and_at_most_a_week() {
        let mut windows = ShareWindows::default();
        let count = |hour| {
            windows.add(hour * HOUR_US, &counts(VariableKind::Outcome, 0, 1));
            let traffic = windows.traffic(hour * HOUR_US);
            (traffic.present.rows(), traffic.past.rows())
        };
        let rows: Vec<_> = (0..300).map(count).collect();
        assert_eq!([0, 46, 47, 299].map(|hour| rows[hour]), [(1, 0), (24, 0), (24, 24), (24, WEEK)]);
        assert_eq!(windows.traffic(500 * HOUR_US), ShareTraffic::default());
    }

    /// The week of the first alert, if each week has 16,800 rows and a file with labels for the week before.
    fn first_alert(reference: Option<&ShareCounts>, files: [u64; 5]) -> Option<u64> {
        let plan = plan();
        let mut windows = ShareWindows::default();
        let alerts = |hour: &u64| {
            let now_us = hour * HOUR_US;
            let week = (hour / WEEK) as usize;
            windows.add(now_us, &plan.count(&[100]));
            if hour % WEEK == 12 {
                (0..files[week]).for_each(|_| windows.add_label(now_us, "x", week == 0));
            }
            plan.compare(reference, &windows.traffic(now_us))[0].fold_change > Some(MAJOR_FOLD_CHANGE)
        };
        (0..5 * WEEK).find(alerts).map(|hour| hour / WEEK)
    }

    #[test]
    fn weekly_labels_alert_only_if_they_grow_tenfold_or_stop() {
        for reference in [None, Some(&counts(VariableKind::Label, 100, 10_000))] {
            assert_eq!(first_alert(reference, [168; 5]), None);
            assert_eq!(first_alert(reference, [168, 168, 168, 1_680, 168]), Some(3));
            assert_eq!(first_alert(reference, [168, 168, 168, 0, 168]), Some(3));
        }
    }

    /// A node that has counted for so many hours, with 2,000 rows in the last.
    fn node<'a>(hours: u64, label: impl Fn(usize) -> Scalar<'a>) -> ShareTraffic {
        let mut windows = ShareWindows::default();
        let now_us = hours * HOUR_US;
        windows.add(0, &plan().count(&[0]));
        windows.add(now_us, &plan().count(&[2_000]));
        (0..2_000)
            .flat_map(|row| label_shares("x", label(row)))
            .for_each(|it| windows.add_label(now_us, &it, false));
        windows.traffic(now_us)
    }

    #[test]
    fn labels_of_any_spelling_grow_or_stop_although_a_node_has_restarted() {
        for (values, name) in
            [(["legit", "fraud"].map(Scalar::Str), "x = fraud"), ([-1, 1].map(Scalar::I64), "x")]
        {
            let with = |hours, frauds| node(hours, |row| values[usize::from(row < frauds)]);
            for (frauds, expected) in [(20, vec![]), (200, vec![name]), (0, vec![name])] {
                let mut traffic = with(2 * WEEK, frauds);
                traffic.merge(&node(0, |_| Scalar::Null));
                let shares = plan().compare(Some(&with(0, 20).present), &traffic);
                let drifted = shares.iter().filter(|it| it.fold_change > Some(MAJOR_FOLD_CHANGE));
                assert_eq!(Vec::from_iter(drifted.map(|it| it.name.as_str())), expected);
            }
        }
    }

    #[test]
    fn free_text_has_only_a_rate() {
        let notes = Vec::from_iter((0..2_000).map(|row| row.to_string()));
        let traffic = node(0, |row| Scalar::Str(&notes[row]));
        assert_eq!((traffic.present.iter().count(), plan().compare(None, &traffic).len()), (33, 1));
    }
}
