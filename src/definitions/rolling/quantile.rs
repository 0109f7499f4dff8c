//! The rolling feature `quantile`: exact quantiles of the newest events of a window.
//!
//! It reads a series of [`numbers`], the packed values of one entity's events. Such a series keeps its newest
//! events one by one, and merges older ones into *tiles*. A tile has lost the single values, so a quantile
//! reads only a fixed number of the newest events.

use embergrid_base::row::Scalar;

use super::{
    numbers,
    timeline::{Timeline, Window},
};

/// The quantile `q` of the values of a window's newest `keep` events; null without values. `None` if one of
/// those events may be in a tile.
pub(super) fn read(q: f64, keep: usize, timeline: &Timeline<'_>, window: Window) -> Option<Scalar<'static>> {
    let mut values = Vec::new();
    // No event after this time may be in a tile. It is the window's old edge until `keep` events are found.
    let mut needed_after = window.after;
    let events = numbers::events(timeline).filter(|(time, _)| window.contains(*time));
    for ((time, number), count) in events.take(keep).zip(1..) {
        // A null, stored as NaN, counts as an event but has no value.
        if !number.is_nan() {
            values.push(number);
        }
        if count == keep {
            // A tile may have events of this same time. They were admitted earlier, so they are not needed.
            needed_after = time;
        }
    }

    if numbers::tiles(timeline).any(|tile| tile.last > needed_after && tile.first <= window.until) {
        return None;
    }
    Some(interpolate(&mut values, q).map_or(Scalar::Null, Scalar::F64))
}

/// Linear interpolation between the two nearest ranks: definition 7 of Hyndman and Fan (1996). It reorders
/// the values, and returns `None` if there are none.
pub(super) fn interpolate(values: &mut [f64], q: f64) -> Option<f64> {
    let rank = q * values.len().checked_sub(1)? as f64;
    let (_, &mut lower, greater) = values.select_nth_unstable_by(rank as usize, f64::total_cmp);
    let upper = greater.iter().copied().min_by(f64::total_cmp);

    let fraction = rank.fract();
    match upper {
        Some(upper) if fraction > 0.0 && upper > lower => Some(lower * (1.0 - fraction) + upper * fraction),
        _ => Some(lower),
    }
}
