//! Slopes against the closed formula, computed exactly in integers.

use super::*;

/// 15 January 2027, in milliseconds since the Unix epoch.
const EPOCH_MS: i64 = 1_800_000_000_000;
const N: usize = 5;

/// An entity with the slopes of `x` over one window.
struct Trend {
    entity: Entity,
    window_ms: i64,
    /// By time, then in the order of admission.
    events: Vec<(i64, Option<i64>)>,
}

impl Trend {
    fn new(window_ms: i64) -> Self {
        let slope = format!("agg = 'slope', over = '{window_ms}ms'");
        let text = format!(
            "{HEAD}features = [
                {{ name = 'trend', {slope}, of = 'x' }},
                {{ name = 'recent', {slope}, of = 'x', events = {N} }},
                {{ name = 'gain', {slope}, of = 'cast(x AS bigint) % 7', against = 'x' }},
            ]"
        );
        Trend { entity: Entity::of(compile(&text).unwrap()), window_ms, events: Vec::new() }
    }

    fn add(&mut self, time: i64, x: Option<i64>) {
        self.entity.add(time, x.map(|x| x as f64));
        self.events.insert(self.events.partition_point(|event| event.0 <= time), (time, x));
    }

    /// Asserts that the features at a time are those of the list.
    fn check(&self, time: i64) {
        let within = self.events.iter().filter(|(at, _)| (0..self.window_ms).contains(&(time - at)));
        let within = Vec::from_iter(within.copied());
        let newest = &within[within.len().saturating_sub(N)..];
        let per_second = |events: &[(i64, Option<i64>)]| {
            exact_slope(events.iter().filter_map(|&(at, x)| Some((at, x?)))).map(|slope| slope * 1_000.0)
        };
        let gain = exact_slope(within.iter().filter_map(|event| event.1).map(|x| (x, x % 7)));

        let Entity { plan, state, .. } = &self.entity;
        let features = plan.features(WindowState(state), usize::MAX, Timestamp(time), None);
        for (name, expected) in
            [("trend", per_second(&within)), ("recent", per_second(newest)), ("gain", gain)]
        {
            let read = features.get(plan.schema.column(name).unwrap()).unwrap().as_f64();
            let is_right = match (read, expected) {
                (Some(read), Some(expected)) => (read - expected).abs() <= 1e-11 * expected.abs().max(1.0),
                _ => read == expected,
            };
            assert!(is_right, "`{name}` at {time} is {read:?}, not {expected:?}");
        }
    }
}

/// The least-squares slope of points `(x, y)`; none without two different `x`.
fn exact_slope(points: impl Iterator<Item = (i64, i64)>) -> Option<f64> {
    let points = Vec::from_iter(points.map(|(x, y)| (i128::from(x), i128::from(y))));
    let sum = |term: fn(i128, i128) -> i128| points.iter().map(|&(x, y)| term(x, y)).sum::<i128>();

    let n = points.len() as i128;
    let xy = n * sum(|x, y| x * y) - sum(|x, _| x) * sum(|_, y| y);
    let xx = n * sum(|x, _| x * x) - sum(|x, _| x).pow(2);
    (xx != 0).then(|| xy as f64 / xx as f64)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Times and values are large and close together, which would ruin sums of products. Many are equal.
    #[test]
    fn slopes_of_few_events_are_exact(
        events in prop::collection::vec((-4..4i64, prop::option::weighted(0.8, 0..9i64)), 1..60),
        window_ms in prop::sample::select(vec![3, 20, 2_160 * HOUR]),
    ) {
        let mut trend = Trend::new(window_ms);
        let mut newest = EPOCH_MS;
        for (step, x) in events {
            let time = newest + step;
            trend.check(time);
            trend.add(time, x.map(|x| 1_000_000_000_000 + x));
            newest = newest.max(time);
        }
    }
}

#[test]
fn a_slope_covers_the_events_in_tiles() {
    let mut trend = Trend::new(24 * HOUR);
    for i in 0..1_000i64 {
        let late = if i % 7 == 0 { i * 7_919 % HOUR } else { 0 };
        let time = EPOCH_MS + i * 60_000 - late;
        if i % 49 == 0 || i % 97 == 0 {
            trend.check(time);
        }
        trend.add(time, (i % 11 != 0).then_some(i * i / 10));
    }

    // The points alone would take 20 bytes each, in each of two series.
    let bytes = trend.entity.state.len();
    assert!(bytes < 15_000 && bytes <= trend.entity.plan.max_window_state_bytes(), "{bytes} bytes");
}

#[test]
fn slopes_that_cannot_work_are_rejected() {
    for (feature, message) in [
        ("agg = 'slope'", "`slope` needs a value"),
        ("agg = 'slope', of = 'time'", "`slope` does not take `time`"),
        ("agg = 'slope', of = 'x', against = 'card'", "`slope` does not take `card`"),
        ("agg = 'slope', of = 'x', half_life = '1h'", "`slope` takes no `half_life`"),
        ("agg = 'mean', of = 'x', against = 'x'", "`mean` takes no `against`"),
    ] {
        let text = format!("{HEAD}features = [{{ name = 'f', {feature}, over = '1d' }}]");
        let error = compile(&text).unwrap_err().to_string();
        assert!(error.contains(message), "{feature}: {error}");
    }
}
