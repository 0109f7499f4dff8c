//! Window states of labels against a plain list of all intervals.

use std::collections::BTreeSet;

use embergrid_base::row::{Builder, RowRef, Scalar};
use embergrid_types::{KeyRef, Timestamp};
use proptest::prelude::*;

use super::{MIN_CLOSED, MIN_ENTRIES};
use crate::{
    expr::{RowInput, StepBudget},
    rolling::{
        Event, LabelChange, Plan, WindowState,
        tests::{Entity, HOUR},
    },
};

const AGGREGATES: [&str; 7] = ["count", "sum", "mean", "stddev", "distinct", "last", "unseen"];
const DAY: i64 = 24 * HOUR;
/// The value of the row that reads.
const OWN: f64 = 3.0;

/// One entity, with aggregates of `x` over a day, and a lateness of an hour.
struct Shop {
    aggregates: &'static [&'static str],
    plan: Plan,
    state: Vec<u8>,
    labels: Vec<(LabelChange, f64)>,
}

impl Shop {
    fn new(aggregates: &'static [&'static str]) -> Self {
        let plan = Entity::plan(aggregates, &[24], "lateness = '1h'").over_labels();
        Shop { aggregates, plan, state: Vec::new(), labels: Vec::new() }
    }

    fn with_row<T>(&self, x: f64, with: impl FnOnce(&RowInput<'_>) -> T) -> T {
        let mut row = Builder::new(&self.plan.schema);
        row.set_named("x", Scalar::F64(x)).unwrap();
        let row = row.finish_partial().unwrap();
        with(&RowInput::row(
            RowRef::new(&self.plan.schema, &row).unwrap(),
            KeyRef::I64(0),
            &StepBudget::for_row(),
        ))
    }

    fn fold(&mut self, (change, x): (LabelChange, f64)) {
        let event = self.with_row(x, |row| self.plan.event(row, Timestamp(0), false, &mut drop).unwrap());
        self.state =
            WindowState(&self.state).fold(&self.plan.layout, Event(&Event(&event).with_label(change)));
    }

    fn label(&mut self, from: i64, x: f64) {
        let index = self.labels.len();
        let row = (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.labels.push((LabelChange { row, sent: index as i64, from, until: None }, x));
        self.fold(self.labels[index]);
    }

    fn take_back(&mut self, index: usize, until: i64) {
        let (change, _) = &mut self.labels[index];
        if change.until.is_none() {
            change.until = Some(until.max(change.from));
            self.fold(self.labels[index]);
        }
    }

    /// For each aggregate none if it is missing, and NaN if it is null.
    fn read(&self, at: i64) -> Vec<Option<f64>> {
        let features = self.with_row(OWN, |row| {
            self.plan.features(WindowState(&self.state), usize::MAX, Timestamp(at), Some(row))
        });
        let value = |aggregate| {
            let column = self.plan.schema.require(&format!("{aggregate}_24h")).unwrap();
            features.get(column).map(|value| value.as_f64().unwrap_or(f64::NAN))
        };
        self.aggregates.iter().map(value).collect()
    }

    /// Compares the known values with the list, and returns the aggregates that are missing.
    fn check(&self, at: i64) -> Vec<&'static str> {
        let counts = |label: &LabelChange| {
            (at - DAY + 1..=at).contains(&label.from) && label.until.is_none_or(|until| until > at)
        };
        let mut labels = Vec::from_iter(self.labels.iter().filter(|(label, x)| counts(label) && !x.is_nan()));
        labels.sort_by_key(|(label, _)| (label.from, label.row));
        let xs = Vec::from_iter(labels.iter().map(|(_, x)| *x));
        let mut missing = Vec::new();
        for (aggregate, value) in self.aggregates.iter().zip(self.read(at)) {
            let expected = naive(aggregate, &xs).unwrap_or(f64::NAN);
            let is_near = |value: f64| {
                (value - expected).abs() <= 1e-9 * expected.abs() || (value.is_nan() && expected.is_nan())
            };
            assert!(value.is_none_or(is_near), "{aggregate} at {at} is {value:?}, not {expected}");
            missing.extend(value.is_none().then_some(aggregate));
        }
        let is_reported = self.plan.lacks_labels(WindowState(&self.state), usize::MAX, Timestamp(at));
        assert_eq!(is_reported, !missing.is_empty());
        missing
    }
}

