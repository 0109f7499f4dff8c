//! Exponentially decayed count, sum and mean, over a series of [`numbers`] without nulls.
//!
//! An event's weight halves with each half-life of its age. Weights multiply, so a tile holds the sums of its
//! events as of its last one and loses no precision, however short the half-life is.

use embergrid_base::row::{Scalar, rolling_file::Aggregate};

use super::{
    numbers::{self, Tile},
    timeline::{Timeline, Window},
};

/// The weight of an event of this age. `libm` gives the same bits on every machine, which replicas rely on;
/// `f64::exp2` does not.
pub(super) fn weight(age_ms: i64, half_life_ms: i64) -> f64 {
    libm::exp2(-(age_ms as f64) / half_life_ms as f64)
}

/// The decayed aggregate of a window, as of its end. None if a tile has events on both sides of that end: the
/// heaviest would be lost.
pub(super) fn read(
    aggregate: Aggregate,
    half_life_ms: i64,
    timeline: &Timeline<'_>,
    window: Window,
) -> Option<Scalar<'static>> {
    if numbers::tiles(timeline).any(|tile| (tile.first..tile.last).contains(&window.until)) {
        return None;
    }
    let parts = || {
        let events = numbers::events(timeline).map(|(time, number)| Tile::of(time, number));
        events.chain(numbers::tiles(timeline)).filter(|part| window.contains(part.last))
    };
    // Relative to the newest event the weights sum to 1 at least, so the mean outlasts their underflow.
    let newest = parts().map(|part| part.last).max().unwrap_or(window.until);
    let mut count = 0.0;
    let mut sum = 0.0;
    for part in parts() {
        let weighted = part.summary.weighted(weight(newest - part.last, half_life_ms));
        (count, sum) = (count + weighted.count, sum + weighted.sum);
    }
    let as_of_end = |total: f64| Scalar::F64(scale(total, weight(window.until - newest, half_life_ms)));
    Some(match aggregate {
        Aggregate::Mean if count == 0.0 => Scalar::Null,
        Aggregate::Mean => Scalar::F64(sum / count),
        Aggregate::Sum => as_of_end(sum),
        _ => as_of_end(count),
    })
}

/// A number times a weight. An infinite one stays so where the weight has underflowed to 0.
pub(super) fn scale(number: f64, weight: f64) -> f64 {
    if number.is_finite() { number * weight } else { number }
}
