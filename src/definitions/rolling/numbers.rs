//! The series for the rolling features count, sum, mean, min, max and stddev. A *series* is the packed
//! history of one aggregated value of one entity, such as the amounts of a card's payments. This one keeps
//! the newest events one by one, and older ones in *tiles*, so its size is bounded however busy the entity
//! is.
//!
//! A tile summarises events that are close in time, and is in a window if its last event is. So the window's
//! new edge slides and its old edge hops, as in Chronon's sawtooth windows. Tiles are not aligned to the
//! clock: neighbours merge while they span no more than [`Timeline::tile_ms`]. A window that ends
//! within a tile, as that of a late event may, is unknown.
//!
//! ```text
//! length of the events (LEB128)
//! events   time, and the number (8) unless only times are kept
//! tiles    last time, first time, and a summary (48)
//! ```
//!
//! A series for [`slope`](super::slope) has the same form, with two numbers in an event and another summary.

use std::cmp::Reverse;

use embergrid_base::row::Scalar;

use super::{
    decay,
    layout::SeriesKind,
    timeline::{Sample, Timeline, push_section, push_value, take_section},
};

/// Events are moved into tiles in batches of this size.
pub(super) const TILED_TOGETHER: usize = 32;

/// A summary of some events that can take in that of others. It consists of `f64` fields, and is packed in as
/// many bytes as it takes in memory.
pub(super) trait Mergeable: Copy {
    /// The summary of no events.
    const EMPTY: Self;
    /// The length of what an event stores after its time.
    const SAMPLE_BYTES: usize;

    /// The summary of the sample at the end of a packed event.
    fn of_event(event: &[u8]) -> Self;

    /// Adds the events of another summary.
    fn merge(&mut self, other: Self);

    /// The summary as of a time that is `age_ms` later, in a series of this kind. Only weights change.
    fn aged(self, _age_ms: i64, _kind: SeriesKind) -> Self {
        self
    }

    /// Reads the summary at the end of a packed tile.
    fn unpack(tile: &[u8]) -> Self;

    fn pack(&self, out: &mut Vec<u8>);
}

/// Partial aggregates of some events. Counts are exact up to 2^53.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) events: f64,
    /// The events whose number is not null.
    pub(super) count: f64,
    pub(super) sum: f64,
    /// The sum of squared differences from the mean.
    squares: f64,
    pub(super) min: f64,
    pub(super) max: f64,
}

impl Summary {
    /// The summary of one event, whose number is NaN for null.
    #[inline]
    fn of(number: f64) -> Summary {
        if number.is_nan() {
            Summary { events: 1.0, ..Summary::EMPTY }
        } else {
            Summary { events: 1.0, count: 1.0, sum: number, squares: 0.0, min: number, max: number }
        }
    }

    /// The summary in which each number counts `weight` times.
    pub(super) fn weighted(self, weight: f64) -> Summary {
        Summary {
            count: decay::scale(self.count, weight),
            sum: decay::scale(self.sum, weight),
            squares: decay::scale(self.squares, weight),
            ..self
        }
    }

    pub(super) fn mean(&self) -> Option<f64> {
        if self.count > 0.0 { Some(self.sum / self.count) } else { None }
    }

    /// The sample standard deviation; `None` with fewer than two numbers.
    pub(super) fn stddev(&self) -> Option<f64> {
        // Equal numbers give exactly 0, whatever rounding has left in `squares`.
        let squares = if self.min == self.max { 0.0 } else { self.squares };
        if self.count > 1.0 { Some((squares / (self.count - 1.0)).sqrt()) } else { None }
    }
}

impl Mergeable for Summary {
    const EMPTY: Summary = Summary {
        events: 0.0,
        count: 0.0,
        sum: 0.0,
        squares: 0.0,
        min: f64::INFINITY,
        max: f64::NEG_INFINITY,
    };
    const SAMPLE_BYTES: usize = size_of::<f64>();

    #[inline]
    fn of_event(event: &[u8]) -> Summary {
        Summary::of(unpack(event))
    }

    /// The variance uses the pairwise update of Chan, Golub and LeVeque (1979), which is stable where a plain
    /// sum of squares would cancel.
    #[inline]
    fn merge(&mut self, other: Summary) {
        self.events += other.events;
        if other.count == 0.0 {
            return;
        }

        let m = self.count;
        let n = other.count;
        let spread = self.sum * n - other.sum * m;
        let squares_between = if m > 0.0 { spread * spread / (m * n * (m + n)) } else { 0.0 };
        self.squares += other.squares + squares_between;
        self.count += n;
        self.sum += other.sum;

        // `f64::min` may give either of 0.0 and -0.0, and replicas must agree.
        self.min = if other.min < self.min { other.min } else { self.min };
        self.max = if other.max > self.max { other.max } else { self.max };
    }

