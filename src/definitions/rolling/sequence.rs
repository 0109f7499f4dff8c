//! The series (the packed events of one entity) for `sequence`, a rolling feature whose value is a vector
//! with the values of a window's newest `n` events. Each event's values are stored as `f32`, packed as in
//! [`values`].
//!
//! A *late* event, which arrives after newer ones, needs the `n` events before its own time. So the series
//! keeps all events that a late one can still fall between, and `n` before those. If they are too many, a
//! *gap* marker takes the place of the oldest. A sequence that reaches the gap is missing: it is never
//! shortened, or filled with other events.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{Scalar, rolling_file::Arguments},
};

use super::{
    Features,
    features::Assembled,
    plan::FeaturePlan,
    provenance::{self, Tag},
    timeline::{Sample, Timeline, Window},
    values,
};

/// The marker that ends a series which has dropped events up to the marker's time. It cannot be mistaken for
/// the sample of an event, which is longer, or empty once erased.
const GAP: &[u8] = &[0];

/// A value as a packed element. Null is NaN, and all NaN have the same bits.
pub(super) fn element(value: Scalar<'_>) -> [u8; 4] {
    value.as_f32().filter(|number| !number.is_nan()).unwrap_or(f32::NAN).to_le_bytes()
}

/// The most events that a series keeps for sequences of `n`.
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

/// The samples of the newest `n` events of a window, newest first; none if the series has dropped one that
/// may be among them.
fn newest<'a>(timeline: &Timeline<'a>, window: Window, n: usize) -> Option<Vec<&'a [u8]>> {
    let mut rest = timeline.bytes;
    let mut samples = Vec::with_capacity(n);
    while samples.len() < n
        && let Some(event) = values::take(timeline, &mut rest)
        && event.time > window.after
    {
        if event.value == GAP {
            return None;
        }
        if event.time <= window.until {
            samples.push(event.value);
        }
    }
    Some(samples)
}

/// Builds a vector of `bytes` bytes from samples that are given newest first. Returns its elements, oldest
/// first and padded at the front, and its provenance: the tags of the entities that the values came from,
/// each once, by which an erasure finds them. `None` if one of the samples is erased.
fn assemble(samples: &[&[u8]], is_traced: bool, bytes: usize, pad: f32) -> Option<(Vec<u8>, Vec<u8>)> {
    // Begin with only padding, and overwrite it from the end.
    let mut elements = pad.to_le_bytes().repeat(bytes / size_of::<f32>());
    let mut free = &mut elements[..];
    let mut tags = Vec::new();
    for sample in samples {
        let (provenance, values) = if is_traced { provenance::split(sample)? } else { (&[][..], *sample) };
        let start = free.len().checked_sub(values.len())?;
        free.split_off_mut(start..)?.copy_from_slice(values);
        tags.extend(Tag::unpack(provenance));
    }

    tags.sort_unstable();
    tags.dedup();
    Some((elements, tags.into_iter().flat_map(|tag| tag.0).collect()))
}

/// Adds the sequence of a window and its provenance to `out`, unless it is missing. With fewer than `n`
/// events and no `pad` it is null.
pub(super) fn read(
    feature: &FeaturePlan,
    n: usize,
    timeline: &Timeline<'_>,
    window: Window,
    out: &mut Features<'_>,
) {
    let Some(samples) = newest(timeline, window, n) else { return };

    let pad = match feature.arguments {
        Arguments::Sequence { pad: Some(pad), .. } => Some(f64::from(pad) as f32),
        _ => None,
    };
    if samples.len() < n && pad.is_none() {
        for column in feature.columns() {
            out.push(column, Scalar::Null);
        }
        return;
    }

    let is_traced = timeline.series.is_traced;
    let bytes = feature.kind.fixed_bytes().unwrap_or(0);
    if let Some((elements, provenance)) = assemble(&samples, is_traced, bytes, pad.unwrap_or(0.0)) {
        out.push_assembled(feature.column, Assembled::Vector(elements));
        if let Some(column) = feature.provenance {
            out.push_assembled(column, Assembled::Bytes(provenance));
        }
    }
}
