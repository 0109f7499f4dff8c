//! Window states against a plain list of all events.

mod late;
mod lists;
mod recent;
mod sensors;
mod slope;

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::map::MapSpec;
use embergrid_base::row::{Builder, RowRef, Scalar};
use embergrid_types::{KeyRef, Result, Timestamp};
use proptest::prelude::*;

use super::{Event, Plan, WindowState, set, with_features};
use crate::expr::{RowInput, StepBudget};

pub(super) const HOUR: i64 = 3_600_000;
const AGGREGATES: [&str; 10] =
    ["count", "sum", "mean", "min", "max", "stddev", "distinct", "first", "last", "unseen"];

const HEAD: &str = r#"format = 1
map = "m"
key = { name = "id", type = "i64", affinity = "card" }
columns = [{ name = "card", type = "str" }, { name = "time", type = "timestamp" }, { name = "x", type = "f64", nullable = true }]
scores = [{ name = "risk", type = "f32" }]
[rolling]
entity = "card"
time = "time"
lateness = "1h"
"#;

fn compile(text: &str) -> Result<Plan> {
    let file = MapSpec::parse_file("m.toml", text)?;
    let rolling = file.rolling.unwrap();
    Plan::compile(&Arc::new(with_features(&file.schema.unwrap(), None, &rolling)?), None, &rolling)
}

/// One entity, with these aggregates of `x` over these windows in hours.
pub(super) struct Entity {
    plan: Plan,
    state: Vec<u8>,
    /// By time, then in the order of admission.
    events: Vec<(i64, f64)>,
}

impl Entity {
    fn new(aggregates: &[&str], hours: &[i64]) -> Self {
        Entity::of(Entity::plan(aggregates, hours, "lateness = '1h'"))
    }

    fn of(plan: Plan) -> Self {
        Entity { plan, state: Vec::new(), events: Vec::new() }
    }

    pub(super) fn plan(aggregates: &[&str], hours: &[i64], settings: &str) -> Plan {
        let over: Vec<_> = hours.iter().map(|hours| format!("{hours}h")).collect();
        let features: String = aggregates
            .iter()
            .map(|agg| format!("{{ name = '{agg}', agg = '{agg}', of = 'x', over = {over:?} }},"))
            .collect();
        let head = HEAD.replace("lateness = \"1h\"", settings);
        compile(&format!("{head}features = [{features}]")).unwrap()
    }