    fn aged(self, age_ms: i64, kind: SeriesKind) -> Summary {
        match kind {
            SeriesKind::Decayed { half_life_ms } => self.weighted(decay::weight(age_ms, half_life_ms)),
            _ => self,
        }
    }

    #[inline]
    fn unpack(tile: &[u8]) -> Summary {
        let Some(fields) = tile.as_rchunks().1.last_chunk() else { return Summary::EMPTY };
        let [events, count, sum, squares, min, max] = fields.map(f64::from_le_bytes);
        Summary { events, count, sum, squares, min, max }
    }

    fn pack(&self, out: &mut Vec<u8>) {
        push_fields([self.events, self.count, self.sum, self.squares, self.min, self.max], out);
    }
}

/// Appends the fields of a summary.
pub(super) fn push_fields<const N: usize>(fields: [f64; N], out: &mut Vec<u8>) {
    for field in fields {
        // CPUs differ in the sign of the NaN that infinities make, and replicas must store the same bytes.
        let canonical = if field.is_nan() { f64::NAN } else { field };
        out.extend_from_slice(&canonical.to_le_bytes());
    }
}

/// The summary of the events from `first` to `last`. In a decayed series, their weights are those at `last`.
pub(super) struct Tile<S = Summary> {
    pub(super) last: i64,
    pub(super) first: i64,
    pub(super) summary: S,
}

/// A value as a series stores it. Null is NaN. A text can only be counted, so it is stored as 0.
#[inline]
pub(super) fn of(value: Scalar<'_>) -> f64 {
    if value.is_null() { f64::NAN } else { value.as_f64().unwrap_or(0.0) }
}

/// The number that a packed event ends with; NaN for null, and if only times are kept.
#[inline]
pub(super) fn unpack(event: &[u8]) -> f64 {
    event.last_chunk().map_or(f64::NAN, |number| f64::from_le_bytes(*number))
}

/// The two parts of a series, and the lengths of their items.
struct Numbers<'a> {
    timeline: &'a Timeline<'a>,
    events: &'a [u8],
    event_bytes: usize,
    tiles: &'a [u8],
    tile_bytes: usize,
}

impl<'a> Numbers<'a> {
    /// Parses a series whose tiles have the summary `S`.
    fn new<S: Mergeable>(timeline: &'a Timeline<'a>) -> Self {
        let mut tiles = timeline.bytes;
        let events = take_section(&mut tiles);
        let number_bytes = if timeline.series.kind == SeriesKind::Times { 0 } else { S::SAMPLE_BYTES };
        let time_bytes = timeline.time_bytes();
        let tile_bytes = 2 * time_bytes + size_of::<S>();
        Numbers { timeline, events, event_bytes: time_bytes + number_bytes, tiles, tile_bytes }
    }

    /// Takes off the oldest [`TILED_TOGETHER`] events, if none of them has to be kept individually any more.
    #[inline]
    fn take_due(&mut self, next: &Timeline<'_>) -> Option<&'a [u8]> {
        let kept = (self.events.len() / self.event_bytes).checked_sub(TILED_TOGETHER)?;
        let due_start = kept * self.event_bytes;

        // If the newest event of the batch may go into a tile, so may the older ones.
        let newest_due = self.timeline.time(&self.events[due_start..]);
        if next.is_exact(kept, newest_due) {
            return None;
        }
        self.events.split_off(due_start..)
    }

    /// Appends the tiles, with these packed events merged into them.
    #[cold]
    fn push_tiles<S: Mergeable>(&self, events: &[u8], next: &Timeline<'_>, out: &mut Vec<u8>) {
        let tile_of_event = |event| {
            let time = self.timeline.time(event);
            Tile { last: time, first: time, summary: S::of_event(event) }
        };
        let mut tiles: Vec<Tile<S>> = events.chunks_exact(self.event_bytes).map(tile_of_event).collect();
        tiles.extend(self.tiles.chunks_exact(self.tile_bytes).map(|tile| Tile::unpack(tile, self.timeline)));
        tiles.sort_by_key(|tile| Reverse(tile.last));

        // `dedup_by` removes each tile that its newer neighbour has absorbed. Tiles that end at the same time
        // merge first, so that no window's edge falls between events of one time.
        tiles.dedup_by(|older, newer| older.last == newer.last && newer.absorb(older, next));
        tiles.dedup_by(|older, newer| newer.absorb(older, next));

        for tile in tiles {
            next.push_time(tile.last, out);
            next.push_time(tile.first, out);
            tile.summary.pack(out);
        }
    }
}

impl Tile {
    /// The tile of one event.
    pub(super) fn of(time: i64, number: f64) -> Tile {
        Tile { last: time, first: time, summary: Summary::of(number) }
    }
}

impl<S: Mergeable> Tile<S> {
    fn unpack(tile: &[u8], timeline: &Timeline<'_>) -> Self {
        Tile {
            last: timeline.time(tile),
            first: timeline.time(&tile[timeline.time_bytes()..]),
            summary: S::unpack(tile),
        }
    }

