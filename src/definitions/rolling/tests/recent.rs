//! Features with `events` against a plain list of all events.

use super::*;

const N: usize = 4;
/// The `where` of all features leaves out the events with this value.
const SKIPPED: f64 = 5.0;
/// `x` as a text, which is empty for 0.
const TEXT: &str = "CASE WHEN x = 0 THEN '' ELSE cast(cast(x AS bigint) AS varchar) END";

/// The features besides those that are named after one of the [`AGGREGATES`], with their arguments.
const OTHERS: [(&str, &str); 6] = [
    ("rows", "agg = 'count'"),
    ("median", "agg = 'quantile', of = 'x', q = 0.5"),
    ("rate", "agg = 'count', half_life = '1h'"),
    ("level", "agg = 'mean', of = 'x', half_life = '1h'"),
    ("first_text", "agg = 'first', of = \"TEXT\""),
    ("last_text", "agg = 'last', of = \"TEXT\""),
];

fn names() -> impl Iterator<Item = &'static str> {
    AGGREGATES.into_iter().chain(OTHERS.map(|(name, _)| name))
}

fn plan(hours: i64) -> Plan {
    let plain = AGGREGATES.map(|name| (name, format!("agg = '{name}', of = 'x'")));
    let others = OTHERS.map(|(name, arguments)| (name, arguments.replace("TEXT", TEXT)));

    let window = format!("events = {N}, over = '{hours}h', where = 'coalesce(x, 0) <> {SKIPPED}'");
    let mut features = String::new();
    for (name, arguments) in plain.into_iter().chain(others) {
        features += &format!("{{ name = 'f_{name}', {arguments}, {window} }},");
    }
    compile(&format!("{HEAD}keep = {N}\nfeatures = [{features}]")).unwrap()
}

/// An entity with all those features over one window.
struct Engine {
    entity: Entity,
    hours: i64,
    /// Those that pass the `where`, by time, then in the order of admission.
    events: Vec<(i64, Option<f64>)>,
}

impl Engine {
    fn new(hours: i64) -> Self {
        Engine { entity: Entity::of(plan(hours)), hours, events: Vec::new() }
    }

    fn add(&mut self, time: i64, x: Option<f64>) {
        self.entity.add(time, x);
        if x != Some(SKIPPED) {
            self.events.insert(self.events.partition_point(|event| event.0 <= time), (time, x));
        }
    }

    /// The features of an event, in the order of [`names`]; none for a missing one.
    fn read(&self, time: i64, x: Option<f64>) -> Vec<Option<Option<f64>>> {
        let Entity { plan, state, .. } = &self.entity;
        let features = self
            .entity
            .with_row(x, |row| plan.features(WindowState(state), usize::MAX, Timestamp(time), Some(row)));

        let number = |name| match features.get(plan.schema.column(&format!("f_{name}")).unwrap())? {
            Scalar::Str("") => Some(Some(0.0)),
            Scalar::Str(text) => Some(Some(text.parse().unwrap())),
            value => Some(value.as_f64()),
        };
        names().map(number).collect()
    }

    fn expected(&self, name: &str, time: i64, x: Option<f64>) -> Option<f64> {
        let within = self.events.iter().filter(|(at, _)| (0..self.hours * HOUR).contains(&(time - at)));
        let within = Vec::from_iter(within.copied());
        let newest = &within[within.len().saturating_sub(N)..];
        let known = Vec::from_iter(newest.iter().filter_map(|&(at, x)| Some((at, x?))));
        let mut values = Vec::from_iter(known.iter().map(|event| event.1));
        let weight = |at: i64| 0.5_f64.powf((time - at) as f64 / HOUR as f64);

        match name {
            "rows" => Some(newest.len() as f64),
            "rate" => Some(newest.iter().map(|event| weight(event.0)).sum()),
            "level" | "median" if values.is_empty() => None,
            "level" => {
                let total: f64 = known.iter().map(|&(at, x)| weight(at) * x).sum();
                Some(total / known.iter().map(|event| weight(event.0)).sum::<f64>())
            }
            "median" => {
                values.sort_by(f64::total_cmp);
                Some(values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]))
            }
            _ => aggregated(name.trim_end_matches("_text"), values, x),
        }
    }

    /// Compares the known features of an event with the list, and returns the number of missing ones.
    fn check(&self, time: i64, x: Option<f64>) -> usize {
        let mut missing = 0;
        for (name, read) in names().zip(self.read(time, x)) {
            let expected = self.expected(name, time, x);
            match read {
                Some(read) => assert!(is_close(read, expected), "`{name}` is {read:?}, not {expected:?}"),
                None => missing += 1,
            }
        }
        missing
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Times are quarters of an hour, so that many are equal, too late, or lie on an edge. The longer window
    /// has times of 5 bytes.
    #[test]
    fn every_aggregate_reads_exactly_the_newest_events(
        events in prop::collection::vec((-6..6i64, prop::option::weighted(0.8, 0..7)), 1..60),
        hours in prop::sample::select(vec![1, 3, 2_160]),
    ) {
        let mut engine = Engine::new(hours);
        let mut newest = 0;
        engine.add(0, Some(1.0));
        for (step, x) in events {
            let time = newest + step * HOUR / 4;
            let x = x.map(f64::from);
            let missing = if step < -4 { names().count() } else { 0 };
            prop_assert_eq!(engine.check(time, x), missing);
            engine.add(time, x);
            newest = newest.max(time);
        }
    }

    /// Other partitions deliver the events of one time in any order, and a replay has its own.
    #[test]
    fn the_order_of_deliveries_does_not_matter(
        events in prop::collection::vec((0..3i64, prop::option::weighted(0.8, 0..7)), 1..12),
    ) {
        let read_after = |events: &mut dyn Iterator<Item = &(i64, Option<i32>)>| {
            let mut engine = Engine::new(1);
            engine.entity.plan = engine.entity.plan.over_deliveries();
            for &(time, x) in events {
                engine.add(time, x.map(f64::from));
            }
            [1, 2].map(|time| engine.read(time, Some(1.0)))
        };
        prop_assert_eq!(read_after(&mut events.iter()), read_after(&mut events.iter().rev()));
    }
}

#[test]
fn a_busy_entity_has_exact_features_or_none() {
    let mut engine = Engine::new(2);
    for i in 0..330i64 {
        engine.add(i * 1_000, (i % 11 != 0).then_some((i * i % 101) as f64));
    }

    // At least 256 events may overtake a late one.
    assert_eq!([330_000, 200_000, 75_000].map(|time| engine.check(time, Some(1.0))), [0; 3]);
    assert_eq!(engine.check(20_000, Some(1.0)), names().count());
    assert!(engine.entity.state.len() <= engine.entity.plan.max_window_state_bytes());
}

#[test]
fn events_that_cannot_be_kept_are_rejected() {
    for (feature, message) in [
        ("agg = 'count', events = 0", "`events` is 0, but must be from 1 to `keep`"),
        ("agg = 'count', events = 65", "`events` is 65, but must be from 1 to `keep`, which is 64"),
        ("agg = 'sequence', of = 'x', n = 2, events = 2", "`sequence` takes no `events`"),
    ] {
        let text = format!("{HEAD}features = [{{ name = 'f', {feature}, over = '1d' }}]");
        let error = compile(&text).unwrap_err().to_string();
        assert!(error.contains(message), "{feature}: {error}");
    }
}
