//! The packed history of one entity, and the fold that every replica computes.
//!
//! ```text
//! newest (8)        the latest event time, in milliseconds since the Unix epoch
//! lateness (5)      the lateness that the series are packed for, in milliseconds
//! fallback          its length (LEB128); unless that is 0, the outlier's `replaced` byte and a history without a fallback
//! for each series   its length (LEB128) and its bytes
//! ```
//!
//! An entity's first event, one that is far ahead of all others, or one whose time was replaced by the present may be an
//! *outlier*: its date may be wrong. Until a later event confirms that time, the history keeps a *fallback*, which has all
//! events but that one (protocol rule 31).
//!
//! A history has its own lateness because the map's can change. It has dropped what only a later event would read, so its
//! lateness grows no faster than its newest time: the earliest time that gets features never moves back (protocol rule 34).

use super::{
    Event, Layout,
    layout::SeriesKind,
    numbers, set,
    timeline::{Sample, Timeline, push_section, take_section},
    values,
};

/// An event that is more than this ahead of the others may be an outlier: 30 days, in milliseconds.
const OUTLIER_MS: i64 = 30 * 86_400_000;
const LATENESS_BYTES: usize = 5;
const HEADER_BYTES: usize = size_of::<i64>() + LATENESS_BYTES;

/// How far an event must be ahead of another to be an outlier for it. A time that was replaced says nothing about the others.
fn outlier_ms(is_replaced: bool) -> i64 {
    if is_replaced { 0 } else { OUTLIER_MS }
}

/// A packed history. No bytes are the history of an entity without events.
#[derive(Clone, Copy, Debug, Default)]
pub struct History<'a>(pub &'a [u8]);

impl<'a> History<'a> {
    /// The time of the entity's newest event.
    pub fn newest(self) -> Option<i64> {
        self.0.first_chunk().map(|time| i64::from_le_bytes(*time))
    }

    /// The history that an event at this time reads: the fallback, if the newest event is an outlier for it.
    pub(super) fn at(self, time: i64) -> Self {
        self.fallback_for(time).unwrap_or(self)
    }

    /// The fallback, for an event that is far behind the newest one, or nearer to the others than to it.
    fn fallback_for(self, time: i64) -> Option<Self> {
        let fallback = History(self.sections().0.get(1..)?);
        let behind_ms = self.newest()?.saturating_sub(time);
        let is_nearer = fallback.newest().is_some_and(|newest| time.saturating_sub(newest) < behind_ms);
        (behind_ms > outlier_ms(self.is_outlier_replaced()) || is_nearer).then_some(fallback)
    }

    /// Whether the time of the event that the fallback lacks was replaced.
    fn is_outlier_replaced(self) -> bool {
        self.sections().0.first() == Some(&1)
    }

    /// The section of the fallback, and those of the series.
    fn sections(self) -> (&'a [u8], &'a [u8]) {
        let mut rest = self.0.get(HEADER_BYTES..).unwrap_or_default();
        (take_section(&mut rest), rest)
    }

    /// The lateness that it is packed for.
    fn packed_lateness_ms(self) -> Option<i64> {
        let &[.., a, b, c, d, e] = self.0.first_chunk::<HEADER_BYTES>()?;
        Some(i64::from_le_bytes([a, b, c, d, e, 0, 0, 0]))
    }

    /// How much older than the newest one an event may be and still get features.
    pub(super) fn lateness_ms(self, layout: &Layout) -> i64 {
        self.packed_lateness_ms().map_or(layout.lateness_ms, |packed| packed.min(layout.lateness_ms))
    }

    /// By how much its lateness is shorter than the layout's, which was raised.
    pub fn lateness_shortfall_ms(self, layout: &Layout) -> i64 {
        layout.lateness_ms - self.lateness_ms(layout)
    }

    /// Its lateness once its newest time has moved on to `newest`.
    fn lateness_ms_at(self, layout: &Layout, newest: i64) -> i64 {
        let advance_ms = self.newest().map_or(0, |before| newest - before);
        layout.lateness_ms.min(self.lateness_ms(layout) + advance_ms)
    }

