//! The window state of one entity, such as a card: the packed summary of its events, from which its rolling
//! features are read.
//!
//! It has one *series* for each aggregated value. A state is never changed in place: *folding* an event into
//! it packs a new one. Every replica computes the fold itself, so it must be deterministic.
//!
//! ```text
//! newest (8)        the latest event time, in milliseconds since the Unix epoch
//! lateness (5)      the lateness that the series are packed for, in milliseconds
//! fallback          its length (LEB128); unless that is 0, the first outlier's `replaced` byte,
//!                   its time (8) if that byte is 1, and a window state without a fallback
//! for each series   its length (LEB128) and its bytes
//! ```
//!
//! # Outliers
//!
//! An event gets features only if it is behind the newest one by no more than the *lateness*. So a single
//! event with a wrong date could make all others too late. Three kinds of event may be such an *outlier*: an
//! entity's first, one that is far ahead of all others, and one whose time was in the future and was
//! *replaced* by the present.
//!
//! Until a later event confirms that time, the window state keeps a *fallback*, a second state with all
//! events before it. Events that are far behind the outlier read the fallback, and are folded into both. One
//! replaced time does not confirm another (protocol rule 31).
//!
//! # Changes of the lateness
//!
//! A window state has its own lateness because the map's can change. When the map's is raised, the state has
//! already dropped what later events would need. So its lateness grows no faster than its newest time: the
//! earliest time that gets features never moves back (protocol rule 34).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use super::{
    Event, Events, LabelChange, Layout, Tag,
    layout::SeriesKind,
    ledger,
    numbers::{self, Summary},
    recent, set,
    slope::Regression,
    timeline::{Sample, Timeline, push_section, take_section},
    values,
};

/// An event that is more than this ahead of the others may be an outlier: 30 days, in milliseconds.
const OUTLIER_MS: i64 = 30 * 86_400_000;
const LATENESS_BYTES: usize = 5;
const HEADER_BYTES: usize = size_of::<i64>() + LATENESS_BYTES;

/// The lead, in milliseconds, beyond which an event is an outlier relative to another. A replaced time says
/// nothing about the entity's other times, so any lead is enough for it.
fn outlier_ms(is_replaced: bool) -> i64 {
    if is_replaced { 0 } else { OUTLIER_MS }
}

/// A window state without its outliers.
#[derive(Clone, Copy)]
struct Fallback<'a> {
    /// The state with all events that are earlier than `since`.
    state: WindowState<'a>,
    /// The time of the first outlier. Unless that was replaced, it is the entity's newest time.
    since: i64,
    /// Whether the time of the first outlier was replaced by the present.
    is_replaced: bool,
}

