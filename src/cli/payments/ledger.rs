//! A reference implementation of the rolling features in `cluster/payments.schema.toml`, computed from a list
//! of all of a card's payments.
//!
//! A rolling feature is an aggregate over the card's earlier payments within a time window. This file follows
//! `src/docs/reference/rolling.md` and shares no code with the grid, so the demo can check the grid's values
//! against it.

use embergrid_base::row::Scalar;
use embergrid_types::Timestamp;

use super::{DAY_MS, HOUR_MS, Payment};

/// A payment gets no features if it is more than this much older than the card's newest one.
const LATENESS_MS: i64 = HOUR_MS;
/// The grid's windows are exact for this many of the newest payments.
const EXACT_EVENTS: usize = 64;
/// Beyond those, the start of a window may be off by its length divided by this.
const EDGE_STEPS: i64 = 48;
/// The relative tolerance for sums, which the grid evaluates in a different order.
const ROUNDING: f64 = 1e-9;

/// The direction in which the grid may move the start of a window beyond [`EXACT_EVENTS`].
#[derive(Clone, Copy)]
enum Edge {
    Exact,
    Earlier,
    Later,
}

/// Computes a feature from the payments in its window (oldest first) and the current payment.
type Aggregate = fn(&[Payment], &Payment) -> Scalar<'static>;

/// Each feature's column, window in milliseconds, edge and aggregate.
const FEATURES: [(&str, i64, Edge, Aggregate); 21] = [
    ("count_1h", HOUR_MS, Edge::Earlier, |past, _| count(past.iter())),
    ("count_24h", DAY_MS, Edge::Earlier, |past, _| count(past.iter())),
    ("count_7d", 7 * DAY_MS, Edge::Earlier, |past, _| count(past.iter())),
    ("sum_1h", HOUR_MS, Edge::Earlier, |past, _| Scalar::F64(sum(past))),
    ("sum_24h", DAY_MS, Edge::Earlier, |past, _| Scalar::F64(sum(past))),
    ("sum_7d", 7 * DAY_MS, Edge::Earlier, |past, _| Scalar::F64(sum(past))),
    ("max_7d", 7 * DAY_MS, Edge::Earlier, |past, _| float(amounts(past).reduce(f64::max))),
    ("mean_14d", 14 * DAY_MS, Edge::Earlier, |past, _| float(mean(past))),
    ("stddev_14d", 14 * DAY_MS, Edge::Earlier, |past, _| float(stddev(past))),
    ("small_1h", HOUR_MS, Edge::Earlier, |past, _| count(amounts(past).filter(|amount| *amount < 3.0))),
    ("devices_7d", 7 * DAY_MS, Edge::Exact, |past, _| distinct(past, |one| one.device)),
    ("merchants_24h", DAY_MS, Edge::Exact, |past, _| distinct(past, |one| Some(one.merchant))),
    ("countries_7d", 7 * DAY_MS, Edge::Exact, |past, _| distinct(past, |one| Some(one.country))),
    ("new_merchant", 14 * DAY_MS, Edge::Exact, |past, now| unseen(past, now, |one| Some(one.merchant))),
    ("new_category", 90 * DAY_MS, Edge::Exact, |past, now| {
        unseen(past, now, |one| Some(one.merchant_category))
    }),
    ("new_device", 90 * DAY_MS, Edge::Exact, |past, now| unseen(past, now, |one| one.device)),
    ("first_device", 14 * DAY_MS, Edge::Later, |past, _| {
        past.iter().find_map(|one| one.device).map_or(Scalar::Null, Scalar::I64)
    }),
    ("last_time", 30 * DAY_MS, Edge::Exact, |past, _| {
        last(past, |one| Scalar::Timestamp(Timestamp(one.time)))
    }),
    ("last_country", 30 * DAY_MS, Edge::Exact, |past, _| last(past, |one| Scalar::Str(one.country))),
    ("last_x", 30 * DAY_MS, Edge::Exact, |past, _| last(past, |one| Scalar::I64(one.place[0].into()))),
    ("last_y", 30 * DAY_MS, Edge::Exact, |past, _| last(past, |one| Scalar::I64(one.place[1].into()))),
];

/// The payments of one card, sorted by time. Payments with equal times stay in insertion order.
#[derive(Debug, Default)]
pub(crate) struct Ledger(Vec<Payment>);

impl Ledger {
    pub(crate) fn add(&mut self, payment: Payment) {
        self.0.insert(self.up_to(payment.time), payment);
    }

