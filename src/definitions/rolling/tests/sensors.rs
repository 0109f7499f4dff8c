//! Sequences, decayed aggregates and quantiles against a plain list of all events.

use super::*;

const MINUTE: i64 = 60_000;
const KEEP: usize = 8;
const N: usize = 3;
/// The features that read single events, and those that also read tiles.
const INDIVIDUAL: [&str; 5] = ["recent", "padded", "least", "p30", "greatest"];
const DECAYED: [&str; 4] = ["rate", "values", "total", "level"];

/// An entity with all those features over one window.
struct Sensor {
    entity: Entity,
    window_ms: i64,
    half_life_ms: i64,
    /// By time, then in the order of admission. A null is NaN.
    events: Vec<(i64, f64)>,
}

/// The numbers of a value; none for null.
type Numbers = Vec<f64>;

impl Sensor {
    fn new(window_ms: i64, half_life_ms: i64) -> Self {
        let entity = Entity::of(plan(window_ms, half_life_ms, KEEP));
        Sensor { entity, window_ms, half_life_ms, events: Vec::new() }
    }

    fn add(&mut self, time: i64, x: Option<f64>) {
        self.entity.add(time, x);
        self.events
            .insert(self.events.partition_point(|event| event.0 <= time), (time, x.unwrap_or(f64::NAN)));
    }

    /// A feature at a time; none if it is missing.
    fn read(&self, name: &str, time: i64) -> Option<Numbers> {
        let Entity { plan, state, .. } = &self.entity;
        let features = plan.features(WindowState(state), usize::MAX, Timestamp(time), None);
        features.get(plan.schema.column(name).unwrap()).map(|value| match value {
            Scalar::Vector(vector) => vector.iter().map(f64::from).collect(),
            value => Vec::from_iter(value.as_f64()),
        })
    }

    fn expected(&self, name: &str, time: i64) -> Numbers {
        let within = |(at, _): &(i64, f64)| (0..self.window_ms).contains(&(time - at));
        let events = Vec::from_iter(self.events.iter().copied().filter(within));
        let newest = |count: usize| events[events.len().saturating_sub(count)..].iter().map(|event| event.1);
        let sequence = || newest(N).flat_map(|x| [x, -x]);
        let quantile = |q: f64| {
            let mut sorted = Vec::from_iter(newest(KEEP).filter(|x| !x.is_nan()));
            sorted.sort_by(f64::total_cmp);
            let rank = q * (sorted.len() as f64 - 1.0);
            let ends = sorted.get(rank.floor() as usize).zip(sorted.get(rank.ceil() as usize));
            Vec::from_iter(ends.map(|(lower, upper)| lower + (upper - lower) * rank.fract()))
        };
        let decayed = |term: fn(f64) -> f64| -> f64 {
            let weight = |at: i64| 0.5_f64.powf((time - at) as f64 / self.half_life_ms as f64);
            events.iter().map(|(at, x)| weight(*at) * term(*x)).filter(|term| !term.is_nan()).sum()
        };
        let values = decayed(|x| f64::from(!x.is_nan()));
        let total = decayed(|x| x);
        match name {
            "recent" if events.len() < N => Vec::new(),
            "recent" => sequence().collect(),
            "padded" => [vec![-1.0; 2 * N.saturating_sub(events.len())], sequence().collect()].concat(),
            "least" => quantile(0.0),
            "p30" => quantile(0.3),
            "greatest" => quantile(1.0),
            "rate" => vec![decayed(|_| 1.0)],
            "values" => vec![values],
            "total" => vec![total],
            _ => Vec::from_iter((values > 0.0).then(|| total / values)),
        }
    }

