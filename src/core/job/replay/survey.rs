//! Finds out which values the stored rows of a map determine, for a reader from outside it (protocol rule
//! 67).
//!
//! A lookup of another map's windows and a point-in-time retrieval both fold the events of stored rows. While
//! the primaries derive those events, they add every row to a [`Survey`], whatever its entity.
//!
//! Three kinds of rows cannot give their events: those that have expired, those that are older than a column
//! which a feature reads, and the [unscored](super::unscored) ones. The latest event time among them is a
//! *horizon*, and a value whose window reaches back to it is missing.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeMap;

use embergrid_base::row::RowRef;
use embergrid_definitions::{
    enrich::{Coverage, NamedWindows},
    rolling::Horizons,
};
use embergrid_types::{MapId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{streams::USUAL_DELAY_MS, unscored::ScoreSurvey};
use crate::{partition::MapView, store::Record};

/// Facts about the rows of one map.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Survey {
    /// `None` until there is a row.
    start: Option<Start>,
    /// For each column that windows read and some rows lack, the latest event time among those rows.
    lacking: BTreeMap<usize, Timestamp>,
    scores: ScoreSurvey,
}

/// The beginning of a map, by event time and by arrival.
///
/// The two are far apart if old rows were written as live ones. In between, all windows are empty. That is
/// true of what the grid knew, but not what anybody wants to train on.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Start {
    first_event: Timestamp,
    first_admitted_us: i64,
}

impl Start {
    /// Whether the map has events before `time`, of which none had arrived by then.
    pub(super) fn hides_events(self, time: Timestamp) -> bool {
        // The first live events arrive a little after their times, and a reader may well begin with those.
        time > self.first_event && time.0 <= (self.first_admitted_us / 1_000).saturating_sub(USUAL_DELAY_MS)
    }

    /// Describes a read at `time` from which [events are hidden](Self::hides_events).
    pub(super) fn describe(self, map: &str, time: Timestamp) -> String {
        let arrival = Timestamp(self.first_admitted_us.div_euclid(1_000));
        format!("the map `{map}` has events before {time}, but its first row arrived only at {arrival}")
    }
}

impl Survey {
    /// Adds a row of the map `view`. `row` is the value of `record`.
    pub(super) fn add_row(&mut self, view: &MapView, record: &Record, row: RowRef<'_>) {
        // A row from before the map had `[rolling]` may have no time, and is no event then.
        let Some(plan) = &view.rolling else { return };
        let Some(time) = row.i64(plan.time).map(Timestamp) else { return };

        self.add_start(Start { first_event: time, first_admitted_us: plan.admitted_us(row) });
        self.scores.add_row(view, record, time);
        for &column in &view.window_inputs {
            if row.lacks(column) && !plan.schema.columns()[column].is_generated() {
                self.add_lacking(column, time);
            }
        }
    }

    /// Adds the rows of another survey of the same map. It does no harm to add a row twice.
    pub(super) fn merge(&mut self, other: Survey) {
        if let Some(start) = other.start {
            self.add_start(start);
        }
        self.scores.merge(other.scores);
        for (column, time) in other.lacking {
            self.add_lacking(column, time);
        }
    }

    fn add_start(&mut self, added: Start) {
        let start = self.start.get_or_insert(added);
        start.first_event = start.first_event.min(added.first_event);
        start.first_admitted_us = start.first_admitted_us.min(added.first_admitted_us);
    }

    fn add_lacking(&mut self, column: usize, time: Timestamp) {
        let latest = self.lacking.entry(column).or_insert(time);
        *latest = time.max(*latest);
    }

    /// The beginning of the surveyed `map`. It is unknown once rows have expired, because the grid has then
    /// known earlier events than the stored rows show.
    pub(super) fn start(&self, map: MapId, expired: &Horizons) -> Option<Start> {
        if expired.get(map).is_some() { None } else { self.start }
    }

    /// The coverage of some `windows` of the map `view`, if they are folded from the surveyed rows. `expired`
    /// must have been read after those rows.
    pub(super) fn coverage(&self, view: &MapView, windows: &NamedWindows, expired: &Horizons) -> Coverage {
        let plan = &windows.plan;
        let all_series = 0..plan.layout.series();

        // An expired row is missing from every feature, and so is a row that lacks its entity.
        let mut shared = expired.get(windows.id);
        for (section, counting) in view.enricher.iter().flat_map(|enricher| enricher.windows()) {
            if counting.id == windows.id {
                shared = shared.max(self.horizon(section.entity_columns()));
            }
        }

        let mut complete_from = Vec::new();
        for feature in &windows.features {
            // The values of windows over a label arrive only with that label, so an old row does not lack
            // them.
            let own = if windows.on.is_none() { self.horizon(plan.inputs_of(feature.column)) } else { None };
            if let Some(horizon) = shared.max(own) {
                let mut times = plan.complete_from(all_series.clone(), horizon);
                complete_from.extend(times.find(|(column, _)| *column == feature.column));
            }
        }
        Coverage { ready: all_series.end, complete_from }
    }

    /// The latest event time at which any of these columns is unknown. The events take it for a null.
    fn horizon(&self, columns: impl Iterator<Item = usize>) -> Option<Timestamp> {
        columns.filter_map(|column| self.lacking.get(&column).copied().or(self.scores.horizon(column))).max()
    }
}
