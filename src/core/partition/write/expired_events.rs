//! The expiry of rows, and the *horizons* that it raises (protocol rules 67 and 91).
//!
//! A backfill or a rebuild computes *window states*, the summaries of events from which rolling features are
//! read, from the stored rows. If rows have expired, a window that reaches back to them would silently come
//! out too low. So each partition records a horizon: the latest event time among its expired rows. A feature
//! whose window reaches back to the horizon is missing instead.
//!
//! The settings of a map cannot tell this time: rows have their own TTLs, and a label may come just before
//! its row expires. The horizons are rows of a [hidden table](MapId::delivery_watermarks) of the map, and
//! rise in the entry that expires a row. There is one for each timestamp column that clients write, since
//! windows over any of them may be added later.
//!
//! When features of the map's own entity are added, their backfill ends by copying the horizon of the event
//! time. Their window states lack the events up to that time, but have all that expire afterwards, so the
//! copy does not rise with later expiries. A backfill that has read the map's archive brings the horizon of
//! that instead.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{borrow::Cow, slice};

use embergrid_base::row::{Kind, MAX_COLUMNS, RowRef, Schema, enrichment::MAX_AHEAD_MS};
use embergrid_definitions::{
    enrich::{Coverage, NamedWindows},
    rolling::{Features, Horizons, Plan},
};
use embergrid_types::{MapId, Timestamp};

use super::WritePath;
use crate::{
    partition::{
        commit::{
            log_writer::{LogWriter, NewEntry},
            positions::Positions,
        },
        messages::{effect::Effect, rebuild::SeedHorizon},
        replica::{
            entry::Change,
            positions::{Monotonic, key_of},
        },
        view::MapView,
    },
    store::{NotServing, Reader, Record, TableReader},
};

/// The id of the first column's horizon. The lower ids in the same table are those of partitions, and hold
/// the delivery watermarks of their events.
pub(crate) const FIRST_ID: u64 = 1 << 16;
/// The id of the first copied horizon. A copy belongs to a range of series (the parts of a window state) that
/// were added together, and its id adds the index of the first of them.
const FIRST_SERIES_ID: u64 = FIRST_ID + MAX_COLUMNS as u64;

/// The stored form of a horizon: an event time, rounded up to seconds so that few expiries raise it. Zero
/// means that no row has expired.
type Seconds = u64;