    /// Compares the known features with the list, and returns the missing ones.
    fn check(&self, time: i64) -> Vec<&'static str> {
        let is_missing = |name: &&str| {
            let Some(read) = self.read(name, time) else { return true };
            let expected = self.expected(name, time);
            let agree = |(a, b): (&f64, &f64)| (a - b).abs() <= 1e-9 || (a.is_nan() && b.is_nan());
            let is_right = read.len() == expected.len() && read.iter().zip(&expected).all(agree);
            assert!(is_right, "`{name}` at {time} is {read:?}, not {expected:?}");
            false
        };
        INDIVIDUAL.into_iter().chain(DECAYED).filter(is_missing).collect()
    }
}

fn plan(window_ms: i64, half_life_ms: i64, keep: usize) -> Plan {
    let over = format!("over = '{window_ms}ms'");
    let decay = format!("half_life = '{half_life_ms}ms'");
    let text = format!(
        "{HEAD}keep = {keep}
        features = [
            {{ name = 'recent', agg = 'sequence', of = ['x', '-x'], n = {N}, {over} }},
            {{ name = 'padded', agg = 'sequence', of = ['x', '-x'], n = {N}, pad = -1, {over} }},
            {{ name = 'least', agg = 'quantile', of = 'x', q = 0, {over} }},
            {{ name = 'p30', agg = 'quantile', of = 'x', q = 0.3, {over} }},
            {{ name = 'greatest', agg = 'quantile', of = 'x', q = 1, {over} }},
            {{ name = 'rate', agg = 'count', {decay}, {over} }},
            {{ name = 'values', agg = 'count', of = 'x', {decay}, {over} }},
            {{ name = 'total', agg = 'sum', of = 'x', {decay}, {over} }},
            {{ name = 'level', agg = 'mean', of = 'x', {decay}, {over} }},
        ]"
    );
    compile(&text).unwrap()
}

/// A reading, of which every eleventh is null.
fn reading(i: i64) -> Option<f64> {
    (i % 11 != 0).then_some((i * i % 101) as f64)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Times are quarters of an hour, so that many are equal, too late, or lie on an edge. The longer window
    /// has times of 5 bytes.
    #[test]
    fn windows_of_few_events_are_exact(
        events in prop::collection::vec((-6..6i64, prop::option::weighted(0.8, 0..9)), 1..KEEP + 32),
        hours in prop::sample::select(vec![1, 3, 2_160]),
    ) {
        let mut sensor = Sensor::new(hours * HOUR, HOUR);
        let mut newest = 0;
        sensor.add(0, Some(1.0));
        for (step, x) in events {
            let time = newest + step * HOUR / 4;
            let missing = if step < -4 { INDIVIDUAL.len() + DECAYED.len() } else { 0 };
            prop_assert_eq!(sensor.check(time).len(), missing);
            sensor.add(time, x.map(f64::from));
            newest = newest.max(time);
        }
    }
}

#[test]
fn a_busy_sensor_has_exact_features_or_none() {
    // A tile spans up to 2.5 half-lives, and an event at the window's old edge weighs next to nothing.
    let mut sensor = Sensor::new(2 * HOUR, MINUTE);
    let mut missing = BTreeSet::new();
    for i in 0..2_000i64 {
        let late = if i % 7 == 0 { i * 7_919 % HOUR } else { 0 };
        let time = (i * 2_500 - late) / 5_000 * 5_000;
        if i % 28 == 0 || i % 97 == 0 {
            let overtaken_by = sensor.events.iter().filter(|event| event.0 > time).count();
            let unknown = sensor.check(time);
            assert!(unknown.is_empty() || overtaken_by > 256, "event {i} lacks {unknown:?}");
            missing.extend(unknown);
        }
        sensor.add(time, reading(i));
    }
    assert_eq!(missing.len(), INDIVIDUAL.len() + DECAYED.len());
    assert!(sensor.entity.state.len() <= sensor.entity.plan.max_window_state_bytes());
}

#[test]
fn the_events_of_one_time_keep_their_order_however_many_they_are() {
    let mut sensor = Sensor::new(HOUR, MINUTE);
    for i in 0..400 {
        sensor.add(0, reading(i));
        assert!(i % 20 != 0 || sensor.check(0).is_empty());
    }
}

