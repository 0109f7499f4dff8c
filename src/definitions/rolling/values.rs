//! The series (the packed events of one entity) for the rolling features `first` and `last`. It has the
//! values of those events, newest first. Each *sample* is packed as its time, its length (LEB128) and its
//! bytes.
//!
//! The series keeps only the values that a window can begin or end with. The newest events are kept exactly.
//! For `first`, older ones are thinned out: a value is dropped if its neighbours are no further apart than
//! [`Timeline::tile_ms`], the step in which the old edge of a window may move. The new edge must not move, so
//! for `last` a [`GAP`] takes the place of the older ones, and a feature that reaches it is missing.

use std::cmp::Ordering;

use embergrid_base::row::{Kind, ListRef, Scalar, VectorRef};
use embergrid_types::Timestamp;

use super::{
    event::MAX_SAMPLE_BYTES,
    provenance::{self, Tag},
    timeline::{Sample, Timeline, Window, push_section, push_value, take_section},
};

/// The marker that ends a series of `last` which has dropped values up to the marker's time. It is longer
/// than any value, and does not begin with a valid provenance.
pub(super) const GAP: &[u8] = &[0xff; MAX_SAMPLE_BYTES + 1];

/// Packs a value and passes its bytes to `with`, which avoids an allocation. Null and NaN are passed as
/// `None`.
#[inline(always)]
pub(super) fn pack<T>(value: Scalar<'_>, with: impl FnOnce(Option<&[u8]>) -> T) -> T {
    match value {
        Scalar::Bool(flag) => with(Some(&[u8::from(flag)])),
        Scalar::I64(number) | Scalar::Timestamp(Timestamp(number)) => with(Some(&number.to_le_bytes())),
        // Adding 0.0 turns -0.0 into 0.0, so that both are one value.
        Scalar::F64(number) if !number.is_nan() => with(Some(&(number + 0.0).to_le_bytes())),
        Scalar::Str(text) => with(Some(text.as_bytes())),
        Scalar::Bytes(bytes) => with(Some(bytes)),
        Scalar::List(list) => with(Some(list.as_bytes())),
        // Expressions widen their numbers to 64 bits.
        Scalar::Null | Scalar::Vector(_) | Scalar::F64(_) | Scalar::I32(_) | Scalar::F32(_) => with(None),
    }
}

/// Reads the packed value of an expression of this kind.
pub(super) fn unpack(bytes: &[u8], kind: Kind) -> Option<Scalar<'_>> {
    Some(match kind {
        Kind::Bool => Scalar::Bool(*bytes.first()? != 0),
        Kind::I32 | Kind::I64 => Scalar::I64(i64::from_le_bytes(*bytes.first_chunk()?)),
        Kind::F32 | Kind::F64 => Scalar::F64(f64::from_le_bytes(*bytes.first_chunk()?)),
        Kind::Timestamp => Scalar::Timestamp(Timestamp(i64::from_le_bytes(*bytes.first_chunk()?))),
        Kind::Str => Scalar::Str(std::str::from_utf8(bytes).ok()?),
        Kind::Bytes => Scalar::Bytes(bytes),
        Kind::Vector(_) => Scalar::Vector(VectorRef::from_le_bytes(bytes)),
        Kind::List(_) => Scalar::List(ListRef::trusted(bytes)),
    })
}

/// Takes the first sample off packed ones.
#[inline(always)]
pub(super) fn take<'a>(timeline: &Timeline<'_>, rest: &mut &'a [u8]) -> Option<Sample<'a>> {
    let time = timeline.time(rest.split_off(..timeline.time_bytes())?);
    Some(Sample { time, value: take_section(rest) })
}

/// The first value of a window, or `Some(None)` if the window is empty. `None` if all its values may have
/// been thinned out.
#[inline]
pub(super) fn first<'a>(timeline: &Timeline<'a>, window: Window) -> Option<Option<&'a [u8]>> {
    let mut rest = timeline.bytes;
    let mut oldest = None;
    let mut count = 0;
    while let Some(sample) = take(timeline, &mut rest)
        && sample.time > window.after
    {
        oldest = Some(sample);
        count += 1;
    }

    let Some(oldest) = oldest else { return Some(None) };
    if oldest.time <= window.until {
        return Some(Some(oldest.value));
    }

    // If the lateness is far longer than the window, the whole window fits between two thinned values.
    let may_be_thinned =
        count >= timeline.series.keep && oldest.time - window.after <= timeline.tile_ms(oldest.time);
    if may_be_thinned { None } else { Some(None) }
}

/// The last value of a window, or `Some(None)` if the window is empty. `None` if it may have been dropped.
#[inline]
pub(super) fn last<'a>(timeline: &Timeline<'a>, window: Window) -> Option<Option<&'a [u8]>> {
    let mut rest = timeline.bytes;
    while let Some(sample) = take(timeline, &mut rest)
        && sample.time > window.after
    {
        if sample.value == GAP {
            return None;
        }
        if sample.time <= window.until {
            return Some(Some(sample.value));
        }
    }
    Some(None)
}