impl Fallback<'_> {
    /// Whether an event at this time reads the fallback: it is far behind the outliers, or nearer to the
    /// other events than to them.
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

    /// The time of its newest event that is not treated as an outlier, or else of its newest event.
    pub fn newest_without_outliers(self) -> Option<i64> {
        self.fallback().and_then(|fallback| fallback.state.newest()).or(self.newest())
    }

    /// The time from which on its events are treated as outliers; none if its newest time is confirmed, or is
    /// its only one.
    pub fn outliers_since(self) -> Option<i64> {
        let fallback = self.fallback()?;
        if !fallback.is_replaced && fallback.state.newest().is_none() {
            return None;
        }
        Some(fallback.since)
    }

    /// Whether an event at this time is the entity's newest, apart from later ones that it treats as
    /// outliers.
    pub fn overtakes_outliers(self, time: i64) -> bool {
        self.fallback().is_some_and(|fallback| fallback.serves(time) && fallback.state.newest() <= Some(time))
    }

    /// The window state that an event at this time reads: the fallback, if the newest events are outliers for
    /// it.
    pub(super) fn at(self, time: i64) -> Self {
        match self.fallback() {
            Some(fallback) if fallback.serves(time) => fallback.state,
            _ => self,
        }
    }

    /// The window state that has all events before this time and no outlier. `None` if there is no such
    /// state, because a time from then on has been confirmed.
    fn before(self, time: i64) -> Option<Self> {
        if self.newest().is_none_or(|newest| newest < time) {
            return Some(self);
        }

        let fallback = self.fallback()?;
        if fallback.since >= time { Some(fallback.state) } else { None }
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

    /// The milliseconds by which its lateness still falls short of the layout's, after that was raised.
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

    /// Folds a reversal, the event that takes back a label such as a chargeback. It neither moves the newest
    /// time nor confirms it, so it makes no row late. It does not create a window state.
    #[cold]
    fn with_reversal(self, layout: &Layout, event: Event<'_>) -> Vec<u8> {
        let Some(newest) = self.newest() else { return Vec::new() };

        // The fallback may count the label too.
        let packed;
        let fallback = match self.fallback() {
            Some(fallback) => {
                packed = fallback.state.with_reversal(layout, event);
                Some(Fallback { state: WindowState(&packed), ..fallback })
            }
            None => None,
        };

        let mut packer = Packer::new(newest, self.lateness_ms(layout), fallback, self.0.len());
        for (timeline, sample) in self.timelines(layout).zip(event.samples()) {
            packer.push(&timeline, sample.map(|sample| (event, sample)));
        }
        packer.out
    }

    /// [Folds](Self::fold) an event, and in the same pass calls `visit` with each series of the window state
    /// that the event [reads](Self::at).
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
            // The entity's first event may be an outlier. Its fallback is empty.
            (None, _) => Some(Fallback { state: WindowState::default(), since: time, is_replaced }),
            // The event is well behind the outliers. It reads the fallback, and is folded into both states.
            (_, Some(fallback)) if fallback.serves(time) => {
                packed = fallback.state.with_event(layout, event, None, visit);
                let fallback = Fallback { state: WindowState(&packed), ..fallback };
                return self.with_event(layout, event, Some(fallback), &mut |_| ());
            }
            // One replaced time does not confirm another.
            (_, Some(fallback)) if fallback.is_replaced && is_replaced => Some(fallback),
            // The event is a new outlier, so the state before it becomes the fallback.
            (Some(newest), _) if time - newest > outlier_ms(is_replaced) => {
                packed = self.without_fallback();
                Some(Fallback { state: WindowState(&packed), since: time, is_replaced })
            }
            // Any other event confirms the newest time.
            _ => None,
        };
        self.with_event(layout, event, fallback, visit)
    }

    /// The window state with more events, in their order.
    pub fn fold_all(self, layout: &Layout, events: Events<'_>) -> Vec<u8> {
        let mut folded: Option<Vec<u8>> = None;
        for event in events {
            let next = match &folded {
                Some(packed) => WindowState(packed).fold(layout, event),
                None => self.fold(layout, event),
            };
            folded = Some(next);
        }
        folded.unwrap_or_else(|| self.0.to_vec())
    }

    /// The window state without the values of `first`, `last` and `sequence` that came from erased entities
    /// (protocol rule 95).
    pub fn erase(self, layout: &Layout, is_erased: &mut dyn FnMut(Tag) -> bool) -> Vec<u8> {
        let Some(header) = self.0.get(..HEADER_BYTES) else { return Vec::new() };
        let mut out = header.to_vec();

        push_section(&mut out, |out| {
            if let Some(fallback) = self.fallback() {
                let erased = fallback.state.erase(layout, is_erased);
                Fallback { state: WindowState(&erased), ..fallback }.pack(out);
            }
        });

        let mut rest = self.sections().1;
        for timeline in self.timelines(layout) {
            // Series that were added after the last event are not stored, and stay that way.
            if rest.is_empty() {
                break;
            }
            let bytes = take_section(&mut rest);
            push_section(&mut out, |out| match timeline.series {
                // Only a traced series stores the entities that its values came from.
                series if !series.is_traced => out.extend_from_slice(bytes),
                // A retired series, whose features were all removed, cannot be parsed without its windows,
                // and nothing reads it.
                series if series.windows_ms.is_empty() => {}
                series if series.is_of_labels => ledger::erase(&timeline, is_erased, out),
                _ => values::erase(&timeline, is_erased, out),
            });
        }
        out
    }

    /// A copy of the window state whose fallback section is empty.
    fn without_fallback(self) -> Vec<u8> {
        [self.0.get(..HEADER_BYTES).unwrap_or_default(), &[0], self.sections().1].concat()
    }

    /// Packs the series with an event added, and with the given fallback. `visit` sees each series as it was
    /// before.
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

    /// Combines the first `kept` series of this window state with the other series of `rebuilt`, a state that
    /// was computed from the stored rows. The fallback is combined in the same way, if both can give one.
    pub fn backfill(self, layout: &Layout, kept: usize, rebuilt: WindowState<'_>) -> Vec<u8> {
        let Some(newest) = self.newest().max(rebuilt.newest()) else { return Vec::new() };

        // The outliers begin at the first replaced time, or else only the newest time can be one. A fallback
        // needs the events before that from both states.
        let replaced = self.fallback().filter(|own| own.is_replaced);
        let since = replaced.map_or(newest, |own| own.since);
        let (Some(own_earlier), Some(rebuilt_earlier)) = (self.before(since), rebuilt.before(since)) else {
            return self.merge(layout, kept, rebuilt, None);
        };
        let packed = own_earlier.merge(layout, kept, rebuilt_earlier, None);
        let earlier = WindowState(&packed);

        // A known outlier stays one. An event that was alone in this window state is judged again, because
        // the rows may show that it is near to others.
        let was_outlier = replaced.is_some()
            || self.fallback().is_some_and(|own| own.since == since && own.state.newest().is_some());
        let is_outlier = was_outlier || earlier.newest().is_none_or(|others| since - others > OUTLIER_MS);
        let fallback = if is_outlier {
            Some(Fallback { state: earlier, since, is_replaced: replaced.is_some() })
        } else {
            None
        };
        self.merge(layout, kept, rebuilt, fallback)
    }

    /// Packs the first `kept` series of this window state and the others of `rebuilt`, with the given
    /// fallback.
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
        for timeline in timelines {
            packer.push(&timeline, None);
        }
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
    /// Writes the header and the fallback. `capacity` is the expected length of the result, in bytes.
    fn new(newest: i64, lateness_ms: i64, fallback: Option<Fallback<'_>>, capacity: usize) -> Self {
        /// Capacities are rounded up to a multiple of this. With few sizes, the buffers stay off the
        /// allocator's cold free lists, which serve the stored window states.
        const SIZE_CLASS_BYTES: usize = 2 << 10;

        let mut out = Vec::with_capacity(capacity.next_multiple_of(SIZE_CLASS_BYTES));
        out.extend_from_slice(&newest.to_le_bytes());
        out.extend_from_slice(&lateness_ms.to_le_bytes()[..LATENESS_BYTES]);
        push_section(&mut out, |out| {
            if let Some(fallback) = fallback {
                fallback.pack(out);
            }
        });
        Packer { newest, lateness_ms, out }
    }

    /// Appends the next series, with its sample of an event added.
    #[inline(always)]
    fn push(&mut self, timeline: &Timeline<'_>, sample: Option<(Event<'_>, &[u8])>) {
        let next = Timeline::new(timeline.series, &[], self.newest, self.lateness_ms);
        if timeline.series.is_of_labels {
            let change = sample.and_then(|(event, sample)| Some((event.label()?, sample)));
            push_section(&mut self.out, |out| ledger::fold(timeline, &next, change, out));
            return;
        }

        // An event that is too old for any window of the series is left out.
        let sample = sample
            .map(|(event, value)| Sample { time: event.time(), value })
            .filter(|sample| sample.time > next.floor());
        push_section(&mut self.out, |out| match timeline.series.kind {
            SeriesKind::Times | SeriesKind::Numbers | SeriesKind::Decayed { .. } => {
                numbers::fold::<Summary>(timeline, &next, sample, out)
            }
            SeriesKind::Points => numbers::fold::<Regression>(timeline, &next, sample, out),
            SeriesKind::Set => set::fold(timeline, &next, sample, out),
            SeriesKind::First => values::fold_first(timeline, &next, sample, out),
            SeriesKind::Last => values::fold_last(timeline, &next, sample, out),
            SeriesKind::Recent { n, .. } => recent::fold(n as usize, timeline, &next, sample, out),
        });
    }
}
