//! Sliding windows over a node's outcomes, rules and labels: the present, and the days before it.

use std::{collections::BTreeMap, ops::Range};

use embergrid_api::report::drift::VariableKind;
use embergrid_catalog::{Frequency, ShareCounts};
use serde::{Deserialize, Serialize};

use super::labels::{has_room, label_of};
use crate::drift::windows::{HOUR_US, HOURS};

/// The window for labels. It always includes a weekly file of chargebacks, even if the next is a day late.
const LABEL_HOURS: u64 = 8 * HOURS;

/// The lengths of the present window and of the one before it, in hours.
fn lengths(kind: VariableKind) -> (u64, u64) {
    if kind == VariableKind::Label { (LABEL_HOURS, 28 * HOURS) } else { (HOURS, 7 * HOURS) }
}

/// The shares of one binding on one node. Times are on the node's monotonic clock.
#[derive(Debug, Default)]
pub struct ShareWindows(BTreeMap<(VariableKind, String), Series>);

#[derive(Debug, Default)]
struct Series {
    first_hour: u64,
    /// By the number of the hour.
    hours: BTreeMap<u64, Frequency>,
    /// The labels of rows that are older than the counts.
    of_older_rows: u64,
}

/// The sums of the [`ShareWindows`] of one or more nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareTraffic {
    /// The last 24 hours, or 8 days for labels.
    pub present: ShareCounts,
    /// Up to 7 days before that, or 28 for labels. A share appears once these are as long as its present.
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

    /// Adds a label that was just set. One of a row that is older than the counts is left out until the
    /// window is full: otherwise the labels of a week could be divided by the rows of an hour.
    pub fn add_label(&mut self, now_us: u64, name: &str, is_of_older_row: bool) {
        let find = |name: &str| self.0.get(&(VariableKind::Label, name.to_owned()));
        let known = self.0.keys().filter(|(kind, _)| *kind == VariableKind::Label).map(|(_, it)| it.as_str());
        if find(name).is_none() && !has_room(name, known) {
            return;
        }
        // A class has been counted for as long as its label.
        let first_hour = find(label_of(name)).map_or(now_us / HOUR_US, |label| label.first_hour);
        let series = self.add_one(now_us, VariableKind::Label, name, Frequency { hits: 1, rows: 0 });
        series.first_hour = first_hour;
        series.of_older_rows += u64::from(is_of_older_row);
    }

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
        let mut traffic = ShareTraffic::default();
        self.expire(hour);
        for ((kind, name), series) in &self.0 {
            let sum = |hours: Range<u64>| series.hours.range(hours).map(|(_, it)| *it).sum::<Frequency>();
            let (length, _) = lengths(*kind);
            let start = (hour + 1).saturating_sub(length);
            let mut present = sum(start..u64::MAX);
            if *kind == VariableKind::Label && start <= series.first_hour {
                present.hits = present.hits.saturating_sub(series.of_older_rows);
            } else if *kind == VariableKind::Label {
                traffic.settled.add(*kind, name, present);
            }
            traffic.present.add(*kind, name, present);
            if series.first_hour + length <= start {
                traffic.past.add(*kind, name, sum(0..start));
            }
        }
        traffic
    }

    fn expire(&mut self, hour: u64) {
        self.0.retain(|(kind, _), series| {
            let (present, past) = lengths(*kind);
            while let Some(oldest) = series.hours.first_entry().filter(|it| it.key() + present + past <= hour)
            {
                oldest.remove();
            }
            !series.hours.is_empty()
        });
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