impl WritePath<'_> {
    /// Appends the expiry of a row, together with the horizons that it raises. A row of a latest map, which
    /// shows an entity's newest event, may instead be flagged as silent (without recent events), and expire
    /// later.
    pub(crate) fn append_expiry(&mut self, map: MapId, old: Record, effects: &mut Vec<Effect>) {
        if let Some(flagged) = self.log.flag_silent(map, &old) {
            return self.log.append(NewEntry::of(flagged), effects);
        }

        let raised = self.raise_horizons(map, slice::from_ref(&old));
        let mut entry = NewEntry::of(Change::Expire { map, old });
        entry.changes.extend(raised);
        self.log.append(entry, effects);
    }

    /// The changes that raise the horizons to the times of the rows that the next entry expires.
    pub(crate) fn raise_horizons(&self, map: MapId, expired: &[Record]) -> Vec<Change> {
        let Some(view) = self.view.maps.get(&map) else { return Vec::new() };
        let Some(schema) = view.map.schema() else { return Vec::new() };
        let rows = || expired.iter().filter_map(|record| RowRef::trusted(schema, record.value()).ok());

        // A horizon never falls, so a timestamp far in the future must not raise it beyond the latest time
        // that an event can have now.
        let latest_ms = self.log.partition_time().0.saturating_add(MAX_AHEAD_MS);

        let positions = Positions(&self.log);
        let mut changes = Vec::new();
        for (index, column) in schema.columns().iter().enumerate() {
            if column.kind != Kind::Timestamp || column.is_generated() {
                continue;
            }
            let Some(time_ms) = rows().filter_map(|row| row.i64(index)).max() else { continue };

            let seconds = seconds_of(time_ms.min(latest_ms));
            if let Some((change, _)) =
                positions.raise(map.delivery_watermarks(), column_id(schema, index), &seconds)
            {
                changes.push(change);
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

    /// The changes that copy the horizon for the series of the map's own entity from `first` on,
    /// whose backfill ends now.
    pub(crate) fn record_seed_horizon(
        &self,
        view: &MapView,
        first: usize,
        horizon: SeedHorizon,
    ) -> Vec<Change> {
        let Some(plan) = &view.rolling else { return Vec::new() };
        let positions = Positions(&self.log);
        let table = view.map.id.delivery_watermarks();
        let expired: Seconds = match horizon {
            SeedHorizon::Partition => positions.get(table, column_id(&plan.schema, plan.time)),
            SeedHorizon::Archive(time) => time.map_or(0, |time| seconds_of(time.0)),
        };

        let mut changes = Vec::new();
        for series in plan.additions() {
            if series.end > first
                && let Some((change, _)) =
                    positions.raise(table, FIRST_SERIES_ID + series.start as u64, &expired)
            {
                changes.push(change);
            }
        }
        changes
    }
}

/// The horizon of a map or a section: no row that has expired here had a later event for it. `None` if no
/// such row has expired.
pub(crate) fn newest_expired(log: &LogWriter<'_>, view: &MapView, id: MapId) -> Option<Timestamp> {
    column_horizon(log, view, time_column(view, id)?)
}

/// The latest time in a timestamp column among the rows that have expired here.
pub(crate) fn column_horizon(log: &LogWriter<'_>, view: &MapView, column: usize) -> Option<Timestamp> {
    read_watermark(log, view.map.id, column_id(view.map.schema()?, column))
}

/// Removes those of the `features` at `time` that would be too low: they were added to the map later, and
/// their windows reach back to rows that had expired before their backfill.
#[inline]
pub(crate) fn remove_incomplete(
    log: &LogWriter<'_>,
    view: &MapView,
    plan: &Plan,
    time: Timestamp,
    features: &mut Features<'_>,
) {
    if view.added_features.is_empty() {
        return;
    }

    for series in plan.additions() {
        if let Some(horizon) = read_watermark(log, view.map.id, FIRST_SERIES_ID + series.start as u64) {
            features.remove(plan.incomplete_columns(series, time, horizon));
        }
    }
}

/// The events that the committed window states of one partition are known to have, for
/// [`NamedWindows::read`]. Call it before you read the window states: a backfill may end in between.
///
/// `now_mono_us` reads the monotonic clock, for the check of the lease.
pub fn read_coverage<'a>(
    reader: &Reader,
    windows: &'a NamedWindows,
    now_mono_us: impl Fn() -> u64,
) -> std::result::Result<Cow<'a, Coverage>, NotServing> {
    if let Some(coverage) = &windows.coverage {
        return Ok(Cow::Borrowed(coverage));
    }

    // The entry that ends a backfill stores its horizons before it makes the series ready, so they are read
    // in the opposite order.
    let ready = reader.read_table(windows.table(), TableReader::ready_series, &now_mono_us)?;
    let read_horizons = |table: &TableReader| {
        let mut complete_from = Vec::new();
        for series in windows.plan.additions() {
            let row = table.find(key_of(FIRST_SERIES_ID + series.start as u64).packed());
            if let Some(horizon) = horizon_of(Seconds::of(row.as_ref())) {
                complete_from.extend(windows.plan.complete_from(series, horizon));
            }
        }
        complete_from
    };
    let complete_from = reader.read_table(windows.id.delivery_watermarks(), read_horizons, &now_mono_us)?;
    Ok(Cow::Owned(Coverage { ready, complete_from }))
}

/// The horizon with this id, if it has ever been raised.
fn read_watermark(log: &LogWriter<'_>, map: MapId, id: u64) -> Option<Timestamp> {
    horizon_of(Positions(log).get(map.delivery_watermarks(), id))
}

/// The stored form of a horizon.
fn seconds_of(time_ms: i64) -> Seconds {
    // Zero would mean that nothing has expired, so times before 1970 are rounded up too.
    time_ms.max(1).unsigned_abs().div_ceil(1_000)
}

/// The time of a stored horizon; none if no row has expired.
fn horizon_of(seconds: Seconds) -> Option<Timestamp> {
    if seconds == 0 {
        return None;
    }
    Some(Timestamp(i64::try_from(seconds.saturating_mul(1_000)).unwrap_or(i64::MAX)))
}

/// The id of a column's horizon. It is based on the column's ordinal, which never changes, while its
/// index does when others are added or dropped before it.
fn column_id(schema: &Schema, column: usize) -> u64 {
    FIRST_ID + schema.history().ordinal(&schema.columns()[column]) as u64
}

/// The column of the latest time at which a map or a section counts a row. That is the event time, except for
/// windows over a label, which count a row from the time of that label.
fn time_column(view: &MapView, id: MapId) -> Option<usize> {
    let event_time = view.rolling.as_ref()?.time;
    if id == view.map.id {
        return Some(event_time);
    }

    let mut sections = view.enricher.as_ref()?.sections.iter().filter_map(|section| section.windows());
    let windows = sections.find(|windows| windows.id == id)?;
    Some(windows.on.map_or(event_time, |label| label.time))
}
