//! The packed window state of one entity, and the fold that every replica computes.
//!
//! ```text
//! newest (8)        the latest event time, in milliseconds since the Unix epoch
//! lateness (5)      the lateness that the series are packed for, in milliseconds
//! fallback          its length (LEB128); unless that is 0, the first outlier's `replaced` byte, its time (8) if that byte
//!                   is 1, and a window state without a fallback
//! for each series   its length (LEB128) and its bytes
//! ```
//!
//! An entity's first event, one that is far ahead of all others, or one whose time was replaced by the
//! present may be an *outlier*: its date may be wrong. Until a later event confirms that time, the window
//! state keeps a *fallback*, which has all events before it. One replaced time does not confirm another
//! (protocol rule 31).
//!
//! A window state has its own lateness because the map's can change. It has dropped what only a later event
//! would read, so its lateness grows no faster than its newest time: the earliest time that gets features
//! never moves back (protocol rule 34).

use super::{
    Event, Events, LabelChange, Layout, Tag,
    layout::SeriesKind,
    ledger, numbers, sequence, set,
    timeline::{Sample, Timeline, push_section, take_section},
    values,
};

/// An event that is more than this ahead of the others may be an outlier: 30 days, in milliseconds.
const OUTLIER_MS: i64 = 30 * 86_400_000;
const LATENESS_BYTES: usize = 5;
const HEADER_BYTES: usize = size_of::<i64>() + LATENESS_BYTES;

/// The lead, in milliseconds, beyond which an event is an outlier relative to another. A time that was
/// replaced says nothing about the others.
fn outlier_ms(is_replaced: bool) -> i64 {
    if is_replaced { 0 } else { OUTLIER_MS }
}

/// A window state without its outliers.
#[derive(Clone, Copy)]
struct Fallback<'a> {
    /// It has all events that are earlier than `since`.
    state: WindowState<'a>,
    /// The time of the first outlier. Unless that was replaced, it is the entity's newest time.
    since: i64,
    is_replaced: bool,
}

impl Fallback<'_> {
    /// Whether an event at this time reads it: one that is far behind the outliers, or nearer to the others
    /// than to them.
    fn serves(self, time: i64) -> bool {
        let behind_ms = self.since.saturating_sub(time);
        let is_nearer = self.state.newest().is_some_and(|newest| time.saturating_sub(newest) < behind_ms);
        behind_ms > outlier_ms(self.is_replaced) || (behind_ms > 0 && is_nearer)
    }

    fn pack(self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_replaced));
        if self.is_replaced {
            out.extend_from_slice(&self.since.to_le_bytes());
        }
        out.extend_from_slice(self.state.0);
    }
}

/// A packed window state. It is empty for an entity without events.
#[derive(Clone, Copy, Debug, Default)]
pub struct WindowState<'a>(pub &'a [u8]);

impl<'a> WindowState<'a> {
    /// The time of the entity's newest event.
    pub fn newest(self) -> Option<i64> {
        self.0.first_chunk().map(|time| i64::from_le_bytes(*time))
    }

    /// The time from which on its events are treated as outliers; none if its newest time is confirmed, or is
    /// its only one.
    pub fn outliers_since(self) -> Option<i64> {
        let fallback =
            self.fallback().filter(|fallback| fallback.is_replaced || fallback.state.newest().is_some());
        fallback.map(|fallback| fallback.since)
    }

    /// Whether an event at this time is the entity's newest apart from later ones, which are outliers for it.
    pub fn overtakes_outliers(self, time: i64) -> bool {
        self.fallback().is_some_and(|fallback| fallback.serves(time) && fallback.state.newest() <= Some(time))
    }

    /// The window state that an event at this time reads: the fallback, if the newest events are outliers for
    /// it.
    pub(super) fn at(self, time: i64) -> Self {
        self.fallback().filter(|fallback| fallback.serves(time)).map_or(self, |fallback| fallback.state)
    }

    /// The window state that has all events before this time and no outlier; none if it has confirmed a time
    /// from there on.
    fn before(self, time: i64) -> Option<Self> {
        if self.newest().is_none_or(|newest| newest < time) {
            return Some(self);
        }
        self.fallback().filter(|fallback| fallback.since >= time).map(|fallback| fallback.state)
    }

    fn fallback(self) -> Option<Fallback<'a>> {
        let (&replaced, rest) = self.sections().0.split_first()?;
        if replaced == 0 {
            return Some(Fallback { state: WindowState(rest), since: self.newest()?, is_replaced: false });
        }
        let (since, rest) = rest.split_first_chunk()?;
        Some(Fallback { state: WindowState(rest), since: i64::from_le_bytes(*since), is_replaced: true })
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

