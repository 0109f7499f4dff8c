//! Decides whether the served value of a feature equals the one that a verification has recomputed, and
//! counts the outcomes.
//!
//! Features are read from a *window state*, the summary of an entity's events. Two correct window states of
//! the same events need not give the same value:
//!
//! - Floats are rounded by the order of their addition. Values that differ only so count as equal.
//! - Only the newest `keep` events are stored one by one. Older ones are folded into *tiles*, summaries of
//!   events that are close in time, whose bounds depend on the order of arrival and on the first event. If
//!   the old edge of a window lies among the tiles, one state may include some old events that the other
//!   leaves out. Such values are counted as approximate, and not as differing.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use embergrid_api::report::verification::{Check, Difference};
use embergrid_base::row::{
    Kind, Scalar, format_entity,
    rolling_file::{Aggregate, Feature},
};
use embergrid_catalog::{FeatureFindings, Findings};
use embergrid_types::{Key, KeyRef, MapId, Timestamp};

use crate::{
    job::replay::streams::StreamId,
    partition::{MapView, View},
};

/// The relative error that the order of additions may cause.
const ROUNDING: f64 = 1e-9;
/// The largest share by which an approximate count or sum may be off. Beyond it the values differ, because
/// the uncertain stretch at a window's old edge is only 1/48 of the window.
const MAX_APPROXIMATION: f64 = 0.25;
/// From this many values on, `distinct` is an estimate.
const ESTIMATED_DISTINCT: f64 = 512.0;
/// The most characters of a key in an example.
const SHOWN_CHARS: usize = 128;

/// The result of comparing one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Equal,
    /// The values differ, but two correct window states may do so.
    Approximate,
    Differing,
    /// One of the values is missing.
    Skipped,
}

/// A served and a recomputed value of one feature. `None` stands for a missing value, which is not the same
/// as a null.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    pub(super) served: Option<Scalar<'a>>,
    pub(super) recomputed: Option<Scalar<'a>>,
}

/// A feature with its column.
#[derive(Clone, Copy)]
pub(super) struct FeatureColumn<'a> {
    pub(super) column: usize,
    /// The name of the column. For the copy of another map's feature, it is not that of the definition.
    name: &'a str,
    definition: &'a Feature,
}

impl FeatureColumn<'_> {
    /// Compares two values of the feature that were read for the event time `read_at`, from window states
    /// with the events of `times`.
    pub(super) fn compare(self, pair: Pair<'_>, times: &EventTimes, read_at: Timestamp) -> Outcome {
        let window_start = read_at.0.saturating_sub(self.definition.window_ms);
        // A feature with `events` never reads tiles.
        let has_exact_edge = self.definition.events.is_some() || times.has_exact_edge(window_start);
        compare(self.definition.aggregate, pair, has_exact_edge)
    }
}

/// Compares two values of an aggregate. `has_exact_edge` says that both have counted exactly the same events.
fn compare(aggregate: Aggregate, pair: Pair<'_>, has_exact_edge: bool) -> Outcome {
    let (Some(served), Some(recomputed)) = (pair.served, pair.recomputed) else { return Outcome::Skipped };
    let is_float = matches!(served, Scalar::F64(_));
    if served.is_identical(recomputed) || (is_float && is_near(served, recomputed, ROUNDING)) {
        return Outcome::Equal;
    }

    let is_approximate = match aggregate {
        Aggregate::Count | Aggregate::Sum => {
            !has_exact_edge && is_near(served, recomputed, MAX_APPROXIMATION)
        }
        // A single event more or less can change these by any amount.
        Aggregate::Mean
        | Aggregate::Stddev
        | Aggregate::Slope
        | Aggregate::Min
        | Aggregate::Max
        | Aggregate::First
        | Aggregate::Quantile => !has_exact_edge,
        Aggregate::Distinct => {
            let is_estimate =
                [served, recomputed].iter().any(|count| count.as_f64() >= Some(ESTIMATED_DISTINCT));
            is_estimate && is_near(served, recomputed, MAX_APPROXIMATION)
        }
        Aggregate::Last | Aggregate::Unseen | Aggregate::Sequence => false,
    };
    if is_approximate { Outcome::Approximate } else { Outcome::Differing }
}