    /// Merges the next older tile into this one, unless together they span too long a time. Returns whether
    /// it did.
    fn absorb(&mut self, older: &Self, timeline: &Timeline<'_>) -> bool {
        let first = self.first.min(older.first);
        if self.last - first > timeline.tile_ms(self.last) {
            return false;
        }

        self.first = first;
        self.summary.merge(older.summary.aged(self.last - older.last, timeline.series.kind));
        true
    }
}

/// The time and the number of each event that is kept one by one, newest first. A null is NaN.
pub(super) fn events<'a>(timeline: &'a Timeline<'a>) -> impl Iterator<Item = (i64, f64)> + 'a {
    let Numbers { events, event_bytes, .. } = Numbers::new::<Summary>(timeline);
    events.chunks_exact(event_bytes).map(|event| (timeline.time(event), unpack(event)))
}

/// The tiles, newest first.
pub(super) fn tiles<'a>(timeline: &'a Timeline<'a>) -> impl Iterator<Item = Tile> + 'a {
    let Numbers { tiles, tile_bytes, .. } = Numbers::new::<Summary>(timeline);
    tiles.chunks_exact(tile_bytes).map(|tile| Tile::unpack(tile, timeline))
}

/// Appends the series in `timeline` to `out`, with the sample added. The result is packed for the newest time
/// and the lateness of `next`.
pub(super) fn fold<S: Mergeable>(
    timeline: &Timeline<'_>,
    next: &Timeline<'_>,
    sample: Option<Sample<'_>>,
    out: &mut Vec<u8>,
) {
    // Drop the events and the tiles that no window holds any more.
    let mut numbers = Numbers::new::<S>(timeline);
    numbers.events = timeline.after(numbers.events, numbers.event_bytes, next.floor());
    numbers.tiles = timeline.after(numbers.tiles, numbers.tile_bytes, next.floor());
    let due = numbers.take_due(next);

    // Copy the remaining events, with the sample at the place of its time. An event begins with 1 time, and a
    // tile with 2, which `copy` may have to re-encode.
    let copy_events = |events, out: &mut Vec<u8>| timeline.copy(events, numbers.event_bytes, 1, next, out);
    push_section(out, |out| {
        let Some(sample) = sample else { return copy_events(numbers.events, out) };
        let (later, earlier) = timeline.split(numbers.events, numbers.event_bytes, sample.time);
        copy_events(later, out);
        next.push_time(sample.time, out);
        push_value(sample.value, out);
        copy_events(earlier, out);
    });

    match due {
        Some(events) => numbers.push_tiles::<S>(events, next, out),
        None => timeline.copy(numbers.tiles, numbers.tile_bytes, 2, next, out),
    }
}

/// Summarises ever longer windows that end at the same time, in one pass.
pub(super) struct Scan<'a, S> {
    rest: Numbers<'a>,
    summary: S,
}

impl<'a, S: Mergeable> Scan<'a, S> {
    /// Starts a scan of the windows that end at `until`. It skips the events and the tiles after that time.
    ///
    /// Returns `None` if a tile has events on both sides of `until`, because it cannot be divided.
    #[inline(always)]
    pub(super) fn new(timeline: &'a Timeline<'a>, until: i64) -> Option<Self> {
        let mut rest = Numbers::new::<S>(timeline);
        rest.events = timeline.split(rest.events, rest.event_bytes, until).1;

        // Tiles may overlap, so any of the skipped ones may reach back into the windows.
        while let Some((tile, older)) = rest.tiles.split_at_checked(rest.tile_bytes)
            && timeline.time(tile) > until
        {
            if Tile::<S>::unpack(tile, timeline).first <= until {
                return None;
            }
            rest.tiles = older;
        }
        Some(Scan { rest, summary: S::EMPTY })
    }

    /// Extends the window back to `after`, and returns its summary. `after` must not be later than in the
    /// previous call.
    #[inline(always)]
    pub(super) fn back_to(&mut self, after: i64) -> S {
        let Numbers { timeline, events, event_bytes, tiles, tile_bytes } = &mut self.rest;
        let mut summary = self.summary;

        while let Some((event, rest)) = events.split_at_checked(*event_bytes)
            && timeline.time(event) > after
        {
            summary.merge(S::of_event(event));
            *events = rest;
        }
        while let Some((tile, rest)) = tiles.split_at_checked(*tile_bytes)
            && timeline.time(tile) > after
        {
            summary.merge(S::unpack(tile));
            *tiles = rest;
        }

        self.summary = summary;
        summary
    }
}
