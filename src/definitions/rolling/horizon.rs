//! The horizon: the latest event time among the rows that have expired (protocol rule 67).
//!
//! A job that computes rolling features from the stored rows (a *backfill*) cannot count the events of
//! expired rows. So a value whose window reaches back to the horizon is missing: it might be too low.
//! Features over the same value share a *series*, which is backfilled as a whole.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, ops::Range};

use embergrid_types::{MapId, Timestamp};
use serde::{Deserialize, Serialize};

use super::Plan;

/// The horizons of a map's own windows and of its sections (its windows over other entities), by their ids.
/// An id has no horizon until a row with an event for it has expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Horizons(BTreeMap<MapId, Timestamp>);

impl Horizons {
    /// The horizon of a map or a section.
    pub fn get(&self, id: MapId) -> Option<Timestamp> {
        self.0.get(&id).copied()
    }

    /// Advances a horizon to `time`, unless it is already later.
    pub fn raise(&mut self, id: MapId, time: Timestamp) {
        let horizon = self.0.entry(id).or_insert(time);
        *horizon = time.max(*horizon);
    }

    /// Adds the horizons of other partitions.
    pub fn merge(&mut self, other: &Horizons) {
        for (id, time) in &other.0 {
            self.raise(*id, *time);
        }
    }
}

impl Plan {
    /// The columns of the features in these series whose windows, ending at `time`, reach back to `horizon`.
    pub fn incomplete_columns(
        &self,
        series: Range<usize>,
        time: Timestamp,
        horizon: Timestamp,
    ) -> impl Iterator<Item = usize> + '_ {
        self.complete_from(series, horizon).filter(move |(_, from)| time < *from).map(|(column, _)| column)
    }

    /// The columns of the features in these series, each with the time from which its window no longer
    /// reaches back to `horizon`.
    pub fn complete_from(
        &self,
        series: Range<usize>,
        horizon: Timestamp,
    ) -> impl Iterator<Item = (usize, Timestamp)> + '_ {
        let series = self.series.get(series).unwrap_or_default();
        series.iter().flat_map(|series| &series.features).flat_map(move |feature| {
            let from = Timestamp(horizon.0.saturating_add(feature.window_ms));
            feature.columns().map(move |column| (column, from))
        })
    }

    /// The ranges of the series that were added together, and so were backfilled together.
    pub fn additions(&self) -> impl Iterator<Item = Range<usize>> + '_ {
        self.series.chunk_by(|one, next| one.since == next.since).scan(0, |end, added| {
            let start = *end;
            *end += added.len();
            Some(start..*end)
        })
    }

    /// The index and the horizon of each series that lacks the events of expired rows. `horizons` is keyed by
    /// the names of features.
    pub(crate) fn series_horizons(&self, horizons: &BTreeMap<String, Timestamp>) -> Vec<(usize, Timestamp)> {
        let mut found = Vec::new();
        for (index, series) in self.series.iter().enumerate() {
            // The features of a series were added together, so they all have the same horizon.
            let Some(feature) = series.features.first() else { continue };
            if let Some(horizon) = horizons.get(&self.schema.columns()[feature.column].name) {
                found.push((index, *horizon));
            }
        }
        found
    }
}
