//! The format that all kinds of series share: items in the order of their event times, newest first.
//!
//! Of equal times, the one that was admitted later comes first. An item begins with the low 4 or 5 bytes of
//! its time; the others follow from the entity's newest time, so that items are copied as they are when that
//! time moves on.

use super::layout::Series;

/// At least so many of the newest events are kept one by one while a late event can still fall between them.
pub(super) const EXACT_RECENT_EVENTS: usize = 256;

/// The bytes of one series of one window state.
#[derive(Clone, Copy)]
pub(super) struct Timeline<'a> {
    pub(super) series: &'a Series,
    pub(super) bytes: &'a [u8],
    /// The entity's newest time when the bytes were written.
    pub(super) newest: i64,
    /// The lateness that they were packed for.
    pub(super) lateness_ms: i64,
    /// The age from which no window holds an event.
    reach_ms: i64,
    /// Whether a time takes 5 bytes.
    pub(super) is_wide: bool,
}

/// An event as one series takes it.
#[derive(Clone, Copy)]
pub(super) struct Sample<'a> {
    pub(super) time: i64,
    pub(super) value: &'a [u8],
}

/// The event times in `(after, until]`.
#[derive(Clone, Copy)]
pub(super) struct Window {
    pub(super) after: i64,
    pub(super) until: i64,
}

impl Window {
    pub(super) fn contains(self, time: i64) -> bool {
        self.after < time && time <= self.until
    }
}

impl<'a> Timeline<'a> {
    pub(super) fn new(series: &'a Series, bytes: &'a [u8], newest: i64, lateness_ms: i64) -> Self {
        let reach_ms = series.reach_ms(lateness_ms);
        // With a bit to spare for a tile that begins before the reach.
        Timeline { series, bytes, newest, lateness_ms, reach_ms, is_wide: reach_ms > i64::from(i32::MAX) }
    }

    /// The latest time that no window holds any more.
    pub(super) fn floor(&self) -> i64 {
        self.newest - self.reach_ms
    }

    /// The earliest time at which an event still gets features.
    pub(super) fn settled(&self) -> i64 {
        self.newest - self.lateness_ms
    }

    /// The longest span of events up to this time that may be treated as one.
    pub(super) fn tile_ms(&self, last: i64) -> i64 {
        self.series.tile_ms(self.newest - last, self.lateness_ms)
    }

    /// The most events that are kept one by one.
    pub(super) fn max_exact(&self) -> usize {
        self.series.keep.max(EXACT_RECENT_EVENTS)
    }

    /// Whether the `rank`-th newest event, counted from 0, is kept as it is.
    pub(super) fn is_exact(&self, rank: usize, time: i64) -> bool {
        rank < self.series.keep || (rank < self.max_exact() && time > self.settled())
    }

    /// The length of a packed time.
    pub(super) fn time_bytes(&self) -> usize {
        4 + usize::from(self.is_wide)
    }

    /// The time that an item begins with.
    #[inline]
    pub(super) fn time(&self, item: &[u8]) -> i64 {
        unpack_time(item, self.is_wide, self.newest)
    }

    #[inline]
    pub(super) fn push_time(&self, time: i64, out: &mut Vec<u8>) {
        out.extend_from_slice(&(time as u32).to_le_bytes());
        if self.is_wide {
            out.push((time >> 32) as u8);
        }
    }

    /// Splits items of `stride` bytes into those after `time` and the others.
    #[inline(always)]
    pub(super) fn split(&self, items: &'a [u8], stride: usize, time: i64) -> (&'a [u8], &'a [u8]) {
        let mut end = 0;
        while items.get(end..end + stride).is_some_and(|item| self.time(item) > time) {
            end += stride;
        }
        items.split_at(end)
    }

    /// The items of `stride` bytes that are later than `floor`.
    #[inline(always)]
    pub(super) fn after(&self, items: &'a [u8], stride: usize, floor: i64) -> &'a [u8] {
        let mut end = items.len();
        while end >= stride && self.time(&items[end - stride..]) <= floor {
            end -= stride;
        }
        &items[..end]
    }

    /// Appends items of `stride` bytes, each starting with `times` timestamps, re-encoded for `next`.
    #[inline]
    pub(super) fn copy(
        &self,
        items: &[u8],
        stride: usize,
        times: usize,
        next: &Timeline<'_>,
        out: &mut Vec<u8>,
    ) {
        if self.is_wide != next.is_wide {
            self.convert(items, stride, times, next, out)
        } else if !items.is_empty() {
            out.extend_from_slice(items)
        }
    }

    #[cold]
    fn convert(&self, items: &[u8], stride: usize, times: usize, next: &Timeline<'_>, out: &mut Vec<u8>) {
        for item in items.chunks_exact(stride) {
            let (head, rest) = item.split_at(times * self.time_bytes());
            head.chunks_exact(self.time_bytes()).for_each(|time| next.push_time(self.time(time), out));
            out.extend_from_slice(rest);
        }
    }
}

/// The time that an item begins with, in a window state with this newest time.
#[inline(always)]
pub(super) fn unpack_time(item: &[u8], is_wide: bool, newest: i64) -> i64 {
    let age = match *item {
        [a, b, c, d, e, ..] if is_wide => {
            newest.wrapping_sub(i64::from_le_bytes([a, b, c, d, e, 0, 0, 0])) & ((1 << 40) - 1)
        }
        [a, b, c, d, ..] => (newest as u32).wrapping_sub(u32::from_le_bytes([a, b, c, d])).into(),
        _ => 0,
    };
    newest.wrapping_sub(age)
}

/// Appends a value. Most are numbers, which need no call to copy them.
#[inline(always)]
pub(super) fn push_value(value: &[u8], out: &mut Vec<u8>) {
    match <[u8; 8]>::try_from(value) {
        Ok(number) => out.extend_from_slice(&number),
        Err(_) => out.extend_from_slice(value),
    }
}

/// Appends what `write` appends, behind its length as a LEB128 number.
#[inline(always)]
pub(super) fn push_section(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let mut at = out.len();
    out.push(0);
    write(out);
    let mut length = out.len() - at - 1;
    while length >= 0x80 {
        out.insert(at, length as u8 | 0x80);
        (at, length) = (at + 1, length >> 7);
    }
    out[at] = length as u8;
}

/// Takes the first section off `bytes`; an empty one if there is none.
#[inline(always)]
pub(super) fn take_section<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let byte = bytes.split_off_first().copied().unwrap_or(0);
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    bytes.split_off(..length).unwrap_or_default()
}
