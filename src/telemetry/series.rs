//! Counters, gauges and histograms that many threads update.
//!
//! The `metrics` crate's exporter keeps every sample of a histogram until the next scrape, and reads the
//! clock for each. That is too expensive, and unbounded, at a million operations a second. These types are
//! fixed arrays of atomics.

use std::{
    fmt::{self, Write},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// A time series: a family has one for each set of label values.
pub(super) trait Series {
    /// The type as Prometheus names it.
    const TYPE: &'static str;

    /// Writes the sample lines. `labels` is empty or `a="b",c="d"`.
    fn write(&self, out: &mut String, name: &str, labels: &str) -> fmt::Result;
}

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Adds `amount`.
    #[inline]
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }

    /// Copies a total that is counted elsewhere.
    pub(super) fn mirror(&self, total: u64) {
        self.0.store(total, Relaxed);
    }

    /// The current total.
    pub fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl Series for Counter {
    const TYPE: &'static str = "counter";

    fn write(&self, out: &mut String, name: &str, labels: &str) -> fmt::Result {
        line(out, name, "", labels, self.value())
    }
}

/// A monotonic counter of time, which is exported in seconds.
#[derive(Debug, Default)]
pub struct TimeCounter {
    total_us: AtomicU64,
}

impl TimeCounter {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Copies a total that is counted elsewhere.
    pub fn mirror(&self, total: Duration) {
        self.total_us.store(total.as_micros() as u64, Relaxed);
    }
}

impl Series for TimeCounter {
    const TYPE: &'static str = "counter";

    fn write(&self, out: &mut String, name: &str, labels: &str) -> fmt::Result {
        line(out, name, "", labels, self.total_us.load(Relaxed) as f64 / 1e6)
    }
}

/// A gauge with a fraction. It stores the bits of an `f64`, for which there is no atomic type.
#[derive(Debug, Default)]
pub struct FloatGauge(AtomicU64);

impl FloatGauge {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Sets the value.
    pub fn set(&self, value: f64) {
        self.0.store(value.to_bits(), Relaxed);
    }
}

impl Series for FloatGauge {
    const TYPE: &'static str = "gauge";

    fn write(&self, out: &mut String, name: &str, labels: &str) -> fmt::Result {
        line(out, name, "", labels, f64::from_bits(self.0.load(Relaxed)))
    }
}

/// A value that can go up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Sets the level.
    #[inline]
    pub fn set(&self, level: u64) {
        self.0.store(level, Relaxed);
    }

    /// Raises the level by one.
    pub fn rise(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    /// Lowers the level by one; pairs with [`rise`](Self::rise).
    pub fn fall(&self) {
        self.0.fetch_sub(1, Relaxed);
    }

    /// The level.
    pub fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl Series for Gauge {
    const TYPE: &'static str = "gauge";

    fn write(&self, out: &mut String, name: &str, labels: &str) -> fmt::Result {
        line(out, name, "", labels, self.value())
    }
}

/// The bucket bounds of a histogram, and the conversion from recorded to exported units.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    /// Inclusive upper bounds in ascending order. A last, unbounded bucket follows.
    pub(super) bounds: &'static [u64],
    /// Recorded units per exported unit: 1,000,000 for microseconds exported as seconds.
    pub(super) per_shown: f64,
}

/// Recorded in microseconds and exported in seconds: 10 us to 10 s.
pub(super) const DURATION: Scale = Scale {
    bounds: &[
        10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000,
        1_000_000, 2_000_000, 5_000_000, 10_000_000,
    ],
    per_shown: 1e6,
};

/// Like [`DURATION`], from 1 ms to 5 s in steps of about a fifth, for rare events whose tail latency matters.
pub(super) const FINE_DURATION: Scale = Scale {
    bounds: &[
        1_000, 1_500, 2_000, 2_500, 3_000, 4_000, 5_000, 6_000, 7_500, 9_000, 11_000, 13_000, 16_000, 20_000,
        24_000, 30_000, 36_000, 43_000, 52_000, 62_000, 75_000, 90_000, 110_000, 130_000, 160_000, 200_000,
        240_000, 300_000, 400_000, 500_000, 750_000, 1_000_000, 2_000_000, 5_000_000,
    ],
    per_shown: 1e6,
};