fn naive(aggregate: &str, xs: &[f64]) -> Option<f64> {
    let n = xs.len() as f64;
    let sum = xs.iter().sum::<f64>();
    match aggregate {
        "count" => Some(n),
        "sum" => Some(sum),
        "mean" => Some(sum / n),
        "stddev" => {
            (n > 1.0).then(|| (xs.iter().map(|x| (x - sum / n).powi(2)).sum::<f64>() / (n - 1.0)).sqrt())
        }
        "distinct" => Some(BTreeSet::from_iter(xs.iter().map(|x| x.to_bits())).len() as f64),
        "last" => xs.last().copied(),
        _ => Some(f64::from(!xs.contains(&OWN))),
    }
}

/// Labels and reversals: the index of a label to take back, a delay in ticks, and a value, of which 0 is
/// null.
fn steps(
    count: std::ops::Range<usize>,
) -> impl Strategy<Value = Vec<(Option<prop::sample::Index>, i64, u8)>> {
    prop::collection::vec(
        (prop::option::weighted(0.3, any::<prop::sample::Index>()), 0..100_i64, 0..40_u8),
        count,
    )
}

impl Shop {
    fn step(&mut self, time: i64, reversed: Option<prop::sample::Index>, x: u8) {
        match reversed {
            Some(index) if !self.labels.is_empty() => self.take_back(index.index(self.labels.len()), time),
            _ => self.label(time, if x == 0 { f64::NAN } else { x.into() }),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_aggregate_is_exact_for_rows_within_the_lateness(steps in steps(1..120)) {
        let mut shop = Shop::new(&AGGREGATES);
        for (tick, (reversed, delay, x)) in (0..).zip(steps) {
            // Most changes are recent, and some are older than the window.
            let now = tick * HOUR / 2;
            let delay = if delay < 30 { 2 * delay } else { delay % 3 };
            shop.step(now - delay * HOUR / 2, reversed, x);
            for at in [now - HOUR, now - 1, now] {
                prop_assert!(shop.check(at).is_empty());
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::with_cases(2) })]

    #[test]
    fn folded_labels_give_right_values_or_none(steps in steps(3_500..4_000)) {
        let mut shop = Shop::new(&AGGREGATES);
        for (tick, (reversed, delay, x)) in (0..).zip(steps) {
            let now = tick * 10_000;
            shop.step(now - delay * delay * 1_000, reversed, x);
            if tick % 200 == 0 {
                shop.check(now - HOUR);
                prop_assert!(shop.check(now).is_empty());
            }
        }
    }
}

#[test]
fn a_wrong_file_of_50_000_labels_leaves_nothing_behind() {
    let mut shop = Shop::new(&["count", "sum", "mean"]);
    shop.label(0, 0.1);
    (1..=50_000).for_each(|n| shop.label(n, if n == 7 { 1e12 } else { n as f64 / 100.0 }));
    assert!(shop.check(HOUR).is_empty());
    for index in 1..=50_000 {
        shop.take_back(index, HOUR);
        assert!(shop.state.len() < 36 << 10);
    }
    assert_eq!(shop.read(HOUR), [Some(1.0), Some(0.1), Some(0.1)]);
    assert_eq!(shop.read(HOUR - 1), [None; 3]);
    shop.take_back(0, HOUR);
    assert!(shop.check(HOUR).is_empty());
}

#[test]
fn a_late_row_counts_a_folded_label_until_its_reversal() {
    let mut shop = Shop::new(&AGGREGATES);
    (0..2 * MIN_ENTRIES as i64).for_each(|n| shop.label(n, n as f64));
    (0..MIN_CLOSED).for_each(|index| shop.take_back(index, HOUR));
    assert!(shop.check(HOUR - 1).is_empty());
    assert!(shop.check(HOUR).is_empty());
}

#[test]
fn windows_of_several_lengths_count_each_label_once() {
    let plan = Entity::plan(&AGGREGATES, &[1, 24], "lateness = '1h'").over_labels();
    let mut shop = Shop { plan, ..Shop::new(&AGGREGATES) };
    (0..9).for_each(|n| shop.label(n * HOUR / 2, n as f64));
    [0, 6, 8].into_iter().for_each(|index| shop.take_back(index, 4 * HOUR + 1));
    assert!(shop.check(4 * HOUR).is_empty() && shop.check(4 * HOUR + 1).is_empty());
}

#[test]
fn labels_that_are_taken_back_at_once_as_in_a_rebuild_leave_nothing_missing() {
    let mut shop = Shop::new(&["last"]);
    for index in 0..2 * MIN_ENTRIES {
        shop.label(index as i64, index as f64);
        if index > 0 {
            shop.take_back(index, HOUR);
        }
    }
    assert!(shop.check(HOUR).is_empty());
}

#[test]
fn a_sum_that_has_lost_its_precision_is_missing() {
    for large in [[1e200, 1e100], [f64::INFINITY, 1.0]] {
        let mut shop = Shop::new(&["count", "sum", "stddev"]);
        large.into_iter().for_each(|x| shop.label(0, x));
        (1..=MIN_ENTRIES as i64).for_each(|n| shop.label(n, n as f64));
        (0..2).for_each(|index| shop.take_back(index, HOUR));
        assert_eq!(shop.check(HOUR), ["sum", "stddev"]);
    }
}

#[test]
fn a_large_set_is_sampled_and_still_shrinks() {
    let mut shop = Shop::new(&["distinct"]);
    (0..9_000).for_each(|n| shop.label(n * 5_000, n as f64));
    assert!(shop.state.len() <= shop.plan.max_window_state_bytes());
    (0..3_000).for_each(|n| shop.take_back(3 * n, 20 * HOUR));
    let estimate = shop.read(20 * HOUR)[0].unwrap();
    assert!(estimate != 6_000.0 && (5_700.0..6_300.0).contains(&estimate), "{estimate}");
}

#[test]
fn the_reversal_of_a_forgotten_label_subtracts_no_other() {
    for others in [0, 1, 2 * MIN_ENTRIES] {
        let mut shop = Shop::new(&["count", "sum"]);
        shop.label(5, 1.0);
        shop.state.clear();
        (0..others).for_each(|_| shop.label(5, 1.0));
        let before = shop.state.clone();
        shop.take_back(0, 6);
        assert!(shop.state == before);
    }
}

#[test]
fn labels_that_have_aged_out_are_not_subtracted() {
    let mut shop = Shop::new(&["count", "sum"]);
    (0..4_000).for_each(|n| shop.label(n * 40_000, 1.0));
    let now = 4_000 * 40_000;
    (0..200).for_each(|n| shop.label(now - DAY - n * 40_000, 1.0));
    let old = Vec::from_iter((0..shop.labels.len()).filter(|at| shop.labels[*at].0.from <= now - DAY));
    old.into_iter().for_each(|index| shop.take_back(index, now));
    assert!(shop.check(now).is_empty());
}

#[test]
fn a_reversal_makes_no_row_late_and_reaches_the_fallback() {
    let mut shop = Shop::new(&["count"]);
    shop.label(0, 1.0);
    shop.label(1, 1.0);
    shop.take_back(0, 10 * HOUR);
    assert_eq!(shop.read(2), [Some(2.0)]);
    shop.label(90 * DAY, 1.0);
    shop.take_back(1, 2);
    assert_eq!(shop.read(2), [Some(1.0)]);
}