/// Appends the series of `first` in `timeline` to `out`, with the sample added. The result is packed for the
/// newest time and the lateness of `next`.
pub(super) fn fold_first<'a>(
    timeline: &Timeline<'a>,
    next: &Timeline<'_>,
    mut sample: Option<Sample<'a>>,
    out: &mut Vec<u8>,
) {
    let mut rest = timeline.bytes;
    let mut older = take_merged(timeline, &mut rest, &mut sample, next.floor());
    // The number of values that were kept so far, and the time of the last of them.
    let mut rank = 0;
    let mut newer_time = next.newest;

    while let Some(current) = older {
        older = take_merged(timeline, &mut rest, &mut sample, next.floor());
        if let Some(older) = older {
            // Of equal times, only the value that was admitted first can begin a window.
            if older.time == current.time {
                continue;
            }
            // The neighbours are close enough to stand in for this value.
            if !next.is_exact(rank, current.time) && newer_time - older.time <= next.tile_ms(newer_time) {
                continue;
            }
        }

        push(current, next, out);
        rank += 1;
        newer_time = current.time;
    }
}

/// Like [`fold_first`], for the series of `last`.
pub(super) fn fold_last<'a>(
    timeline: &Timeline<'a>,
    next: &Timeline<'_>,
    mut sample: Option<Sample<'a>>,
    out: &mut Vec<u8>,
) {
    let mut rest = timeline.bytes;
    let mut rank = 0;

    while let Some(current) = take_merged(timeline, &mut rest, &mut sample, next.floor()) {
        // No window ends before a settled value, so no older value can be a window's last.
        if current.time <= next.settled() {
            push(current, next, out);
            return;
        }
        if rank > next.max_exact() || current.value == GAP {
            push(Sample { value: GAP, ..current }, next, out);
            return;
        }

        push(current, next, out);
        rank += 1;
    }
}

/// Appends a traced series, whose samples begin with their provenance, without the values that came from an
/// erased entity. Their times stay, so no other value takes their place.
pub(super) fn erase(timeline: &Timeline<'_>, is_erased: &mut dyn FnMut(Tag) -> bool, out: &mut Vec<u8>) {
    let mut rest = timeline.bytes;
    while let Some(Sample { time, value }) = take(timeline, &mut rest) {
        push(Sample { time, value: provenance::unless_erased(value, is_erased) }, timeline, out);
    }
}

/// One step of merging a `new` sample into the packed ones: takes whichever comes next, newest first. Packed
/// samples at or before the time `floor` are too old for any window, and end the merge.
#[inline(always)]
pub(super) fn take_merged<'a>(
    timeline: &Timeline<'_>,
    rest: &mut &'a [u8],
    new: &mut Option<Sample<'a>>,
    floor: i64,
) -> Option<Sample<'a>> {
    // At equal times the new sample comes first, unless the series sorts ties and its value is less.
    let is_newest = |new: &mut Sample<'a>| {
        rest.is_empty()
            || timeline.time(rest) < new.time
            || (timeline.time(rest) == new.time && is_less(timeline, new.value, rest) != Some(true))
    };
    match new.take_if(is_newest) {
        None => take(timeline, rest).filter(|stored| stored.time > floor),
        taken => taken,
    }
}

/// Whether a new sample has a lesser value than the first packed one; none if the series does not sort ties,
/// or a value is erased.
#[cold]
fn is_less<'a>(timeline: &Timeline<'_>, new: &'a [u8], mut packed: &'a [u8]) -> Option<bool> {
    let kind = timeline.series.sorts_ties_as?;
    let value_of = |sample: &'a [u8]| {
        Some(if timeline.series.is_traced { provenance::split(sample)?.1 } else { sample })
    };
    let new = value_of(new)?;
    let stored = value_of(take(timeline, &mut packed)?.value)?;

    let order = match (unpack(new, kind), unpack(stored, kind)) {
        (Some(Scalar::I64(new)), Some(Scalar::I64(stored))) => new.cmp(&stored),
        (Some(Scalar::F64(new)), Some(Scalar::F64(stored))) => new.total_cmp(&stored),
        (Some(Scalar::Timestamp(new)), Some(Scalar::Timestamp(stored))) => new.cmp(&stored),
        (Some(Scalar::Vector(new)), Some(Scalar::Vector(stored))) => {
            let mut orders = new.iter().zip(stored.iter()).map(|(new, stored)| new.total_cmp(&stored));
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        }
        // A null, which only a series of recent events stores, is too short to be read as a number.
        (new, stored) => new.is_some().cmp(&stored.is_some()),
    };

    // Texts, bytes and booleans sort like their packed bytes.
    Some(order.then_with(|| new.cmp(stored)).is_lt())
}

/// Appends a sample as `next` packs it.
#[inline(always)]
pub(super) fn push(sample: Sample<'_>, next: &Timeline<'_>, out: &mut Vec<u8>) {
    next.push_time(sample.time, out);
    push_section(out, |out| push_value(sample.value, out));
}
