//! The packed history of one entity, and the fold that every replica computes.
//!
//! ```text
//! newest (8)        the latest event time, in milliseconds since the Unix epoch
//! for each series   its length (LEB128) and its bytes
//! ```

use super::{
    Event, Layout,
    layout::SeriesKind,
    numbers, set,
    timeline::{Sample, Timeline, push_section, take_section},
    values,
};

/// A packed history. No bytes are the history of an entity without events.
#[derive(Clone, Copy, Debug, Default)]
pub struct History<'a>(pub &'a [u8]);

impl<'a> History<'a> {
    /// The time of the entity's newest event.
    pub fn newest(self) -> Option<i64> {
        self.0.first_chunk().map(|time| i64::from_le_bytes(*time))
    }

    /// Each series of the layout. One that was added after the last event is empty.
    pub(super) fn timelines(self, layout: &'a Layout) -> impl Iterator<Item = Timeline<'a>> {
        let (newest, mut rest) =
            (self.newest().unwrap_or(0), self.0.get(size_of::<i64>()..).unwrap_or_default());
        layout.series.iter().map(move |series| Timeline::new(series, take_section(&mut rest), newest))
    }

    /// The history with one more event. The same events in the same order give the same bytes on every machine.
    pub fn fold(self, layout: &Layout, event: Event<'_>) -> Vec<u8> {
        let time = event.time();
        let samples = event.samples().map(|value| Some(Sample { time, value: value? }));
        let newest = self.newest().map_or(time, |newest| newest.max(time));
        let capacity = self.0.len() + event.0.len() + 8 * layout.series();
        pack(newest, self.timelines(layout).zip(samples), capacity)
    }

    /// The first `kept` series of this history, and the others of `rebuilt`.
    pub fn backfill(self, layout: &Layout, kept: usize, rebuilt: History<'_>) -> Vec<u8> {
        let Some(newest) = self.newest().max(rebuilt.newest()) else { return Vec::new() };
        let timelines = self.timelines(layout).take(kept).chain(rebuilt.timelines(layout).skip(kept));
        pack(newest, timelines.map(|timeline| (timeline, None)), self.0.len() + rebuilt.0.len())
    }
}

/// Packs each series as of the time `newest`, with its sample added.
fn pack<'a>(
    newest: i64,
    series: impl Iterator<Item = (Timeline<'a>, Option<Sample<'a>>)>,
    capacity: usize,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity);
    out.extend_from_slice(&newest.to_le_bytes());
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
