//! The layout of window states: all that a replica has to know to add an event to one. A *window state* is
//! the packed summary of the events of one entity, such as a card, from which its rolling features are read.
//!
//! A window state has one *series* for each aggregated value. A series keeps its newest events one by one,
//! and may merge older ones that are close in time into *tiles*. The layout is replicated in the partition's
//! log, so all replicas pack the same bytes.
//!
//! The *lateness* is how far an event may be behind its entity's newest one and still get features. A series
//! has to keep its events for its longest window plus the lateness, which is called its *reach*.

use embergrid_base::row::{Kind, enrichment::MAX_AHEAD_MS};
use serde::{Deserialize, Serialize};

/// A tile spans at most this fraction (1/48) of a window, so the window's old edge moves in steps of that
/// size.
const WINDOW_STEPS: i64 = 48;
/// A tile may always span this fraction (1/192) of its age. Otherwise a lateness of many windows would
/// multiply the number of tiles.
const AGE_STEPS: i64 = 4 * WINDOW_STEPS;

/// The series of a map's window states. A later layout of the map appends series, retires them, or has
/// another lateness or `keep`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub(super) series: Vec<Series>,
    /// The map's lateness. A window state that was packed for a shorter one grows into it.
    pub(super) lateness_ms: i64,
}

/// One series of a window state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Series {
    pub(super) kind: SeriesKind,
    /// The windows of its features, shortest first. It is empty once all of them are retired (removed from
    /// the definition), and the series then keeps nothing.
    pub(super) windows_ms: Vec<i64>,
    /// The number of newest events that are kept one by one.
    pub(super) keep: usize,
    /// Whether its events are labels, which can be taken back: it is a [ledger](super::ledger) then.
    pub(super) is_of_labels: bool,
    /// Whether each sample begins with its [provenance](super::provenance), by which an erasure finds it.
    pub(super) is_traced: bool,
    /// The type by which the samples of one time are sorted; none if they keep the order of their arrival, or
    /// if their order does not matter.
    pub(super) sorts_ties_as: Option<Kind>,
}

/// The data that a series keeps of an event, besides its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SeriesKind {
    /// Nothing.
    Times,
    /// An `f64`; NaN for null.
    Numbers,
    /// An `f64` whose weight halves every `half_life_ms`. Nulls are skipped.
    Decayed { half_life_ms: i64 },
    /// Two `f64`, for a slope; NaN for null.
    Points,
    /// The hash of a value.
    Set,
    /// A value, for as long as it can be the first of a window.
    First,
    /// A value, for as long as it can be the last of a window.
    Last,
    /// A sample of this kind, for as long as its event can be among the newest `n` of a window.
    Recent { n: u32, sample: SampleKind },
}

/// The data that a series of [recent](super::recent) events keeps of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SampleKind {
    /// An `f64`; NaN for null.
    Number,
    /// Two `f64`, for a slope; NaN for null.
    Point,
    /// The hash of a value, or null.
    Hash,
    /// A value, or null.
    Value,
    /// The elements that the event adds to a sequence that is a vector.
    Elements,
}

impl Layout {
    /// The number of series.
    pub fn series(&self) -> usize {
        self.series.len()
    }

    /// The first series from `from` on that is not retired; the number of series if there is none.
    pub fn next_active(&self, from: usize) -> usize {
        from + self.series.iter().skip(from).take_while(|series| series.windows_ms.is_empty()).count()
    }

    /// The time for which a window state is kept after its last change, in milliseconds. After that, no event
    /// that arrives on time can read anything from it. Its newest event may have been up to [`MAX_AHEAD_MS`]
    /// ahead of the clock.
    pub fn retention_ms(&self) -> i64 {
        self.reach_ms().saturating_add(MAX_AHEAD_MS)
    }

    /// The longest time by which an event may precede its entity's newest one, in milliseconds.
    pub fn lateness_ms(&self) -> i64 {
        self.lateness_ms
    }

    /// The longest window plus the lateness, in milliseconds; 0 without features.
    pub fn reach_ms(&self) -> i64 {
        self.series.iter().map(|series| series.reach_ms(self.lateness_ms)).max().unwrap_or(0)
    }
}

impl Series {
    /// The age from which no window holds an event, counted from the entity's newest one.
    pub(super) fn reach_ms(&self, lateness_ms: i64) -> i64 {
        self.windows_ms.last().map_or(0, |longest| longest.saturating_add(lateness_ms))
    }

    /// The longest time that a tile of this age may span, in milliseconds. It grows with the age.
    pub(super) fn tile_ms(&self, age_ms: i64, lateness_ms: i64) -> i64 {
        // The shortest window that can still hold events of this age needs the finest steps.
        let shortest = self.windows_ms.iter().find(|window| age_ms - lateness_ms < **window);
        let window_step_ms = shortest.map_or(0, |window| window / WINDOW_STEPS);
        window_step_ms.max(age_ms / AGE_STEPS)
    }
}