    fn with_row<T>(&self, x: Option<f64>, with: impl FnOnce(&RowInput<'_>) -> T) -> T {
        let mut row = Builder::new(&self.plan.schema);
        row.set(2, x.map_or(Scalar::Null, Scalar::F64)).unwrap();
        let row = row.finish_partial().unwrap();
        with(&RowInput::row(
            RowRef::new(&self.plan.schema, &row).unwrap(),
            KeyRef::I64(0),
            &StepBudget::for_row(),
        ))
    }

    fn add(&mut self, time: i64, x: Option<f64>) {
        let event = self.with_row(x, |row| self.plan.event(row, Timestamp(time), false, &mut drop).unwrap());
        self.state = self.with_row(x, |row| {
            let plan = &self.plan;
            let state = WindowState(&self.state);
            let (features, folded) =
                plan.read_and_fold((state, &plan.layout), usize::MAX, Event(&event), row);
            assert_eq!(features, plan.features(state, usize::MAX, Timestamp(time), Some(row)));
            assert_eq!(folded, state.fold(&plan.layout, Event(&event)));
            folded
        });
        if let Some(x) = x {
            self.events.insert(self.events.partition_point(|event| event.0 <= time), (time, x));
        }
    }

    /// The features of an event, by aggregate and window.
    fn read(&self, time: i64, x: Option<f64>) -> impl Fn(&str, i64) -> Option<f64> {
        let features = self.with_row(x, |row| {
            self.plan.features(WindowState(&self.state), usize::MAX, Timestamp(time), Some(row))
        });
        move |aggregate, hours| {
            let column = self.plan.schema.column(&format!("{aggregate}_{hours}h")).unwrap();
            features.get(column)?.as_f64()
        }
    }

    fn expected(&self, aggregate: &str, after: i64, until: i64, x: Option<f64>) -> Option<f64> {
        let within = self.events.iter().filter(|(time, _)| after < *time && *time <= until);
        aggregated(aggregate, within.map(|event| event.1).collect(), x)
    }
}

/// One of the [`AGGREGATES`] of these values, oldest first, for a row whose own value is `x`.
fn aggregated(aggregate: &str, values: Vec<f64>, x: Option<f64>) -> Option<f64> {
    let n = values.len() as f64;
    let sum = values.iter().sum::<f64>();
    match aggregate {
        "count" => Some(n),
        "sum" => Some(sum),
        "mean" => (n > 0.0).then(|| sum / n),
        "min" => values.into_iter().reduce(f64::min),
        "max" => values.into_iter().reduce(f64::max),
        "stddev" => {
            (n > 1.0).then(|| (values.iter().map(|x| (x - sum / n).powi(2)).sum::<f64>() / (n - 1.0)).sqrt())
        }
        "distinct" => Some(values.iter().map(|x| x.to_bits()).collect::<BTreeSet<_>>().len() as f64),
        "first" => values.first().copied(),
        "last" => values.last().copied(),
        _ => x.map(|x| f64::from(!values.contains(&x))),
    }
}

fn is_close(a: Option<f64>, b: Option<f64>) -> bool {
    a == b || a.zip(b).is_some_and(|(a, b)| (a - b).abs() <= 1e-6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Times are quarters of an hour, so that many are equal or lie on an edge. Large values would ruin a sum
    /// of squares.
    #[test]
    fn windows_of_few_events_are_exact(
        events in prop::collection::vec((prop_oneof![9 => -6..6i64, 1 => -9_000..9_000i64], prop::option::weighted(0.9, 0..6)), 1..64),
        longest in prop::sample::select(vec![5, 2_160]),
    ) {
        let mut entity = Entity::new(&AGGREGATES, &[1, longest]);
        let mut newest = None;
        for (step, x) in events {
            let time = newest.unwrap_or(0) + step * HOUR / 4;
            let x = x.map(|x| 1e8 + f64::from(x));
            // An outlier does not make an event late.
            let ahead = WindowState(&entity.state).at(time).newest();
            let read = entity.read(time, x);
            let has_features = ahead.is_none_or(|ahead| ahead - time <= HOUR);
            for (aggregate, hours) in AGGREGATES.iter().flat_map(|aggregate| [(aggregate, 1), (aggregate, longest)]) {
                let expected = entity.expected(aggregate, time - hours * HOUR, time, x);
                let expected = if has_features { expected } else { None };
                prop_assert!(is_close(read(aggregate, hours), expected), "{aggregate} over {hours}h: {expected:?}");
            }
            drop(read);
            entity.add(time, x);
            newest = newest.max(Some(time));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// With a window of 590 hours, times take 4 bytes under the shorter latenesses and 5 under the longer
    /// ones.
    #[test]
    fn features_are_exact_or_null_while_the_lateness_changes(
        events in prop::collection::vec((-30..30i64, 0..6, prop::option::weighted(0.2, 0..12i64)), 1..64),
    ) {
        let plan = |lateness: i64| Entity::plan(&AGGREGATES, &[1, 590], &format!("lateness = '{lateness}h'"));
        let mut entity = Entity::new(&AGGREGATES, &[1, 590]);
        let mut lateness = 1;
        // The newest time, and the earliest one that the window state can serve.
        let mut newest = 0;
        let mut settled = -HOUR;
        entity.add(0, Some(0.0));
        for (step, x, changed) in events {
            if let Some(changed) = changed {
                entity.plan = plan(changed);
                lateness = changed;
            }
            let time = newest + step * HOUR / 4;
            let x = Some(f64::from(x));
            let read = entity.read(time, x);
            let has_features = time >= settled.max(newest - lateness * HOUR);
            for (aggregate, hours) in AGGREGATES.iter().flat_map(|aggregate| [(aggregate, 1), (aggregate, 590)]) {
                let expected = entity.expected(aggregate, time - hours * HOUR, time, x);
                let expected = if has_features { expected } else { None };
                prop_assert!(is_close(read(aggregate, hours), expected), "{aggregate} over {hours}h: {expected:?}");
            }
            drop(read);
            entity.add(time, x);
            newest = newest.max(time);
            settled = settled.max(newest - lateness * HOUR);
        }
    }
}

#[test]
fn a_raised_keep_makes_a_window_exact_once_the_folded_events_have_left_it() {
    let plan = |settings| Entity::plan(&AGGREGATES, &[590], settings);
    let mut entity = Entity::new(&AGGREGATES, &[590]);
    let mut inexact = Vec::new();
    for i in 0..1_200i64 {
        // Both changes repack the times of events and tiles.
        match i {
            400 => entity.plan = plan("lateness = '10h'\nkeep = 300"),
            1_000 => entity.plan = plan("lateness = '1h'\nkeep = 300"),
            _ => {}
        }
        let time = i * 2 * HOUR;
        let x = Some((i * i % 101) as f64);
        let read = entity.read(time, x);
        let edge = time - 590 * HOUR;
        let count = entity.expected("count", edge, time, x).unwrap();
        assert!((count..count + 8.0).contains(&read("count", 590).unwrap()), "event {i}");
        if !AGGREGATES.iter().all(|of| is_close(read(of, 590), entity.expected(of, edge, time, x))) {
            inexact.push(i);
        }
        drop(read);
        entity.add(time, x);
    }
    assert!(inexact.len() > 100 && inexact.last() < Some(&695), "{inexact:?}");
}

#[test]
fn keep_counts_against_the_bytes_of_a_window_state() {
    let check =
        |aggregates: &[&str]| Entity::plan(aggregates, &[720], "keep = 100000").check_window_state_bytes();
    assert!(check(&["sum", "last", "distinct"]).is_ok());
    assert!(check(&["sum", "first"]).unwrap_err().to_string().contains("a smaller `keep`"));
}

#[test]
fn the_old_edge_of_a_busy_window_moves_by_a_48th_at_most() {
    let mut entity = Entity::new(&AGGREGATES, &[2, 24]);
    for i in 0..4_000i64 {
        let late = if i % 7 == 0 { i * 7_919 % HOUR } else { 0 };
        let time = i * 30_011 - late;
        let x = Some((i * i % 101) as f64);
        let checked_hours: &[i64] = if i % 97 == 0 { &[2, 24] } else { &[] };
        for &hours in checked_hours {
            let read = entity.read(time, x);
            let edge = time - hours * HOUR;
            for aggregate in AGGREGATES {
                let slack =
                    if matches!(aggregate, "distinct" | "unseen" | "last") { 0 } else { hours * HOUR / 48 };
                let near =
                    entity.events.iter().map(|event| event.0 - 1).filter(|at| (at - edge).abs() <= slack);
                let mut allowed =
                    [edge].into_iter().chain(near).map(|edge| entity.expected(aggregate, edge, time, x));
                assert!(
                    allowed.any(|expected| is_close(read(aggregate, hours), expected)),
                    "{aggregate} over {hours}h of event {i}"
                );
            }
        }
        entity.add(time, x);
    }
    assert!(entity.state.len() < 16_000, "{} bytes", entity.state.len());
}

#[test]
fn a_large_set_is_estimated_and_never_calls_a_value_unseen_that_it_has_seen() {
    let mut entity = Entity::new(&["distinct", "unseen"], &[1, 24]);
    (0..4_000).for_each(|i| entity.add(i * 10_000, Some(i as f64)));
    let read = |x: i32| entity.read(40_000_000, Some(x.into()));
    assert_eq!(read(0)("distinct", 1), Some(359.0));
    assert!((3_600.0..4_400.0).contains(&read(0)("distinct", 24).unwrap()));
    assert!((0..4_000).step_by(40).all(|x| read(x)("unseen", 24) != Some(1.0)));
    assert_eq!(read(0)("unseen", 1), Some(1.0));
    assert!(entity.state.len() < 16_000, "{} bytes", entity.state.len());
}

#[test]
fn the_estimate_of_a_large_set_is_that_of_the_smallest_hashes_of_all_its_events() {
    let mut entity = Entity::new(&["distinct"], &[3, 8]);
    let hash =
        |x: f64| set::sample(&x.to_le_bytes()).iter().rfold(0, |high, byte| high << 8 | u64::from(*byte));
    for i in 0..4_000i64 {
        let late = if i % 3 == 0 { i * 7_919 % HOUR } else { 0 };
        let time = i * 10_000 - late;
        let checked_hours: &[i64] = if i % 97 == 96 { &[3, 8] } else { &[] };
        for &hours in checked_hours {
            let hashes = |until: i64| -> BTreeSet<u64> {
                let within = entity.events.iter().filter(|(at, _)| time - hours * HOUR < *at && *at <= until);
                within.map(|event| hash(event.1)).collect()
            };
            let threshold = hashes(i64::MAX).into_iter().nth(set::EXACT_VALUES - 1).unwrap_or(1 << 40);
            let expected = ((hashes(time).range(..threshold).count() as u64) << 40) / threshold;
            assert_eq!(
                entity.read(time, None)("distinct", hours),
                Some(expected as f64),
                "event {i}, {hours}h"
            );
        }
        // Every fourth value recurs often.
        entity.add(time, Some((i % if i % 4 == 0 { 200 } else { 2_500 }) as f64));
    }
}

#[test]
fn definitions_that_cannot_work_are_rejected() {
    let file = format!("{HEAD}features = [{{ name = 'f', agg = 'sum', of = 'x', over = '1d' }}]");
    for (from, to, message) in [
        ("entity = \"card\"", "entity = \"x\"", "m.toml:7: the entity `x` is not the affinity"),
        ("affinity = \"card\"", "affinity = \"x\"", "m.toml:3: the column `x` cannot be the affinity"),
        ("time = \"time\"", "time = \"x\"", "m.toml:8: the column `x` cannot hold the time"),
        ("lateness = \"1h\"", "keep = 0", "m.toml:9: `keep` is 0, but must be from 1 to 100000"),
        ("lateness = \"1h\"", "keep = 100001", "m.toml:9: `keep` is 100001"),
        ("'sum'", "'median'", "m.toml:10: there is no choice `median`"),
        ("'1d'", "'0s'", "m.toml:10: feature `f`: a window of 0"),
        ("'1d'", "'10y'", "`10y` is not a length of time"),
        ("'1d'", "'3650d'", "at most 731 days"),
        ("'1d'", "[]", "lists no window"),
        ("'1d'", "24", "`over` is a window"),
        ("'f'", "'x'", "there are two columns `x`"),
        ("'f'", "'__created'", "cannot name a column"),
        ("of = 'x',", "", "`sum` needs a value"),
        ("of = 'x'", "of = 'card'", "`sum` does not take `card`"),
        ("'sum', of = 'x'", "'unseen', of = 'risk'", "`unseen` needs the row's own value of `risk`"),
    ] {
        let error = compile(&file.replace(from, to)).unwrap_err().to_string();
        assert!(error.contains(message), "{to}: {error}");
    }
}

#[test]
fn no_window_state_is_longer_than_its_definition_allows() {
    for aggregate in ["sum", "first", "last", "distinct"] {
        let mut entity = Entity::new(&[aggregate], &[1, 24]);
        let allowed = entity.plan.max_window_state_bytes();
        let mut longest = 0;
        // Sparse events over the long window, then dense ones within the lateness.
        let times = (0..500).map(|at| at * HOUR / 20).chain((0..500).map(|at| 25 * HOUR + at * 7_000));
        for time in times {
            entity.add(time, Some(time as f64));
            // The bound leaves out the header and the lengths of the sections.
            longest = longest.max(entity.state.len() - 16);
        }
        assert!((allowed / 20..allowed).contains(&longest), "{aggregate}: {longest} of {allowed}");
    }
}

#[test]
fn a_definition_whose_window_state_may_be_too_long_is_rejected() {
    let check = |count: usize, aggregate: &str, over: &str| {
        let feature = |at| {
            format!("{{ name = 'f{at}', agg = '{aggregate}', of = \"card || '{at}'\", over = '{over}' }},")
        };
        let features: String = (0..count).map(feature).collect();
        compile(&format!("{HEAD}features = [{features}]")).unwrap().check_window_state_bytes()
    };
    assert!(check(16, "first", "30d").is_ok() && check(128, "first", "30d").is_err());
    assert!(check(16, "distinct", "1d").is_ok() && check(16, "distinct", "1s").is_err());
    assert!(check(128, "count", "1h").is_ok());
}
