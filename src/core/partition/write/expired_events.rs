//! High-water marks of the event times of expired rows, by which jobs know that rows are missing (protocol
//! rules 67 and 91).
//!
//! The settings of a map cannot tell: rows have their own TTLs, and a label may come just before its row
//! expires. The map's table of [marks](MapId::marks) has one for each timestamp column that clients write,
//! since windows over any of them may be added later.
//!
//! When features of the map's own entity are added, the mark of the event time is copied. Their window states
//! lack the events up to that time, and have all that expire afterwards.

use embergrid_base::row::{Kind, MAX_COLUMNS, RowRef, Schema, enrichment::MAX_AHEAD_MS};
use embergrid_definitions::rolling::{Features, Horizons, Plan};
use embergrid_types::{Error, MapId, Result, Timestamp};

use super::WritePath;
use crate::{
    partition::{
        commit::{
            log_writer::{LogWriter, NewEntry},
            positions::Positions,
        },
        messages::effect::Effect,
        replica::entry::Change,
        view::MapView,
    },
    store::Record,
};

/// The id of the mark of the first column. Lower ids are those of partitions.
pub(crate) const FIRST_ID: u64 = 1 << 16;
/// The id of the copy for the features that begin with series 0.
const FIRST_SERIES_ID: u64 = FIRST_ID + MAX_COLUMNS as u64;

/// The value of a mark: an event time, rounded up to seconds so that few expiries raise it.
type Seconds = u64;

impl WritePath<'_> {
    /// Appends the expiry of a row. A latest row turns silent first.
    pub(crate) fn append_expiry(&mut self, map: MapId, old: Record, effects: &mut Vec<Effect>) {
        if let Some(flagged) = self.log.flag_silent(map, &old) {
            return self.log.append(NewEntry::of(flagged), effects);
        }
        let marks = self.view.maps.get(&map).and_then(|view| {
            Some(self.raise_expired(map, RowRef::trusted(view.map.schema()?, old.value()).ok()?))
        });
        let mut entry = NewEntry::of(Change::Expire { map, old });
        entry.changes.extend(marks.into_iter().flatten());
        self.log.append(entry, effects);
    }

    /// The changes that raise the marks to the times of a row, but not beyond the latest time that an event
    /// can have now.
    fn raise_expired(&self, map: MapId, row: RowRef<'_>) -> Vec<Change> {
        let schema = row.schema();
        let latest_ms = self.log.partition_time().0.saturating_add(MAX_AHEAD_MS);

        let mut changes = Vec::new();
        for (at, column) in schema.columns().iter().enumerate() {
            if column.kind == Kind::Timestamp
                && !column.is_generated()
                && let Some(time_ms) = row.i64(at)
            {
                // A mark of 0 is none, so times before 1970 are rounded up too.
                let seconds: Seconds = time_ms.min(latest_ms).max(1).unsigned_abs().div_ceil(1_000);
                let raised = Positions(&self.log).raise(map.marks(), column_id(schema, at), &seconds);
                changes.extend(raised.map(|(change, _)| change));
            }
        }
        changes
    }

    /// The horizons of a map's windows, as far as the rows of this partition go.
    pub(crate) fn horizons(&self, view: &MapView) -> Horizons {
        let mut horizons = Horizons::default();
        for (id, _) in view.plans() {
            if let Some(time) = newest_expired(&self.log, view, id) {
                horizons.raise(id, time);
            }
        }
        horizons
    }

    /// The changes that record the present horizon for the series of the map's own entity from `first` on,
    /// whose backfill ends.
    pub(crate) fn record_seed_horizon(&self, view: &MapView, first: usize) -> Vec<Change> {
        let Some(plan) = &view.rolling else { return Vec::new() };
        let positions = Positions(&self.log);
        let table = view.map.id.marks();
        let expired: Seconds = positions.get(table, column_id(&plan.schema, plan.time));

        let seeded = plan.additions().filter(|series| series.end > first);
        let raised = seeded
            .filter_map(|series| positions.raise(table, FIRST_SERIES_ID + series.start as u64, &expired));
        raised.map(|(change, _)| change).collect()
    }

    /// Fails if a timely event could still count a row that has expired here, in the windows of a map or a
    /// section.
    pub(crate) fn check_unexpired(&self, view: &MapView, id: MapId) -> Result<()> {
        let behind = || Error::unavailable("this node does not know the map's latest definition yet");
        let definition = self.log.head.definitions.get(&id).ok_or_else(behind)?;
        time_column(view, id).ok_or_else(behind)?;
        let expired = newest_expired(&self.log, view, id).map_or(0, |time| time.0);
        let until = Timestamp(definition.layout.reach_ms().saturating_add(expired));
        if until <= self.log.env.now.wall.known()? {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "rows may have expired that the windows count until {until}; `--force` rebuilds without them"
        )))
    }
}

/// The horizon of a map or a section: no row that has expired here had a later event for it. None if no such
/// row has expired.
pub(crate) fn newest_expired(log: &LogWriter<'_>, view: &MapView, id: MapId) -> Option<Timestamp> {
    read_mark(log, view.map.id, column_id(view.map.schema()?, time_column(view, id)?))
}

/// Takes those features of the map's own entity out of a read at the time `at` whose backfill lacked rows
/// that they count.
#[inline]
pub(crate) fn remove_incomplete(
    log: &LogWriter<'_>,
    view: &MapView,
    plan: &Plan,
    at: Timestamp,
    features: &mut Features<'_>,
) {
    if view.added_features.is_empty() {
        return;
    }
    for series in plan.additions() {
        if let Some(horizon) = read_mark(log, view.map.id, FIRST_SERIES_ID + series.start as u64) {
            features.remove(plan.incomplete_columns(series, at, horizon));
        }
    }
}

fn read_mark(log: &LogWriter<'_>, map: MapId, id: u64) -> Option<Timestamp> {
    let expired: Seconds = Positions(log).get(map.marks(), id);
    (expired > 0).then(|| Timestamp(i64::try_from(expired.saturating_mul(1_000)).unwrap_or(i64::MAX)))
}

/// The id of a column's mark. A column's index changes when others are added before it, but its place in a
/// packed row does not.
fn column_id(schema: &Schema, column: usize) -> u64 {
    FIRST_ID + schema.slot(column).map_or(0, |slot| slot.rank() as u64)
}

/// The column of the latest time at which a map or a section counts a row.
fn time_column(view: &MapView, id: MapId) -> Option<usize> {
    let created = view.rolling.as_ref()?.time;
    if id == view.map.id {
        return Some(created);
    }
    let mut sections = view.enricher.as_ref()?.sections.iter().filter_map(|section| section.windows());
    Some(sections.find(|windows| windows.id == id)?.on.map_or(created, |label| label.time))
}
