//! An upper bound on the size of a window state: the packed summary of the events of one entity, such as a
//! card, from which its rolling features are read.
//!
//! Every event copies its entity's window state, on every replica. So a definition is rejected if a busy
//! entity could grow too large a state. The bound adds up the worst case of each *series*, the part of the
//! state for one aggregated value, and mirrors the formats of the modules that pack them. The *lateness* is
//! how far an event may be behind its entity's newest one and still get features.

use embergrid_types::{Error, Result};

use super::{
    Plan, Tag,
    event::MAX_SAMPLE_BYTES,
    layout::{SampleKind, Series, SeriesKind},
    ledger,
    numbers::{Mergeable, Summary, TILED_TOGETHER},
    plan::SeriesPlan,
    recent,
    set::{EXACT_VALUES, HASH_BYTES, MAX_OCCURRENCES},
    slope::Regression,
    timeline::Timeline,
    values,
};

/// The longest window state that a definition may allow, in bytes. A *fallback*, the copy that a state keeps
/// while its newest time may be wrong, may take as much again.
pub const MAX_WINDOW_STATE_BYTES: usize = 2 << 20;

/// The number of values that sampling keeps of a set of half a million. It grows with the logarithm of the
/// set's size.
const SAMPLED_VALUES: usize = 8 * EXACT_VALUES;

impl Plan {
    /// Rejects features with which the window state of one entity may grow beyond [`MAX_WINDOW_STATE_BYTES`].
    pub fn check_window_state_bytes(&self) -> Result<()> {
        let bytes = self.max_window_state_bytes();
        if bytes <= MAX_WINDOW_STATE_BYTES {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "with these rolling features the window state of one entity may take {bytes} bytes, more than \
             the limit of {MAX_WINDOW_STATE_BYTES}"
        ))
        .hint(
            "use a smaller `keep`, a shorter `lateness`, or fewer features; the largest are `distinct`, \
             `unseen`, wide sequences, and `first`, `last` and `sequence` of strings",
        ))
    }

    /// An upper bound on the bytes of all series. It does not hold for a set that is far larger than
    /// [`SAMPLED_VALUES`] allows for, or whose values were chosen for their hashes. It also leaves out the
    /// fallback, a second copy of the series that is kept until a later event confirms a doubtful time.
    pub(super) fn max_window_state_bytes(&self) -> usize {
        let series = self.layout.series.iter().zip(&self.series);
        series
            .map(|(series, plan)| max_bytes(series, plan, self.layout.lateness_ms, self.entities.len()))
            .sum()
    }
}

/// An upper bound on the bytes of one series, if each row belongs to up to `entities` entities.
fn max_bytes(series: &Series, plan: &SeriesPlan, lateness_ms: i64, entities: usize) -> usize {
    // A series whose features are all retired (removed from the definition) keeps nothing.
    let (Some(feature), Some(shortest_ms)) = (plan.features.first(), series.windows_ms.first()) else {
        return 0;
    };

    let timeline = Timeline::new(series, &[], 0, lateness_ms);
    let reach_ms = series.reach_ms(lateness_ms);
    let time_bytes = timeline.time_bytes();
    let value_bytes = if feature.kind.holds_text() { MAX_SAMPLE_BYTES } else { size_of::<f64>() };
    // A traced sample also holds its provenance: a tag for each entity, by which an erasure finds it. The
    // lengths of the provenance and of such a sample may take two bytes each. One of those four bytes is
    // counted below, which leaves 3.
    let provenance = if series.is_traced { 3 + entities * size_of::<Tag>() } else { 0 };

    if series.is_of_labels {
        return ledger::max_bytes(series, max_tiles(&timeline, reach_ms), provenance + value_bytes);
    }

    // A value of `first` or `last` has a time, one byte for its length, and its bytes.
    let copy_bytes = time_bytes + 1 + provenance + value_bytes;
    match series.kind {
        SeriesKind::Times | SeriesKind::Numbers | SeriesKind::Decayed { .. } => {
            numbers_bytes::<Summary>(&timeline, reach_ms)
        }
        SeriesKind::Points => numbers_bytes::<Regression>(&timeline, reach_ms),
        // Beyond its exact events, `first` keeps as many values as there would be tiles.
        SeriesKind::First => (timeline.max_exact() + max_tiles(&timeline, reach_ms)) * copy_bytes,
        // `last` keeps one more value, and the marker of a gap.
        SeriesKind::Last => (timeline.max_exact() + 2) * copy_bytes + values::GAP.len(),
        SeriesKind::Recent { n, sample } => {
            // A hash and a value end with a flag for null.
            let sample_bytes = match sample {
                SampleKind::Number => size_of::<f64>(),
                SampleKind::Point => Regression::SAMPLE_BYTES,
                SampleKind::Hash => HASH_BYTES + 1,
                SampleKind::Value => value_bytes + 1,
                SampleKind::Elements => plan.of.len() * size_of::<f32>(),
            };

            // The length of an event takes up to two bytes, and the marker of a gap less than one more event.
            let event_bytes = time_bytes + 2 + provenance + sample_bytes;
            (recent::max_events(&timeline, n as usize) + 1) * event_bytes
        }
        SeriesKind::Set => {
            // Within the lateness, a value keeps up to two occurrences for each length of the shortest
            // window.
            let occurrences = 1 + 2 * (lateness_ms / shortest_ms) as usize;
            SAMPLED_VALUES.saturating_mul(occurrences).min(MAX_OCCURRENCES) * (time_bytes + HASH_BYTES)
        }
    }
}

/// An upper bound on the bytes of a series of numbers whose tiles have the summary `S`.
fn numbers_bytes<S: Mergeable>(timeline: &Timeline<'_>, reach_ms: i64) -> usize {
    let time_bytes = timeline.time_bytes();
    let events_bytes = (timeline.max_exact() + TILED_TOGETHER) * (time_bytes + S::SAMPLE_BYTES);
    let tiles_bytes = max_tiles(timeline, reach_ms) * (2 * time_bytes + size_of::<S>());
    events_bytes + tiles_bytes
}

/// The maximum number of tiles (summaries of events that are close in time) up to the age `reach_ms`.
///
/// Neighbours merge if they fit one tile, so any two together span more than the widest tile of their age.
/// That allows two tiles for each such width.
fn max_tiles(timeline: &Timeline<'_>, reach_ms: i64) -> usize {
    let mut widths = 0;
    let mut age_ms = 0;
    while age_ms <= reach_ms {
        widths += 1;
        age_ms += timeline.tile_ms(timeline.newest - age_ms) + 1;
    }
    2 * widths
}
