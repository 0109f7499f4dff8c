//! The rolling feature `slope`: the least-squares slope of a value `y` against another, `x`, which is the
//! event time unless the feature names one.
//!
//! The slope is the co-moment of `x` and `y` divided by that of `x` with itself. Both can be merged from
//! those of two sets of events, so the feature uses a series of [`numbers`]: it has the point of each recent
//! event, and a [`Regression`] for each *tile* of older events that are close in time.
//!
//! Plain sums of products would cancel: the square of an epoch time has 25 digits, and an `f64` keeps 16. So
//! the co-moments are about the means, and are merged by the pairwise update of Chan, Golub and LeVeque
//! (1979). Even a mean of epoch times is rounded too coarsely for events that are milliseconds apart, so each
//! mean is kept relative to one of its own values.

use embergrid_base::row::{Kind, Scalar};
use embergrid_types::Result;

use super::{
    Features,
    numbers::{self, Mergeable, Scan},
    plan::SeriesPlan,
    timeline::Timeline,
};
use crate::expr::RowInput;

/// The mean of some numbers, as one of them plus an offset.
#[derive(Clone, Copy)]
struct Mean {
    origin: f64,
    offset: f64,
}

impl Mean {
    const fn of(number: f64) -> Mean {
        Mean { origin: number, offset: 0.0 }
    }

    /// The amount by which another mean is greater. It is exactly 0 if all their numbers are equal.
    fn distance_to(self, other: Mean) -> f64 {
        (other.origin - self.origin) + (other.offset - self.offset)
    }
}

/// The partial aggregate of some points.
#[derive(Clone, Copy)]
pub(super) struct Regression {
    count: f64,
    x: Mean,
    y: Mean,
    /// The sum of the squared differences of `x` from its mean.
    xx: f64,
    /// The sum of the products of the differences of `x` and of `y` from their means.
    xy: f64,
}

impl Mergeable for Regression {
    const EMPTY: Self = Regression { count: 0.0, x: Mean::of(0.0), y: Mean::of(0.0), xx: 0.0, xy: 0.0 };
    const SAMPLE_BYTES: usize = 2 * size_of::<f64>();

    fn of_event(event: &[u8]) -> Self {
        let Some(point) = event.as_rchunks().1.last_chunk() else { return Self::EMPTY };
        let [y, x] = point.map(f64::from_le_bytes);

        // A null is stored as NaN.
        if x.is_nan() || y.is_nan() {
            return Self::EMPTY;
        }
        Regression { count: 1.0, x: Mean::of(x), y: Mean::of(y), ..Self::EMPTY }
    }

    fn merge(&mut self, other: Self) {
        if other.count == 0.0 {
            return;
        }
        if self.count == 0.0 {
            *self = other;
            return;
        }

        let dx = self.x.distance_to(other.x);
        let dy = self.y.distance_to(other.y);
        let other_share = other.count / (self.count + other.count);
        self.xx += other.xx + dx * dx * self.count * other_share;
        self.xy += other.xy + dx * dy * self.count * other_share;

        self.x.offset += dx * other_share;
        self.y.offset += dy * other_share;
        self.count += other.count;
    }

    fn unpack(tile: &[u8]) -> Self {
        let Some(fields) = tile.as_rchunks().1.last_chunk() else { return Self::EMPTY };
        let [count, x_origin, x_offset, y_origin, y_offset, xx, xy] = fields.map(f64::from_le_bytes);
        let x = Mean { origin: x_origin, offset: x_offset };
        let y = Mean { origin: y_origin, offset: y_offset };
        Regression { count, x, y, xx, xy }
    }

    fn pack(&self, out: &mut Vec<u8>) {
        let Regression { count, x, y, xx, xy } = *self;
        numbers::push_fields([count, x.origin, x.offset, y.origin, y.offset, xx, xy], out);
    }
}

impl Regression {
    /// The slope for a feature of this series; null unless there are two different `x`.
    pub(super) fn slope(&self, series: &SeriesPlan) -> Scalar<'static> {
        if self.xx == 0.0 {
            return Scalar::Null;
        }

        // Times are stored in milliseconds, and their slope is per second.
        let is_time = series.of.get(1).is_none_or(|x| x.kind() == Some(Kind::Timestamp));
        let unit = if is_time { 1_000.0 } else { 1.0 };
        Scalar::F64(self.xy / self.xx * unit)
    }
}

/// The packed point of a row with the event time `time`: `y`, and then `x`.
#[inline(never)]
pub(super) fn sample(series: &SeriesPlan, row: &RowInput<'_>, time: i64) -> Result<[[u8; 8]; 2]> {
    let mut point = [f64::NAN, time as f64];
    for (coordinate, expr) in point.iter_mut().zip(&series.of) {
        *coordinate = expr.with_scalar(row, numbers::of)?;
    }
    Ok(point.map(f64::to_le_bytes))
}

/// Adds the features of a series of points to `out`, for windows that end at `until`. Returns whether they
/// are left out, because a tile has events on both sides of that time.
#[inline(never)]
pub(super) fn read(series: &SeriesPlan, timeline: &Timeline<'_>, until: i64, out: &mut Features<'_>) -> bool {
    // The features are ordered by the length of their windows, so one scan serves them all.
    let Some(mut scan) = Scan::<Regression>::new(timeline, until) else { return true };
    for feature in &series.features {
        out.push(feature.column, scan.back_to(until - feature.window_ms).slope(series));
    }
    false
}
