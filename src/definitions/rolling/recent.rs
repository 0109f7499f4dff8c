//! The series (the packed events of one entity) for rolling features that read only the newest `n` events of
//! their window: those with `events = n`, and `sequence`. It keeps single events, packed as in [`values`],
//! and a read aggregates them again. So every aggregate is exact.
//!
//! A *late* event, which arrives after newer ones, needs the `n` events before its own time. So the series
//! keeps all events that a late one can still fall between, and `n` before those. If they are too many, a
//! *gap* marker takes the place of the oldest. A feature that reaches the gap is missing: it is never
//! computed from fewer events, or from other ones.
//!
//! An event whose value is null is one of the `n`, as a row is in a SQL window frame. So unlike other series,
//! this one stores nulls. The bytes that it stores of an event are the event's *sample*.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use std::collections::BTreeSet;

use embergrid_base::{
    mutant::Mutant,
    row::{
        Scalar,
        rolling_file::{Aggregate, Arguments},
    },
};
use embergrid_types::Result;

use super::{
    Event, Features, decay,
    event::{MAX_SAMPLE_BYTES, push_sample, too_long},
    layout::SampleKind,
    numbers::{self, Mergeable, Tile},
    plan::{FeaturePlan, SeriesPlan},
    quantile, sequence, set,
    slope::{self, Regression},
    timeline::{Sample, Timeline, Window, push_section},
    values,
};
use crate::expr::RowInput;

/// The marker that ends a series which has dropped events up to the marker's time. It cannot be mistaken for
/// the sample of an event, which is longer, ends with one of the flags below, or is empty once erased.
const GAP: &[u8] = &[0];

/// The last byte of the sample of a hash or a copied value. It tells a null from an empty text.
const PRESENT: u8 = 1;
const NULL: u8 = 2;

/// Appends to `event` what a series takes from a row. `provenance` is the row's packed provenance, if the
/// series stores it.
#[inline(never)]
pub(super) fn sample(
    series: &SeriesPlan,
    kind: SampleKind,
    row: &RowInput<'_>,
    provenance: Option<&[u8]>,
    event: &mut Vec<u8>,
) -> Result<()> {
    let mut sample = Vec::new();
    if let Some(provenance) = provenance {
        push_section(&mut sample, |sample| sample.extend_from_slice(provenance));
    }

    match (kind, series.of.first()) {
        // For a plain count, every event has the number 1.
        (_, None) => sample.extend(1_f64.to_le_bytes()),
        (SampleKind::Number, Some(expr)) => sample.extend(expr.with_scalar(row, numbers::of)?.to_le_bytes()),
        (SampleKind::Point, Some(_)) => {
            sample.extend(slope::sample(series, row, Event(event).time())?.as_flattened());
        }
        (SampleKind::Hash, Some(expr)) => {
            let hash =
                expr.with_scalar(row, |value| values::pack(value, |packed| packed.map(set::sample)))?;
            push_nullable(hash.as_ref().map(|hash| &hash[..]), &mut sample);
        }
        (SampleKind::Value, Some(expr)) => {
            let value = expr.with_scalar(row, |value| values::pack(value, |packed| packed.map(Vec::from)))?;
            if let Some(value) = &value
                && value.len() > MAX_SAMPLE_BYTES
            {
                return Err(too_long(expr.text(), value.len()));
            }
            push_nullable(value.as_deref(), &mut sample);
        }
        (SampleKind::Elements, Some(_)) => {
            for expr in &series.of {
                sample.extend(sequence::element(expr, row)?);
            }
        }
    }

    push_sample(event, Some(&sample));
    Ok(())
}

/// Ends a sample with a value that may be null.
fn push_nullable(value: Option<&[u8]>, sample: &mut Vec<u8>) {
    sample.extend_from_slice(value.unwrap_or_default());
    sample.push(if value.is_some() { PRESENT } else { NULL });
}

/// The sample of a hash or a copied value without its flag; `None` for a null. An erased sample stays empty.
pub(super) fn unless_null(sample: &[u8]) -> Option<&[u8]> {
    match sample {
        [.., NULL] => None,
        [value @ .., _] => Some(value),
        [] => Some(sample),
    }
}

/// The most events that a series keeps for features of `n` events.
pub(super) fn max_events(timeline: &Timeline<'_>, n: usize) -> usize {
    timeline.max_exact() + n
}