    /// Each series of the layout. One that was added after the last event is empty.
    pub(super) fn timelines(self, layout: &'a Layout) -> impl Iterator<Item = Timeline<'a>> {
        let (newest, lateness_ms) = (self.newest().unwrap_or(0), self.packed_lateness_ms().unwrap_or(0));
        let mut rest = self.sections().1;
        layout
            .series
            .iter()
            .map(move |series| Timeline::new(series, take_section(&mut rest), newest, lateness_ms))
    }

    /// The history with one more event. The same events in the same order give the same bytes on every machine.
    pub fn fold(self, layout: &Layout, event: Event<'_>) -> Vec<u8> {
        let (time, is_replaced) = (event.time(), event.is_replaced());
        let fallback = match (self.newest(), self.fallback_for(time)) {
            (None, _) => Some((is_replaced, Vec::new())),
            (_, Some(fallback)) => {
                Some((self.is_outlier_replaced(), fallback.with_event(layout, event, None)))
            }
            (Some(newest), None) => {
                (time - newest > outlier_ms(is_replaced)).then(|| (is_replaced, self.without_fallback()))
            }
        };
        self.with_event(layout, event, fallback)
    }

    fn without_fallback(self) -> Vec<u8> {
        [self.0.get(..HEADER_BYTES).unwrap_or_default(), &[0], self.sections().1].concat()
    }

    fn with_event(self, layout: &Layout, event: Event<'_>, fallback: Option<(bool, Vec<u8>)>) -> Vec<u8> {
        let time = event.time();
        let samples = event.samples().map(|value| Some(Sample { time, value: value? }));
        let newest = self.newest().map_or(time, |newest| newest.max(time));
        let capacity = self.0.len() + event.0.len() + 8 * layout.series() + LATENESS_BYTES;
        pack(
            newest,
            self.lateness_ms_at(layout, newest),
            fallback,
            self.timelines(layout).zip(samples),
            capacity,
        )
    }

    /// The first `kept` series of this history, and the others of `rebuilt`. It has no fallback.
    pub fn backfill(self, layout: &Layout, kept: usize, rebuilt: History<'_>) -> Vec<u8> {
        let Some(newest) = self.newest().max(rebuilt.newest()) else { return Vec::new() };
        let lateness_ms = self.lateness_ms_at(layout, newest).min(rebuilt.lateness_ms_at(layout, newest));
        let timelines = self.timelines(layout).take(kept).chain(rebuilt.timelines(layout).skip(kept));
        pack(
            newest,
            lateness_ms,
            None,
            timelines.map(|timeline| (timeline, None)),
            self.0.len() + rebuilt.0.len(),
        )
    }
}

/// Packs each series as of the time `newest` and for this lateness, with its sample added.
fn pack<'a>(
    newest: i64,
    lateness_ms: i64,
    fallback: Option<(bool, Vec<u8>)>,
    series: impl Iterator<Item = (Timeline<'a>, Option<Sample<'a>>)>,
    capacity: usize,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity);
    out.extend_from_slice(&newest.to_le_bytes());
    out.extend_from_slice(&lateness_ms.to_le_bytes()[..LATENESS_BYTES]);
    push_section(&mut out, |out| {
        if let Some((is_replaced, fallback)) = &fallback {
            out.push(u8::from(*is_replaced));
            out.extend_from_slice(fallback);
        }
    });
    for (timeline, sample) in series {
        let next = Timeline::new(timeline.series, &[], newest, lateness_ms);
        let sample = sample.filter(|sample| sample.time > next.floor());
        push_section(&mut out, |out| match timeline.series.kind {
            SeriesKind::Times | SeriesKind::Numbers => numbers::fold(timeline, &next, sample, out),
            SeriesKind::Set => set::fold(timeline, &next, sample, out),
            SeriesKind::First | SeriesKind::Last => values::fold(timeline, &next, sample, out),
        });
    }
    out
}
