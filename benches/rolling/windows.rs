//! The 12 features: as the grid is told them, and as a client computes them.

pub(crate) const HOUR_MS: i64 = 3_600_000;
pub(crate) const DAY_MS: i64 = 24 * HOUR_MS;
pub(crate) const WEEK_MS: i64 = 7 * DAY_MS;

/// The features in a schema file.
pub(crate) const DEFINITIONS: &str = r#"
    { name = "count", agg = "count", over = ["1h", "24h", "7d"] },
    { name = "sum", agg = "sum", of = "amount", over = ["1h", "24h", "7d"] },
    { name = "small_1h", agg = "count", where = "amount < 3", over = "1h" },
    { name = "merchants_24h", agg = "distinct", of = "merchant", over = "24h" },
    { name = "countries_7d", agg = "distinct", of = "country", over = "7d" },
    { name = "max_7d", agg = "max", of = "amount", over = "7d" },
    { name = "mean_7d", agg = "mean", of = "amount", over = "7d" },
    { name = "stddev_7d", agg = "stddev", of = "amount", over = "7d" },
"#;

/// Each feature's column, and the model's input that is made from it.
pub(crate) const NAMES: [(&str, &str); 12] = [
    ("count_1h", "count_1h"),
    ("count_24h", "count_24h"),
    ("count_7d", "count_7d"),
    ("sum_1h", "sum_1h"),
    ("sum_24h", "sum_24h"),
    ("sum_7d", "sum_7d"),
    ("small_1h", "small_1h"),
    ("merchants_24h", "merchants_24h"),
    ("countries_7d", "countries_7d"),
    ("max_7d", "max_7d"),
    ("mean_7d", "amount_to_mean"),
    ("stddev_7d", "amount_deviation"),
];

/// In the order of [`NAMES`]; NaN is null.
pub(crate) type Features = [f64; 12];

/// What the windows need of a payment.
#[derive(Clone, Copy)]
pub(crate) struct Event {
    pub(crate) time: i64,
    pub(crate) amount: f64,
    pub(crate) merchant: i32,
    pub(crate) country: i32,
}

/// The features at a time, from a card's events up to then, oldest first.
pub(crate) fn features(events: &[Event], time: i64) -> Features {
    let [hour, day, week] = [HOUR_MS, DAY_MS, WEEK_MS]
        .map(|window| &events[events.partition_point(|event| event.time <= time - window)..]);
    let sum = |events: &[Event]| events.iter().map(|event| event.amount).sum::<f64>();
    let count = week.len() as f64;
    let mean = sum(week) / count;
    let squares: f64 = week.iter().map(|event| (event.amount - mean).powi(2)).sum();
    [
        hour.len() as f64,
        day.len() as f64,
        count,
        sum(hour),
        sum(day),
        sum(week),
        hour.iter().filter(|event| event.amount < 3.0).count() as f64,
        distinct(day.iter().map(|event| event.merchant).collect()),
        distinct(week.iter().map(|event| event.country).collect()),
        week.iter().map(|event| event.amount).fold(f64::NAN, f64::max),
        mean,
        if count > 1.0 { (squares / (count - 1.0)).sqrt() } else { f64::NAN },
    ]
}

fn distinct(mut values: Vec<i32>) -> f64 {
    values.sort_unstable();
    values.dedup();
    values.len() as f64
}