/// Appends the series in `timeline` to `out`, with the sample added. The result is packed for the newest time
/// and the lateness of `next`.
pub(super) fn fold<'a>(
    n: usize,
    timeline: &Timeline<'a>,
    next: &Timeline<'_>,
    mut sample: Option<Sample<'a>>,
    out: &mut Vec<u8>,
) {
    let mut rest = timeline.bytes;
    let mut kept = 0;
    let mut settled = 0;

    // An event is settled once no late event can precede it. No window ends before a settled event, so none
    // needs more than `n` of those.
    while settled < n
        && let Some(event) = values::take_merged(timeline, &mut rest, &mut sample, next.floor())
    {
        if event.value == GAP || kept == max_events(next, n) {
            values::push(Sample { value: GAP, ..event }, next, out);
            return;
        }

        values::push(event, next, out);
        kept += 1;
        if event.time <= next.settled() || Mutant::SequencesIgnoreLateness.is_on() {
            settled += 1;
        }
    }
}

/// The newest `n` events of a window, newest first; none if the series has dropped one that may be among
/// them.
fn newest<'a>(timeline: &Timeline<'a>, window: Window, n: usize) -> Option<Vec<Sample<'a>>> {
    let mut rest = timeline.bytes;
    let mut events = Vec::with_capacity(n);
    while events.len() < n
        && let Some(event) = values::take(timeline, &mut rest)
        && event.time > window.after
    {
        if event.value == GAP {
            return None;
        }
        if event.time <= window.until {
            events.push(event);
        }
    }
    Some(events)
}

/// Adds the features of a series to `out`, over the newest `n` events of the windows that end at `until`.
/// Missing ones are left out. Returns whether one is missing because it reaches the gap.
#[inline(never)]
pub(super) fn read<'a>(
    series: &SeriesPlan,
    n: usize,
    kind: SampleKind,
    timeline: &Timeline<'a>,
    until: i64,
    row: Option<&RowInput<'_>>,
    out: &mut Features<'a>,
) -> bool {
    let is_traced = timeline.series.is_traced;
    let mut lacks_events = false;
    for feature in &series.features {
        let window = Window { after: until - feature.window_ms, until };
        let Some(events) = newest(timeline, window, n) else {
            lacks_events = true;
            continue;
        };
        let mut values = events.iter().filter_map(|event| unless_null(event.value));

        match (kind, feature.aggregate) {
            (SampleKind::Number, _) => out.push(feature.column, of_numbers(feature, &events, until)),
            (SampleKind::Point, _) => out.push(feature.column, merged::<Regression>(&events).slope(series)),
            (SampleKind::Hash, Some(Aggregate::Unseen)) => {
                let lacks = |hash: &[u8]| Some(values.all(|seen| seen != hash));
                out.push_known(feature.column, row.and_then(|row| series.is_unseen(row, lacks)));
            }
            (SampleKind::Hash, _) => {
                let distinct: BTreeSet<&[u8]> = values.collect();
                out.push(feature.column, Scalar::I64(distinct.len() as i64));
            }
            (SampleKind::Value, Some(Aggregate::First)) => {
                feature.push_copy(values.next_back(), is_traced, out);
            }
            (SampleKind::Value, Some(Aggregate::Last)) => feature.push_copy(values.next(), is_traced, out),
            (SampleKind::Value | SampleKind::Elements, _) => {
                sequence::read(feature, n, &events, is_traced, out)
            }
        }
    }
    lacks_events
}

/// The value of a feature over events whose samples are numbers, for a window that ends at `until`.
fn of_numbers(feature: &FeaturePlan, events: &[Sample<'_>], until: i64) -> Scalar<'static> {
    let number = |event: &Sample<'_>| numbers::unpack(event.value);

    match feature.arguments {
        Arguments::Quantile(q) => {
            let mut known: Vec<f64> = events.iter().map(number).filter(|number| !number.is_nan()).collect();
            quantile::interpolate(&mut known, q.into()).map_or(Scalar::Null, Scalar::F64)
        }
        Arguments::HalfLife(half_life_ms) => {
            let parts = || {
                let known = events.iter().filter(|event| !number(event).is_nan());
                known.map(|event| Tile::of(event.time, number(event)))
            };
            decay::aggregate(feature.aggregate.unwrap_or(Aggregate::Count), half_life_ms, parts, until)
        }
        _ => feature.of_summary(&merged(events)).unwrap_or(Scalar::Null),
    }
}

/// The summary of some events.
fn merged<S: Mergeable>(events: &[Sample<'_>]) -> S {
    let mut summary = S::EMPTY;
    for event in events {
        summary.merge(S::of_event(event.value));
    }
    summary
}