    /// The longest time by which an event may precede the newest one and still get features.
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
        let newest = self.newest().unwrap_or(0);
        let lateness_ms = self.packed_lateness_ms().unwrap_or(0);
        let mut rest = self.sections().1;
        layout
            .series
            .iter()
            .map(move |series| Timeline::new(series, take_section(&mut rest), newest, lateness_ms))
    }

    /// The window state with one more event. The same events in the same order give the same bytes on every
    /// machine.
    pub fn fold(self, layout: &Layout, event: Event<'_>) -> Vec<u8> {
        match event.label() {
            Some(LabelChange { until: Some(_), .. }) => self.with_reversal(layout, event),
            _ => self.visit_and_fold(layout, event, &mut |_| ()),
        }
    }

    /// A reversal neither moves the newest time nor confirms it, so it makes no row late. It begins no window
    /// state.
    #[cold]
    fn with_reversal(self, layout: &Layout, event: Event<'_>) -> Vec<u8> {
        let Some(newest) = self.newest() else { return Vec::new() };
        let packed =
            self.fallback().map(|fallback| fallback.state.with_reversal(layout, event)).unwrap_or_default();
        let fallback = self.fallback().map(|fallback| Fallback { state: WindowState(&packed), ..fallback });
        let mut packer = Packer::new(newest, self.lateness_ms(layout), fallback, self.0.len());
        for (timeline, sample) in self.timelines(layout).zip(event.samples()) {
            packer.push(&timeline, sample.map(|sample| (event, sample)));
        }
        packer.out
    }

    /// [Folds](Self::fold) an event, and in the same pass shows each series of the window state that the
    /// event [reads](Self::at).
    pub(super) fn visit_and_fold(
        self,
        layout: &'a Layout,
        event: Event<'_>,
        visit: &mut dyn FnMut(&Timeline<'a>),
    ) -> Vec<u8> {
        let time = event.time();
        let is_replaced = event.is_replaced();
        let packed;
        let fallback = match (self.newest(), self.fallback()) {
            (None, _) => Some(Fallback { state: WindowState::default(), since: time, is_replaced }),
            (_, Some(fallback)) if fallback.serves(time) => {
                packed = fallback.state.with_event(layout, event, None, visit);
                return self.with_event(
                    layout,
                    event,
                    Some(Fallback { state: WindowState(&packed), ..fallback }),
                    &mut |_| (),
                );
            }
            (_, Some(fallback)) if fallback.is_replaced && is_replaced => Some(fallback),
            (Some(newest), _) if time - newest > outlier_ms(is_replaced) => {
                packed = self.without_fallback();
                Some(Fallback { state: WindowState(&packed), since: time, is_replaced })
            }
            _ => None,
        };
        self.with_event(layout, event, fallback, visit)
    }

    /// The window state with more events, in their order.
    pub fn fold_all(self, layout: &Layout, events: Events<'_>) -> Vec<u8> {
        let fold = |before: Option<Vec<u8>>, event| {
            Some(before.as_deref().map_or(self, WindowState).fold(layout, event))
        };
        events.fold(None, fold).unwrap_or_else(|| self.0.to_vec())
    }

    /// The window state without the values of `first`, `last` and `sequence` that came from erased entities
    /// (protocol rule 95).
    pub fn erase(self, layout: &Layout, is_erased: &mut dyn FnMut(Tag) -> bool) -> Vec<u8> {
        let Some(header) = self.0.get(..HEADER_BYTES) else { return Vec::new() };
        let mut out = header.to_vec();
        push_section(&mut out, |out| {
            if let Some(fallback) = self.fallback() {
                Fallback { state: WindowState(&fallback.state.erase(layout, is_erased)), ..fallback }
                    .pack(out);
            }
        });
        let mut rest = self.sections().1;
        let stored = std::iter::from_fn(|| (!rest.is_empty()).then(|| take_section(&mut rest)));
        for (timeline, bytes) in self.timelines(layout).zip(stored) {
            push_section(&mut out, |out| match timeline.series {
                series if !series.is_traced => out.extend_from_slice(bytes),
                // A retired series cannot be parsed without its windows, and nothing reads it.
                series if series.windows_ms.is_empty() => {}
                series if series.is_of_labels => ledger::erase(&timeline, is_erased, out),
                _ => values::erase(&timeline, is_erased, out),
            });
        }
        out
    }

    fn without_fallback(self) -> Vec<u8> {
        [self.0.get(..HEADER_BYTES).unwrap_or_default(), &[0], self.sections().1].concat()
    }

    fn with_event(
        self,
        layout: &'a Layout,
        event: Event<'_>,
        fallback: Option<Fallback<'_>>,
        visit: &mut dyn FnMut(&Timeline<'a>),
    ) -> Vec<u8> {
        let time = event.time();
        let mut samples = event.samples();
        let newest = self.newest().map_or(time, |newest| newest.max(time));
        let capacity = self.0.len() + event.0.len() + 8 * layout.series() + LATENESS_BYTES;
        let mut packer = Packer::new(newest, self.lateness_ms_at(layout, newest), fallback, capacity);
        for timeline in self.timelines(layout) {
            visit(&timeline);
            packer.push(&timeline, samples.next().flatten().map(|sample| (event, sample)));
        }
        packer.out
    }

    /// The first `kept` series of this window state, and the others of `rebuilt`. So is its fallback, where
    /// both can give one.
    pub fn backfill(self, layout: &Layout, kept: usize, rebuilt: WindowState<'_>) -> Vec<u8> {
        let Some(newest) = self.newest().max(rebuilt.newest()) else { return Vec::new() };
        let replaced = self.fallback().filter(|own| own.is_replaced);
        let since = replaced.map_or(newest, |own| own.since);
        let earlier = self.before(since).zip(rebuilt.before(since));
        let packed = earlier.map(|(own, rebuilt)| own.merge(layout, kept, rebuilt, None));
        // The rows may show that an event which was alone in this window state is near to others.
        let was_outlier = replaced.is_some()
            || self.fallback().is_some_and(|own| own.since == since && own.state.newest().is_some());
        let state = packed
            .as_deref()
            .map(WindowState)
            .filter(|state| was_outlier || state.newest().is_none_or(|others| since - others > OUTLIER_MS));
        let fallback = state.map(|state| Fallback { state, since, is_replaced: replaced.is_some() });
        self.merge(layout, kept, rebuilt, fallback)
    }

    fn merge(
        self,
        layout: &Layout,
        kept: usize,
        rebuilt: WindowState<'_>,
        fallback: Option<Fallback<'_>>,
    ) -> Vec<u8> {
        let Some(newest) = self.newest().max(rebuilt.newest()) else { return Vec::new() };
        let lateness_ms = self.lateness_ms_at(layout, newest).min(rebuilt.lateness_ms_at(layout, newest));
        let timelines = self.timelines(layout).take(kept).chain(rebuilt.timelines(layout).skip(kept));
        let mut packer = Packer::new(newest, lateness_ms, fallback, self.0.len() + rebuilt.0.len());
        timelines.for_each(|timeline| packer.push(&timeline, None));
        packer.out
    }
}

/// Packs a window state as of the time `newest`, and for this lateness.
struct Packer {
    newest: i64,
    lateness_ms: i64,
    out: Vec<u8>,
}

impl Packer {
    fn new(newest: i64, lateness_ms: i64, fallback: Option<Fallback<'_>>, capacity: usize) -> Self {
        /// Few sizes keep the buffers off the cold free lists of stored window states.
        const SIZE_CLASS_BYTES: usize = 2 << 10;
        let mut out = Vec::with_capacity(capacity.next_multiple_of(SIZE_CLASS_BYTES));
        out.extend_from_slice(&newest.to_le_bytes());
        out.extend_from_slice(&lateness_ms.to_le_bytes()[..LATENESS_BYTES]);
        push_section(&mut out, |out| fallback.into_iter().for_each(|fallback| fallback.pack(out)));
        Packer { newest, lateness_ms, out }
    }

    /// Appends the next series, with its sample of an event added.
    #[inline(always)]
    fn push(&mut self, timeline: &Timeline<'_>, sample: Option<(Event<'_>, &[u8])>) {
        let next = Timeline::new(timeline.series, &[], self.newest, self.lateness_ms);
        if timeline.series.is_of_labels {
            let change = sample.and_then(|(event, sample)| Some((event.label()?, sample)));
            return push_section(&mut self.out, |out| ledger::fold(timeline, &next, change, out));
        }
        let sample = sample
            .map(|(event, value)| Sample { time: event.time(), value })
            .filter(|sample| sample.time > next.floor());
        push_section(&mut self.out, |out| match timeline.series.kind {
            SeriesKind::Times | SeriesKind::Numbers | SeriesKind::Decayed { .. } => {
                numbers::fold(timeline, &next, sample, out)
            }
            SeriesKind::Set => set::fold(timeline, &next, sample, out),
            SeriesKind::First | SeriesKind::Last => values::fold(timeline, &next, sample, out),
            SeriesKind::Sequence { n } => sequence::fold(n, timeline, &next, sample, out),
        });
    }
}
