//! The length of the longest window state that a definition allows. Every event copies its entity's window
//! state, on every replica.

use embergrid_base::row::Kind;
use embergrid_types::{Error, Result};

use super::{
    Plan, Tag,
    event::MAX_SAMPLE_BYTES,
    layout::{Series, SeriesKind},
    ledger,
    numbers::{Summary, TILED_TOGETHER},
    plan::SeriesPlan,
    sequence,
    set::{EXACT_VALUES, HASH_BYTES, MAX_OCCURRENCES},
    timeline::Timeline,
};

/// The longest window state that a definition may allow, in bytes. A fallback may take as much again.
pub const MAX_WINDOW_STATE_BYTES: usize = 2 << 20;

/// The values that sampling leaves of a set of half a million. It grows with the logarithm of their number.
const SAMPLED_VALUES: usize = 8 * EXACT_VALUES;

impl Plan {
    /// Refuses features with which the window state of one entity may grow beyond [`MAX_WINDOW_STATE_BYTES`].
    pub fn check_window_state_bytes(&self) -> Result<()> {
        let bytes = self.max_window_state_bytes();
        if bytes <= MAX_WINDOW_STATE_BYTES {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "with these rolling features the window state of one entity may take {bytes} bytes, more than the limit of {MAX_WINDOW_STATE_BYTES}"
        ))
        .hint("use fewer features, especially `first` and `last` of texts, `distinct`, `unseen` and wide sequences, a smaller `keep` or a shorter `lateness`"))
    }

    /// An upper bound on the series, unless a set is far larger than [`SAMPLED_VALUES`] allows for, or its
    /// values were chosen for their hashes. A window state with a fallback has its series twice, until an
    /// event confirms the time of the outlier.
    pub(super) fn max_window_state_bytes(&self) -> usize {
        let series = self.layout.series.iter().zip(&self.series);
        series
            .map(|(series, plan)| max_bytes(series, plan, self.layout.lateness_ms, self.entities.len()))
            .sum()
    }
}

fn max_bytes(series: &Series, plan: &SeriesPlan, lateness_ms: i64, entities: usize) -> usize {
    let (Some(feature), Some(shortest_ms)) = (plan.features.first(), series.windows_ms.first()) else {
        return 0;
    };
    let timeline = Timeline::new(series, &[], 0, lateness_ms);
    let time = timeline.time_bytes();
    let reach_ms = series.reach_ms(lateness_ms);
    let value =
        if matches!(feature.kind, Kind::Str | Kind::Bytes) { MAX_SAMPLE_BYTES } else { size_of::<f64>() };
    // The lengths of an origin and of a sample that has one may take two bytes each.
    let origin = if series.is_traced { 3 + entities * size_of::<Tag>() } else { 0 };
    let values =
        |reach_ms| (timeline.max_exact() + max_tiles(&timeline, reach_ms)) * (time + 1 + origin + value);
    match series.kind {
        _ if series.is_of_labels => ledger::max_bytes(series, max_tiles(&timeline, reach_ms), origin + value),
        SeriesKind::Times | SeriesKind::Numbers | SeriesKind::Decayed { .. } => {
            let events = (timeline.max_exact() + TILED_TOGETHER) * (time + size_of::<f64>());
            events + max_tiles(&timeline, reach_ms) * (2 * time + size_of::<Summary>())
        }
        SeriesKind::First => values(reach_ms),
        SeriesKind::Last => values(lateness_ms),
        SeriesKind::Sequence { n } => {
            // The length of an event takes up to two bytes, and a gap less than one more event.
            let event = time + 2 + origin + feature.kind.fixed_bytes().unwrap_or(0) / n;
            (sequence::max_events(&timeline, n) + 1) * event
        }
        SeriesKind::Set => {
            // Within the lateness, a value keeps up to two occurrences for each length of the shortest
            // window.
            let occurrences = 1 + 2 * (lateness_ms / shortest_ms) as usize;
            SAMPLED_VALUES.saturating_mul(occurrences).min(MAX_OCCURRENCES) * (time + HASH_BYTES)
        }
    }
}

/// The most tiles up to an age. Any two neighbours together span more than one tile may.
fn max_tiles(timeline: &Timeline<'_>, reach_ms: i64) -> usize {
    let next = |age_ms: &i64| Some(age_ms + timeline.tile_ms(timeline.newest - age_ms) + 1);
    let ages = std::iter::successors(Some(0), next);
    2 * ages.take_while(|age_ms| *age_ms <= reach_ms).count()
}