#[test]
fn a_sequence_keeps_no_events_that_nothing_can_read() {
    let feature = "features = [{ name = 's', agg = 'sequence', of = 'x', n = 3, over = '7d' }]";
    let mut entity = Entity::of(compile(&format!("{HEAD}{feature}")).unwrap());
    let mut bytes_after = |events: std::ops::Range<i64>| {
        events.for_each(|i| entity.add(i * HOUR, reading(i)));
        entity.state.len()
    };
    assert_eq!(bytes_after(0..4), bytes_after(4..100));
}

#[test]
fn a_quantile_is_missing_while_a_raised_keep_reaches_folded_events() {
    let mut sensor = Sensor::new(2 * HOUR, MINUTE);
    (0..400).for_each(|i| sensor.add(i, reading(i)));
    sensor.entity.plan = plan(2 * HOUR, MINUTE, 350);
    assert_eq!(sensor.read("p30", 400), None);
    (400..500).for_each(|i| sensor.add(i, Some(200.0)));
    assert_eq!(sensor.read("greatest", 500), Some(vec![200.0]));
}

#[test]
fn a_decayed_mean_outlasts_the_underflow_of_its_weights() {
    let mut sensor = Sensor::new(2 * HOUR, 1);
    [(0, Some(3.0)), (1, Some(6.0)), (HOUR, None)].into_iter().for_each(|(time, x)| sensor.add(time, x));
    assert_eq!(["level", "total"].map(|name| sensor.read(name, HOUR)), [Some(vec![5.0]), Some(vec![0.0])]);
}

#[test]
fn infinite_values_are_values() {
    let mut sensor = Sensor::new(2 * HOUR, 1);
    [(0, f64::INFINITY), (HOUR, 1.0)].into_iter().for_each(|(time, x)| sensor.add(time, Some(x)));
    let read = ["least", "p30", "greatest", "total"].map(|name| sensor.read(name, HOUR).unwrap()[0]);
    assert_eq!(read, [1.0, f64::INFINITY, f64::INFINITY, f64::INFINITY]);
}

#[test]
fn arguments_that_cannot_work_are_rejected() {
    let wide = format!("agg = 'sequence', of = {:?}, n = 1000", ["x"; 66]);
    for (feature, message) in [
        ("agg = 'sequence', of = ['x']", "`sequence` needs `n`"),
        ("agg = 'sequence', of = ['x'], n = 0", "`n` is 0, but must be from 1 to `keep`"),
        (
            "agg = 'sequence', of = ['x'], n = 1001",
            "`n` is 1001, but must be from 1 to `keep`, which is 1000",
        ),
        ("agg = 'sequence', of = [], n = 2", "`of` lists 0 values"),
        ("agg = 'sequence', of = ['x', 'card'], n = 2", "`sequence` does not take `card`"),
        ("agg = 'sequence', of = ['time'], n = 2", "`sequence` does not take `time`"),
        ("agg = 'sequence', of = 'x', n = 2, pad = 1e39", "`pad` is no element of a vector<f32,2>"),
        ("agg = 'sequence', of = 'x', n = 2, pad = nan", "`pad` is a finite number"),
        (&wide, "the sequence has 66000 elements"),
        ("agg = 'quantile', of = 'x'", "`quantile` needs `q`"),
        ("agg = 'quantile', of = 'x', q = 95", "a number from 0 to 1"),
        ("agg = 'sum', of = ['x']", "`of` is a list"),
        ("agg = 'sum', of = 'x', q = 0.5", "`sum` takes no `q`"),
        ("agg = 'max', of = 'x', half_life = '1m'", "`max` takes no `half_life`"),
        ("agg = 'count', half_life = '0s'", "`half_life` is 0"),
    ] {
        let text = format!("{HEAD}keep = 1000\nfeatures = [{{ name = 'f', {feature}, over = '1d' }}]");
        let error = compile(&text).unwrap_err().to_string();
        assert!(error.contains(message), "{feature}: {error}");
    }
}