/// Rows of a batch.
pub(super) const ROWS: Scale =
    Scale { bounds: &[1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 2_048, 4_096], per_shown: 1.0 };

impl Scale {
    /// The bucket that `value` falls into; the last one has no bound.
    pub(super) fn bucket(&self, value: u64) -> usize {
        self.bounds.partition_point(|bound| *bound < value)
    }

    /// The number of buckets.
    pub(super) const fn buckets(&self) -> usize {
        self.bounds.len() + 1
    }
}

/// A distribution over fixed buckets.
#[derive(Debug)]
pub struct Histogram {
    scale: Scale,
    /// The number of values in each bucket, without those of the buckets before it.
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl Histogram {
    /// An empty distribution.
    pub(super) fn new(scale: Scale) -> Self {
        let counts = (0..scale.buckets()).map(|_| AtomicU64::new(0)).collect();
        Histogram { scale, counts, sum: AtomicU64::new(0) }
    }

    /// Records `value`, in the unit of its scale: microseconds for a duration.
    pub fn record(&self, value: u64) {
        self.add(self.scale.bucket(value), 1, value);
    }

    /// Records `value` as often as `count` says.
    pub fn record_many(&self, value: u64, count: u64) {
        self.add(self.scale.bucket(value), count, value.saturating_mul(count));
    }

    /// The number of values in a bucket.
    pub(super) fn count(&self, bucket: usize) -> u64 {
        self.counts.get(bucket).map_or(0, |count| count.load(Relaxed))
    }

    /// Adds `count` values that fall into `bucket` and total `sum`.
    pub(super) fn add(&self, bucket: usize, count: u64, sum: u64) {
        if let Some(cell) = self.counts.get(bucket) {
            cell.fetch_add(count, Relaxed);
            self.sum.fetch_add(sum, Relaxed);
        }
    }
}

impl Series for Histogram {
    const TYPE: &'static str = "histogram";

    fn write(&self, out: &mut String, name: &str, labels: &str) -> fmt::Result {
        // `le` is appended to the other labels, if there are any.
        let comma = if labels.is_empty() { "" } else { "," };

        // Prometheus's buckets are cumulative: each counts all values up to its bound, `le`.
        let mut total = 0;
        for (index, count) in self.counts.iter().enumerate() {
            total += count.load(Relaxed);
            let bound = match self.scale.bounds.get(index) {
                Some(bound) => (*bound as f64 / self.scale.per_shown).to_string(),
                None => "+Inf".to_owned(),
            };
            line(out, name, "_bucket", &format!("{labels}{comma}le=\"{bound}\""), total)?;
        }

        line(out, name, "_sum", labels, self.sum.load(Relaxed) as f64 / self.scale.per_shown)?;
        line(out, name, "_count", labels, total)
    }
}

/// Writes one sample line, such as `name_suffix{a="b"} 1`.
pub(super) fn line(
    out: &mut String,
    name: &str,
    suffix: &str,
    labels: &str,
    value: impl fmt::Display,
) -> fmt::Result {
    match labels {
        "" => writeln!(out, "{name}{suffix} {value}"),
        _ => writeln!(out, "{name}{suffix}{{{labels}}} {value}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_histogram_counts_upwards_through_its_buckets() {
        let scale = Scale { bounds: &[10, 1_000], per_shown: 1e3 };
        let histogram = Histogram::new(scale);
        for value in [3, 10, 11, 5_000] {
            histogram.record(value);
        }
        let mut out = String::new();
        histogram.write(&mut out, "x", "k=\"put\"").expect("a String");
        assert_eq!(
            out,
            "x_bucket{k=\"put\",le=\"0.01\"} 2\n\
             x_bucket{k=\"put\",le=\"1\"} 3\n\
             x_bucket{k=\"put\",le=\"+Inf\"} 4\n\
             x_sum{k=\"put\"} 5.024\n\
             x_count{k=\"put\"} 4\n"
        );
    }
}