    /// The exact features of the next payment, by column.
    pub(crate) fn features(&self, payment: &Payment) -> impl Fn(&str) -> Scalar<'static> + use<> {
        let values = FEATURES.map(|(name, window_ms, _, aggregate)| {
            (name, self.aggregate(aggregate, self.up_to(payment.time - window_ms), payment))
        });
        move |column| {
            values.iter().find(|(name, _)| *name == column).map_or(Scalar::Null, |(_, value)| *value)
        }
    }

    /// Whether the `stored` features are valid for the next payment, within the grid's documented precision.
    pub(crate) fn allows<'a>(&self, payment: &Payment, stored: impl Fn(&str) -> Scalar<'a>) -> bool {
        FEATURES.iter().all(|&(name, window_ms, edge, aggregate)| {
            let edge_ms = payment.time - window_ms;
            let step_ms = window_ms / EDGE_STEPS;
            let exact = self.up_to(edge_ms);
            // The other indexes at which the grid's window may start, once it is no longer exact.
            let coarse = match edge {
                _ if self.0.len() - exact <= EXACT_EVENTS => 0..0,
                Edge::Exact => 0..0,
                Edge::Earlier => self.up_to(edge_ms - step_ms)..exact,
                Edge::Later => exact..self.up_to(edge_ms + step_ms),
            };
            let mut starts = [exact].into_iter().chain(coarse);
            starts.any(|start| is_same(stored(name), self.aggregate(aggregate, start, payment)))
        })
    }

    /// Aggregates the payments from index `start` up to the time of `payment`. The result is null if the
    /// payment comes too late to get features.
    fn aggregate(&self, aggregate: Aggregate, start: usize, payment: &Payment) -> Scalar<'static> {
        match self.0.last().map(|newest| newest.time - payment.time) {
            Some(late_ms) if late_ms > LATENESS_MS => Scalar::Null,
            Some(1..) => aggregate(&self.0[start..self.up_to(payment.time)], payment),
            _ => aggregate(&self.0[start..], payment),
        }
    }

    /// The number of payments at or before a time.
    fn up_to(&self, time: i64) -> usize {
        self.0.partition_point(|payment| payment.time <= time)
    }
}

fn is_same(stored: Scalar<'_>, expected: Scalar<'_>) -> bool {
    match (stored, expected) {
        (Scalar::F64(stored), Scalar::F64(expected)) => {
            (stored - expected).abs() <= ROUNDING * expected.max(1.0)
        }
        _ => stored == expected,
    }
}

fn count(items: impl Iterator) -> Scalar<'static> {
    Scalar::I64(items.count() as i64)
}

fn float(value: Option<f64>) -> Scalar<'static> {
    value.map_or(Scalar::Null, Scalar::F64)
}

fn amounts(past: &[Payment]) -> impl Iterator<Item = f64> {
    past.iter().map(|payment| payment.amount)
}

/// Uses `fold`, because `Iterator::sum` returns -0 for an empty input.
fn sum(past: &[Payment]) -> f64 {
    amounts(past).fold(0.0, |sum, amount| sum + amount)
}

fn mean(past: &[Payment]) -> Option<f64> {
    (!past.is_empty()).then(|| sum(past) / past.len() as f64)
}

fn stddev(past: &[Payment]) -> Option<f64> {
    if past.len() < 2 {
        return None;
    }
    let mean = mean(past)?;
    let squares: f64 = amounts(past).map(|amount| (amount - mean) * (amount - mean)).sum();
    Some((squares / (past.len() - 1) as f64).sqrt())
}

fn distinct<T: Ord>(past: &[Payment], of: impl Fn(&Payment) -> Option<T>) -> Scalar<'static> {
    let mut values: Vec<T> = past.iter().filter_map(of).collect();
    values.sort_unstable();
    values.dedup();
    count(values.iter())
}

/// Whether no past payment has the value of the current one; null if the current one has none.
fn unseen<T: Eq>(past: &[Payment], now: &Payment, of: impl Fn(&Payment) -> Option<T>) -> Scalar<'static> {
    match of(now) {
        None => Scalar::Null,
        value => Scalar::Bool(past.iter().all(|payment| of(payment) != value)),
    }
}

fn last(past: &[Payment], of: fn(&Payment) -> Scalar<'static>) -> Scalar<'static> {
    past.last().map_or(Scalar::Null, of)
}
