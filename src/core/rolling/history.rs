//! The packed history of one entity, and the fold that every replica computes.
//!
//! ```text
//! newest (8)        the latest event time, in milliseconds since the Unix epoch
//! fallback          its length (LEB128); unless that is 0, a byte 1 and a history that has no fallback itself
//! for each series   its length (LEB128) and its bytes
//! ```
//!
//! An entity's first event, or one that is far ahead of all others, may be an *outlier*: its date may be wrong. Until a later
//! event confirms that time, the history keeps a *fallback*, which has all events but that one (protocol rule 31).

use super::{
    Event, Layout,
    layout::SeriesKind,
    numbers, set,
    timeline::{Sample, Timeline, push_section, take_section},
    values,
};

/// An event that is more than this ahead of the others may be an outlier: 30 days, in milliseconds.
const OUTLIER_MS: i64 = 30 * 86_400_000;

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
        (behind_ms > OUTLIER_MS || is_nearer).then_some(fallback)
    }

    /// The section of the fallback, and those of the series.
    fn sections(self) -> (&'a [u8], &'a [u8]) {
        let mut rest = self.0.get(size_of::<i64>()..).unwrap_or_default();
        (take_section(&mut rest), rest)
    }

    /// Each series of the layout. One that was added after the last event is empty.
    pub(super) fn timelines(self, layout: &'a Layout) -> impl Iterator<Item = Timeline<'a>> {
        let (newest, mut rest) = (self.newest().unwrap_or(0), self.sections().1);
        layout.series.iter().map(move |series| Timeline::new(series, take_section(&mut rest), newest))
    }

    /// The history with one more event. The same events in the same order give the same bytes on every machine.
    pub fn fold(self, layout: &Layout, event: Event<'_>) -> Vec<u8> {
        let time = event.time();
        let fallback = match (self.newest(), self.fallback_for(time)) {
            (None, _) => Some(Vec::new()),
            (_, Some(fallback)) => Some(fallback.with_event(layout, event, None)),
            (Some(newest), None) => (time - newest > OUTLIER_MS).then(|| self.without_fallback()),
        };
        self.with_event(layout, event, fallback.as_deref())
    }

    fn without_fallback(self) -> Vec<u8> {
        [self.0.get(..size_of::<i64>()).unwrap_or_default(), &[0], self.sections().1].concat()
    }

    fn with_event(self, layout: &Layout, event: Event<'_>, fallback: Option<&[u8]>) -> Vec<u8> {
        let time = event.time();
        let samples = event.samples().map(|value| Some(Sample { time, value: value? }));
        let newest = self.newest().map_or(time, |newest| newest.max(time));
        let capacity = self.0.len() + event.0.len() + 8 * layout.series();
        pack(newest, fallback, self.timelines(layout).zip(samples), capacity)
    }

    /// The first `kept` series of this history, and the others of `rebuilt`. It has no fallback.
    pub fn backfill(self, layout: &Layout, kept: usize, rebuilt: History<'_>) -> Vec<u8> {
        let Some(newest) = self.newest().max(rebuilt.newest()) else { return Vec::new() };
        let timelines = self.timelines(layout).take(kept).chain(rebuilt.timelines(layout).skip(kept));
        pack(newest, None, timelines.map(|timeline| (timeline, None)), self.0.len() + rebuilt.0.len())
    }
}

/// Packs each series as of the time `newest`, with its sample added.
fn pack<'a>(
    newest: i64,
    fallback: Option<&[u8]>,
    series: impl Iterator<Item = (Timeline<'a>, Option<Sample<'a>>)>,
    capacity: usize,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity);
    out.extend_from_slice(&newest.to_le_bytes());
    push_section(&mut out, |out| {
        if let Some(fallback) = fallback {
            out.push(1);
            out.extend_from_slice(fallback);
        }
    });
    for (timeline, sample) in series {
        let sample = sample.filter(|sample| newest - sample.time < timeline.series.reach_ms());
        push_section(&mut out, |out| match timeline.series.kind {
            SeriesKind::Times | SeriesKind::Numbers => numbers::fold(timeline, newest, sample, out),
            SeriesKind::Set => set::fold(timeline, newest, sample, out),
            SeriesKind::First | SeriesKind::Last => values::fold(timeline, newest, sample, out),
        });
    }
    out
}
