//! Series for first and last: packed values, each behind its time and its length (1).
//!
//! Beyond the events that are kept exactly, a value is dropped if its neighbours are no further apart than a tile.

use embergrid_base::{
    row::{Kind, Scalar},
    types::Timestamp,
};

use super::{
    layout::SeriesKind,
    timeline::{Sample, Timeline, Window},
};
use crate::expr::Value;

/// Calls `with` on the packed value; on none for null and NaN.
pub(super) fn pack<T>(value: &Value<'_>, with: impl FnOnce(Option<&[u8]>) -> T) -> T {
    match value {
        Value::Null | Value::Vector(_) => with(None),
        Value::Float(number) if number.is_nan() => with(None),
        Value::Bool(flag) => with(Some(&[u8::from(*flag)])),
        Value::Int(number) | Value::Timestamp(Timestamp(number)) => with(Some(&number.to_le_bytes())),
        // -0.0 and 0.0 are one value.
        Value::Float(number) => with(Some(&(number + 0.0).to_le_bytes())),
        Value::Str(text) => with(Some(text.as_bytes())),
        Value::Bytes(bytes) => with(Some(bytes)),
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
        Kind::Bytes | Kind::Vector(_) => Scalar::Bytes(bytes),
    })
}

/// The samples in a window, newest first.
pub(super) fn within(timeline: Timeline<'_>, window: Window) -> impl Iterator<Item = Sample<'_>> {
    let mut rest = timeline.bytes;
    let all = std::iter::from_fn(move || {
        let time = timeline.time(rest.split_off(..timeline.time_bytes())?);
        let length = *rest.split_off_first()?;
        Some(Sample { time, value: rest.split_off(..usize::from(length))? })
    });
    all.skip_while(move |sample| sample.time > window.until)
        .take_while(move |sample| sample.time > window.after)
}

/// Appends the series as `next` packs it, with the sample in it.
pub(super) fn fold<'a>(
    timeline: Timeline<'a>,
    next: &Timeline<'_>,
    sample: Option<Sample<'a>>,
    out: &mut Vec<u8>,
) {
    let Timeline { series, newest, .. } = *next;
    let time = sample.map_or(newest, |sample| sample.time);
    let later = within(timeline, Window { after: time, until: newest });
    let earlier = within(timeline, Window { after: next.floor(), until: time });
    let mut samples = later.chain(sample).chain(earlier).peekable();
    let (mut rank, mut newer) = (0, newest);
    while let Some(Sample { time, value }) = samples.next() {
        // Of equal times, only the one that was admitted first can begin a window.
        if series.kind == SeriesKind::First && samples.peek().is_some_and(|older| older.time == time) {
            continue;
        }
        let is_close = |older: &Sample<'_>| newer - older.time <= next.tile_ms(newer);
        let is_final = series.kind == SeriesKind::Last && time <= next.settled();
        if !is_final && !next.is_exact(rank, time) && samples.peek().is_some_and(is_close) {
            continue;
        }
        next.push_time(time, out);
        out.push(value.len() as u8);
        out.extend_from_slice(value);
        if is_final {
            // No window can end before this value.
            return;
        }
        (rank, newer) = (rank + 1, time);
    }
}
