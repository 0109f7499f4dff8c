//! Exponentially decayed count, sum and mean, over a series of [`numbers`] without nulls.
//!
//! An event's weight halves with each half-life of its age. Weights multiply, so a tile (the summary of older
//! events that are close in time) holds their weighted sums as of its last event. It loses no precision,
//! however short the half-life is.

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

/// The decayed aggregate of a window, as of its end. `None` if a tile has events on both sides of that end:
/// leaving the tile out would lose the window's newest events, which weigh the most.
pub(super) fn read(
    aggregate: Aggregate,
    half_life_ms: i64,
    timeline: &Timeline<'_>,
    window: Window,
) -> Option<Scalar<'static>> {
    if numbers::tiles(timeline).any(|tile| (tile.first..tile.last).contains(&window.until)) {
        return None;
    }

    // The events and the tiles in the window, with each event as a tile of its own.
    let parts = || {
        let events = numbers::events(timeline).map(|(time, number)| Tile::of(time, number));
        events.chain(numbers::tiles(timeline)).filter(|part| window.contains(part.last))
    };
    Some(self::aggregate(aggregate, half_life_ms, parts, window.until))
}

/// The decayed aggregate of the tiles that `parts` lists, as of the time `until`.
pub(super) fn aggregate<I: Iterator<Item = Tile>>(
    aggregate: Aggregate,
    half_life_ms: i64,
    parts: impl Fn() -> I,
    until: i64,
) -> Scalar<'static> {
    // Sum with weights relative to the newest event. These add up to at least 1, so the mean is defined even
    // if the events are so old that their weights at the window's end underflow to 0.
    let newest = parts().map(|part| part.last).max().unwrap_or(until);
    let mut count = 0.0;
    let mut sum = 0.0;
    for part in parts() {
        let weighted = part.summary.weighted(weight(newest - part.last, half_life_ms));
        count += weighted.count;
        sum += weighted.sum;
    }

    let as_of_end = |total: f64| Scalar::F64(scale(total, weight(until - newest, half_life_ms)));
    match aggregate {
        Aggregate::Mean if count == 0.0 => Scalar::Null,
        Aggregate::Mean => Scalar::F64(sum / count),
        Aggregate::Sum => as_of_end(sum),
        _ => as_of_end(count),
    }
}

/// Multiplies a number by a weight. An infinite number stays infinite, where a weight that has underflowed to
/// 0 would make it NaN.
pub(super) fn scale(number: f64, weight: f64) -> f64 {
    if number.is_finite() { number * weight } else { number }
}
