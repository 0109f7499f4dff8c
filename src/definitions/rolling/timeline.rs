//! The format that the series of a window state share: items in the order of their event times, newest first.
//!
//! A window state summarises the events of one entity, such as a card, for its rolling features. It has a
//! *series* for each aggregated value. Of items with equal times, the one that was admitted later comes
//! first. An item begins with the low 4 or 5 bytes of its time. The high bytes follow from the entity's
//! newest time, so items can be copied unchanged when that time advances.
//!
//! Two times bound what a series has to keep. An event may be behind the newest by up to the *lateness* and
//! still get features, so no window ends before the [settled](Timeline::settled) time. The longest window
//! before that begins at the [floor](Timeline::floor), and older items are dropped.

use super::layout::Series;

/// At least this many of the newest events are kept one by one while a late event can still fall between
/// them.
pub(super) const EXACT_RECENT_EVENTS: usize = 256;

/// The bytes of one series of one window state, and what is needed to decode them. A timeline without bytes,
/// usually called `next`, describes how a new window state is to be packed.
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

/// An event as one series takes it: its time, and the packed value that the series aggregates.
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
        // Four bytes hold ages up to `u32::MAX`. One bit is left spare, for a tile (a summary of several
        // events) that begins before the floor.
        let is_wide = reach_ms > i64::from(i32::MAX);
        Timeline { series, bytes, newest, lateness_ms, reach_ms, is_wide }
    }

    /// The latest time that no window holds any more.
    pub(super) fn floor(&self) -> i64 {
        self.newest - self.reach_ms
    }

    /// The earliest time at which an event still gets features.
    pub(super) fn settled(&self) -> i64 {
        self.newest - self.lateness_ms
    }

    /// The longest time that a tile ending at `last` may span, in milliseconds.
    pub(super) fn tile_ms(&self, last: i64) -> i64 {
        self.series.tile_ms(self.newest - last, self.lateness_ms)
    }

    /// The maximum number of events that are kept one by one.
    pub(super) fn max_exact(&self) -> usize {
        self.series.keep.max(EXACT_RECENT_EVENTS)
    }

    /// Whether the `rank`-th newest event, counted from 0, must be kept individually.
    pub(super) fn is_exact(&self, rank: usize, time: i64) -> bool {
        rank < self.series.keep || (rank < self.max_exact() && time > self.settled())
    }

    /// The length of a packed time.
    pub(super) fn time_bytes(&self) -> usize {
        if self.is_wide { 5 } else { 4 }
    }

    /// The time that an item begins with.
    #[inline]
    pub(super) fn time(&self, item: &[u8]) -> i64 {
        unpack_time(item, self.is_wide, self.newest)
    }

    /// Appends the low bytes of a time.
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

    /// The items of `stride` bytes that are later than `floor`. Unlike [`split`](Self::split), it scans from
    /// the old end, where only few items are dropped.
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

    /// Copies items whose times change their width, as after a change of the lateness.
    #[cold]
    fn convert(&self, items: &[u8], stride: usize, times: usize, next: &Timeline<'_>, out: &mut Vec<u8>) {
        for item in items.chunks_exact(stride) {
            let (head, rest) = item.split_at(times * self.time_bytes());
            for time in head.chunks_exact(self.time_bytes()) {
                next.push_time(self.time(time), out);
            }
            out.extend_from_slice(rest);
        }
    }
}

/// The time that an item begins with, in a window state with this newest time.
#[inline(always)]
pub(super) fn unpack_time(item: &[u8], is_wide: bool, newest: i64) -> i64 {
    // No item is later than `newest`, so the difference of the low bytes, modulo their range, is the item's
    // age.
    let age = match *item {
        [a, b, c, d, e, ..] if is_wide => {
            newest.wrapping_sub(i64::from_le_bytes([a, b, c, d, e, 0, 0, 0])) & ((1 << 40) - 1)
        }
        [a, b, c, d, ..] => (newest as u32).wrapping_sub(u32::from_le_bytes([a, b, c, d])).into(),
        _ => 0,
    };
    newest.wrapping_sub(age)
}

/// Appends a value. Most are numbers of 8 bytes, whose fixed length avoids a call of `memcpy`.
#[inline(always)]
pub(super) fn push_value(value: &[u8], out: &mut Vec<u8>) {
    match <[u8; 8]>::try_from(value) {
        Ok(number) => out.extend_from_slice(&number),
        Err(_) => out.extend_from_slice(value),
    }
}

/// Appends a *section*: the bytes that `write` appends, prefixed with their length as a LEB128 number.
#[inline(always)]
pub(super) fn push_section(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    // The length is not known yet. One byte is reserved for it, which is enough below 128.
    let mut length_offset = out.len();
    out.push(0);
    write(out);

    // A greater length inserts its low groups of 7 bits before the reserved byte.
    let mut length = out.len() - length_offset - 1;
    while length >= 0x80 {
        out.insert(length_offset, length as u8 | 0x80);
        length_offset += 1;
        length >>= 7;
    }
    out[length_offset] = length as u8;
}

/// Takes the first length-prefixed section off `bytes`; an empty one if there is none.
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
