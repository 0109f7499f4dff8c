//! Quantiles of the newest events of a window, over a series of [`numbers`].

use embergrid_base::row::Scalar;

use super::{
    numbers,
    timeline::{Timeline, Window},
};

/// The quantile `q` of the values of a window's newest `keep` events; null without values. None if one of
/// those may be in a tile.
pub(super) fn read(q: f64, keep: usize, timeline: &Timeline<'_>, window: Window) -> Option<Scalar<'static>> {
    let mut values = Vec::new();
    let mut after = window.after;
    let events = numbers::events(timeline).filter(|(time, _)| window.contains(*time));
    for ((time, number), count) in events.take(keep).zip(1..) {
        values.extend((!number.is_nan()).then_some(number));
        if count == keep {
            // Of equal times, those in tiles were admitted earlier.
            after = time;
        }
    }
    if numbers::tiles(timeline).any(|tile| tile.last > after && tile.first <= window.until) {
        return None;
    }
    Some(interpolate(&mut values, q).map_or(Scalar::Null, Scalar::F64))
}

/// Linear interpolation between the two nearest ranks: definition 7 of Hyndman and Fan (1996). It reorders
/// the values.
fn interpolate(values: &mut [f64], q: f64) -> Option<f64> {
    let rank = q * values.len().checked_sub(1)? as f64;
    let (_, &mut lower, greater) = values.select_nth_unstable_by(rank as usize, f64::total_cmp);
    Some(match greater.iter().copied().min_by(f64::total_cmp) {
        Some(upper) if rank.fract() > 0.0 && upper > lower => {
            lower * (1.0 - rank.fract()) + upper * rank.fract()
        }
        _ => lower,
    })
}