/// Whether two numbers are at most `share` of the greater one apart. Numbers below 1 count as 1, because a
/// sum may cancel to almost 0. Of the values that are not finite, only two NaNs are near each other.
fn is_near(one: Scalar<'_>, other: Scalar<'_>, share: f64) -> bool {
    let (Some(one), Some(other)) = (one.as_f64(), other.as_f64()) else { return false };
    if !one.is_finite() || !other.is_finite() {
        return one.is_nan() && other.is_nan();
    }
    (one - other).abs() <= share * one.abs().max(other.abs()).max(1.0)
}

/// The times of an entity's events, as far as they tell whether the old edge of a window may lie within a
/// tile.
pub(super) struct EventTimes {
    /// The number of newest events that a window state stores one by one.
    keep: usize,
    /// A min-heap of the newest `keep + 1` times. When it is full, its top is the newest time that may be in
    /// a tile.
    newest: BinaryHeap<Reverse<i64>>,
    oldest: i64,
}

impl EventTimes {
    /// Starts without events. `has_expired` says that the entity may have had older events, whose rows are
    /// gone.
    pub(super) fn new(view: &MapView, has_expired: bool) -> Self {
        let keep = view.map.rolling.as_ref().map_or(0, |rolling| rolling.keep as usize);
        EventTimes { keep, newest: BinaryHeap::new(), oldest: if has_expired { i64::MIN } else { i64::MAX } }
    }

    pub(super) fn add(&mut self, time: i64) {
        self.oldest = self.oldest.min(time);
        self.newest.push(Reverse(time));
        if self.newest.len() > self.keep + 1 {
            self.newest.pop();
        }
    }

    /// Whether every window state of these events counts exactly those after the time `edge`.
    fn has_exact_edge(&self, edge: i64) -> bool {
        // There are no tiles at all, or the window includes all of them.
        if self.newest.len() <= self.keep || self.oldest > edge {
            return true;
        }

        // Otherwise the window must include none.
        self.newest.peek().is_some_and(|Reverse(newest_folded)| *newest_folded <= edge)
    }
}

/// The features that are not retired, by the id under which their window states are kept: that of the map, or
/// of a *section*, the windows of another entity.
pub(super) fn feature_columns(view: &MapView) -> BTreeMap<MapId, Vec<FeatureColumn<'_>>> {
    let mut by_id = BTreeMap::new();
    for (id, plan) in view.plans() {
        let features = plan.columns_of(0..plan.layout.series()).filter_map(|column| {
            // Some columns hold the provenance of a feature's value. No feature has their name, so they are
            // skipped.
            let name = &plan.schema.columns()[column].name;
            let definition = view.map.features().find(|feature| feature.name == *name)?;
            Some(FeatureColumn { column, name, definition })
        });
        by_id.insert(id, features.collect());
    }
    by_id
}

/// The copies that the lookups of a map take from the windows of other maps, by the id of those windows.
pub(super) fn looked_up_columns<'a>(
    all: &'a View,
    view: &'a MapView,
) -> BTreeMap<MapId, Vec<FeatureColumn<'a>>> {
    let mut by_id: BTreeMap<MapId, Vec<FeatureColumn<'a>>> = BTreeMap::new();
    let Some(schema) = view.map.schema() else { return by_id };

    for (_, lookup) in view.windows_lookups() {
        let windows = &lookup.windows;
        let Some(other) = all.maps.get(&windows.id.owner()) else { continue };
        for &(original, column) in &lookup.columns {
            let feature = &windows.plan.schema.columns()[original].name;
            if let Some(definition) = other.map.features().find(|defined| defined.name == *feature) {
                let name = &schema.columns()[column].name;
                by_id.entry(windows.id).or_default().push(FeatureColumn { column, name, definition });
            }
        }
    }
    by_id
}

/// The place at which a value was read.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) stream: &'a StreamId,
    /// The packed key of the row that has stored the value; `None` if it was read from a live window state.
    pub(super) row: Option<&'a [u8]>,
}

/// The counts of the outcomes in one pass.
pub(super) struct Outcomes<'a> {
    view: &'a MapView,
    /// The name and the findings of each feature, by the check that compared it and by its column.
    found: BTreeMap<(Check, usize), (&'a str, FeatureFindings)>,
}

impl<'a> Outcomes<'a> {
    pub(super) fn new(view: &'a MapView) -> Self {
        Outcomes { view, found: BTreeMap::new() }
    }

