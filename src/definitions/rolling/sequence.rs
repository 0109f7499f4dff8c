//! Series for sequence: the values of each event as `f32`, packed as in [`values`].
//!
//! It keeps the events that a late one can fall between, and `n` before those. If they are too many, a *gap*
//! takes the place of the oldest. A sequence that reaches the gap is missing: it is never shortened, or
//! filled with other events.

use embergrid_base::{
    mutant::Mutant,
    row::{Scalar, rolling_file::Arguments},
};

use super::{
    Features,
    features::Assembled,
    origin::{self, Tag},
    plan::FeaturePlan,
    timeline::{Sample, Timeline, Window},
    values,
};

/// The last sample of a series that has dropped events up to this sample's time. That of an event is longer,
/// or empty once erased.
const GAP: &[u8] = &[0];

/// A value as a packed element. Null is NaN, and all NaN have the same bits.
pub(super) fn element(value: Scalar<'_>) -> [u8; 4] {
    value.as_f32().filter(|number| !number.is_nan()).unwrap_or(f32::NAN).to_le_bytes()
}

/// The most events that a series keeps for sequences of `n`.
pub(super) fn max_events(timeline: &Timeline<'_>, n: usize) -> usize {
    timeline.max_exact() + n
}

/// Appends the series as `next` packs it, with the sample in it.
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
    // No window ends before a settled event, so none needs more than `n` of those.
    while settled < n
        && let Some(event) = values::take_merged(timeline, &mut rest, &mut sample, next.floor())
    {
        if event.value == GAP || kept == max_events(next, n) {
            return values::push(Sample { value: GAP, ..event }, next, out);
        }
        values::push(event, next, out);
        kept += 1;
        settled += usize::from(event.time <= next.settled() || Mutant::SequencesIgnoreLateness.is_on());
    }
}

/// The samples of the newest `n` events of a window, newest first; none if the series has dropped one that
/// may be among them.
fn newest<'a>(timeline: &Timeline<'a>, window: Window, n: usize) -> Option<Vec<&'a [u8]>> {
    let mut rest = timeline.bytes;
    let mut samples = Vec::with_capacity(n);
    while samples.len() < n
        && let Some(event) = values::take(timeline, &mut rest).filter(|event| event.time > window.after)
    {
        if event.value == GAP {
            return None;
        }
        samples.extend((event.time <= window.until).then_some(event.value));
    }
    Some(samples)
}

/// The elements of a sequence of `bytes` bytes, oldest first and padded at the front, and its origin: each
/// tag of its events once. None if one of those is erased.
fn assemble(samples: &[&[u8]], is_traced: bool, bytes: usize, pad: f32) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut elements = pad.to_le_bytes().repeat(bytes / size_of::<f32>());
    let mut free = &mut elements[..];
    let mut tags = Vec::new();
    for sample in samples {
        let (origin, values) = if is_traced { origin::split(sample)? } else { (&[][..], *sample) };
        let start = free.len().checked_sub(values.len())?;
        free.split_off_mut(start..)?.copy_from_slice(values);
        tags.extend(Tag::unpack(origin));
    }
    tags.sort_unstable();
    tags.dedup();
    Some((elements, tags.into_iter().flat_map(|tag| tag.0).collect()))
}

/// Adds the sequence of a window with its origin, unless it is missing. With fewer than `n` events and no
/// `pad` it is null.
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
        return feature.columns().for_each(|column| out.push(column, Scalar::Null));
    }
    let is_traced = timeline.series.is_traced;
    let bytes = feature.kind.fixed_bytes().unwrap_or(0);
    if let Some((elements, origin)) = assemble(&samples, is_traced, bytes, pad.unwrap_or(0.0)) {
        out.push_assembled(feature.column, Assembled::Vector(elements));
        if let Some(column) = feature.origin {
            out.push_assembled(column, Assembled::Bytes(origin));
        }
    }
}