    /// Counts the outcome of one comparison, and keeps the first differences of each feature as examples.
    pub(super) fn count(
        &mut self,
        place: Place<'_>,
        feature: FeatureColumn<'a>,
        pair: Pair<'_>,
        outcome: Outcome,
    ) {
        let check = match place.row {
            None => Check::States,
            Some(_) if place.stream.0 == self.view.map.id => Check::Rows,
            Some(_) => Check::Context,
        };
        let entry = self.found.entry((check, feature.column));
        let (_, found) = entry.or_insert_with(|| (feature.name, FeatureFindings::default()));

        match outcome {
            Outcome::Skipped => {
                found.skipped += 1;
                return;
            }
            Outcome::Equal => {}
            Outcome::Approximate => found.approximate += 1,
            Outcome::Differing => found.differing += 1,
        }
        found.compared += 1;

        if outcome == Outcome::Differing && found.examples.len() < FeatureFindings::MAX_EXAMPLES {
            found.examples.push(example(self.view, place, pair));
        }
    }

    pub(super) fn into_findings(self) -> Findings {
        let mut findings = Findings::default();
        for ((check, _), (feature, found)) in &self.found {
            findings.add(*check, feature, found);
        }
        findings
    }
}

/// Describes a difference for the user.
fn example(view: &MapView, place: Place<'_>, pair: Pair<'_>) -> Difference {
    let StreamId(id, entity) = place.stream;
    let entity = match entity.payload() {
        KeyRef::Bytes(bytes) => format_entity(entity_kind(view, *id), bytes),
        other => other.to_string(),
    };
    let key = place.row.and_then(|key| Key::from_packed(key).ok());

    let cut = |text: String| text.chars().take(SHOWN_CHARS).collect::<String>();
    Difference {
        entity: cut(entity),
        key: key.map(|key| cut(key.to_string())),
        served: pair.served.unwrap_or(Scalar::Null).to_string(),
        recomputed: pair.recomputed.unwrap_or(Scalar::Null).to_string(),
    }
}

/// The type by which the entities of a section are shown. For the map itself it is text: its entities are
/// texts or integers, and keys hold both as text.
fn entity_kind(view: &MapView, id: MapId) -> Kind {
    if let Some((_, lookup)) = view.windows_lookups().find(|(_, lookup)| lookup.windows.id == id) {
        return lookup.windows.entity_kind;
    }

    let mut sections = view.enricher.iter().flat_map(|enricher| enricher.windows());
    let section = sections.find(|(_, windows)| windows.id == id);
    section.and_then(|(section, _)| section.key_kind()).unwrap_or(Kind::Str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_and_folded_edges_are_no_differences() {
        use Aggregate::{Count, Distinct, Last, Max, Sum};
        use Scalar::{F64, I64, Null};

        for (aggregate, served, recomputed, has_exact_edge, expected) in [
            (Sum, F64(0.1 + 0.2), F64(0.3), true, Outcome::Equal),
            (Sum, F64(1e6), F64(1e6 + 0.01), true, Outcome::Differing),
            (Sum, F64(f64::INFINITY), F64(1.0), false, Outcome::Differing),
            (Count, I64(100), I64(101), true, Outcome::Differing),
            (Count, I64(100), I64(101), false, Outcome::Approximate),
            (Count, I64(3), I64(101), false, Outcome::Differing),
            (Max, F64(9.0), F64(1.0), false, Outcome::Approximate),
            (Max, Null, F64(1.0), true, Outcome::Differing),
            (Last, F64(9.0), F64(1.0), false, Outcome::Differing),
            (Distinct, I64(100), I64(101), false, Outcome::Differing),
            (Distinct, I64(1_000), I64(1_040), true, Outcome::Approximate),
        ] {
            let pair = Pair { served: Some(served), recomputed: Some(recomputed) };
            assert_eq!(
                compare(aggregate, pair, has_exact_edge),
                expected,
                "{aggregate}: {served}, {recomputed}"
            );
        }
        assert_eq!(compare(Count, Pair { served: None, recomputed: Some(I64(1)) }, true), Outcome::Skipped);
    }

    #[test]
    fn an_edge_is_inexact_only_between_events_that_may_be_folded() {
        let mut times = EventTimes { keep: 2, newest: BinaryHeap::new(), oldest: i64::MAX };
        for time in [30, 10, 50, 20, 40] {
            times.add(time);
        }
        assert_eq!([9, 10, 29, 30].map(|edge| times.has_exact_edge(edge)), [true, false, false, true]);
    }
}
