//! The part of a replay that concerns lookups of other maps' windows (protocol rule 67).
//!
//! A payment that looks up the windows of `logins.user` reads the *stream* of its user: the list of that
//! entity's events, which the replay folds in order. Those events are derived from the stored logins of all
//! partitions, and a payment sees the ones that became known strictly before it. The live window states of
//! the logins are not used, so it does not matter whether their own backfill has ended.
//!
//! Two kinds of rows cannot give their events: those that have expired, and those that are older than a
//! column which a feature reads. The latest event time among them is a *horizon*, and a value whose window
//! reaches back to it is missing.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeMap;

use embergrid_base::row::RowRef;
use embergrid_definitions::{
    enrich::{Coverage, NamedWindows, WindowsLookup},
    expr::{RowInput, StepBudget},
    rolling::Horizons,
};
use embergrid_types::{Error, KeyRef, MapId, PartitionId, Result, Timestamp};

use super::{
    events::{Wanted, pull},
    streams::{StreamId, Streams},
};
use crate::{job::Pass, partition::MapView, store::Record};

/// Adds the events of the windows that `view` looks up to the streams that its rows read. Returns the gaps in
/// those events, by the id of the windows.
pub(super) async fn pull_looked_up(
    pass: &Pass,
    view: &MapView,
    now: Timestamp,
    streams: &mut Streams,
) -> Result<BTreeMap<MapId, Coverage>> {
    // The rows of another map are read once, however many lookups name it.
    let mut by_map: BTreeMap<MapId, BTreeMap<MapId, &NamedWindows>> = BTreeMap::new();
    for (_, WindowsLookup { windows, .. }) in view.windows_lookups() {
        if streams.has(|id| id == windows.id) {
            by_map.entry(windows.id.owner()).or_default().insert(windows.id, windows);
        }
    }

    let mut coverages = BTreeMap::new();
    for (map, read) in by_map {
        let other = pass.view.maps.get(&map).ok_or_else(|| Error::conflict("a looked-up map was dropped"))?;
        let wanted = Wanted::Windows { ids: read.keys().copied().collect(), level: other.map.level() };

        let mut horizons = Horizons::default();
        for partition in (0..pass.partition_count).map(PartitionId) {
            pull(pass, map, partition, &wanted, now, streams).await?;
            horizons.merge(&pass.horizons_of(map, partition).await?);
        }

        for (id, windows) in read {
            coverages.insert(id, coverage(other, windows, &horizons, streams));
        }
    }
    Ok(coverages)
}

/// The gaps in the pulled events of some `windows` of the map `other`.
fn coverage(other: &MapView, windows: &NamedWindows, expired: &Horizons, streams: &Streams) -> Coverage {
    let plan = &windows.plan;
    let all_series = 0..plan.layout.series();

    let mut horizons = Vec::new();
    if let Some(horizon) = expired.get(windows.id) {
        horizons.extend(all_series.clone().map(|series| (series, horizon)));
    }

    let mut sections = other.enricher.iter().flat_map(|enricher| enricher.windows());
    let section = sections.find(|(_, counting)| counting.id == windows.id);
    for (column, horizon) in streams.lacking_columns(other.map.id) {
        // A row without its entity is missing from every series. Windows over a label are exempt from the
        // check of their values, because those arrive only with the label.
        if section.is_some_and(|(section, _)| section.entity_columns().any(|entity| entity == column)) {
            horizons.extend(all_series.clone().map(|series| (series, horizon)));
        } else if windows.on.is_none() {
            horizons.extend(plan.series_reading(column).map(|series| (series, horizon)));
        }
    }

    // A plain count may share its series with a feature over scores, so these horizons are those of features.
    let mut feature_horizons = Vec::new();
    if let Some(scores) = streams.scores.get(&other.map.id) {
        for feature in plan.feedback_columns() {
            let horizon = plan.inputs_of(feature).filter_map(|input| scores.horizon(input)).max();
            feature_horizons.extend(horizon.map(|horizon| (feature, horizon)));
        }
    }
    Coverage { ready: all_series.end, horizons, feature_horizons }
}

/// The lookups by which a row reads a stream. There may be several: a transfer may look up the logins of its
/// sender and of its receiver, and they may be the same user.
pub(in crate::job) fn lookups_reading<'a>(
    view: &'a MapView,
    StreamId(id, entity): &StreamId,
    record: &Record,
) -> Result<Vec<&'a WindowsLookup>> {
    let Some(schema) = view.map.schema() else { return Ok(Vec::new()) };
    let steps = StepBudget::for_row();
    let row = RowRef::trusted(schema, record.value())?;
    let row_input = RowInput::row(row, KeyRef::from_packed(record.key())?, &steps);

    let mut lookups = Vec::new();
    for (section, lookup) in view.windows_lookups() {
        // A key that fails here is that of a lookup which the row does not read: it would have been rejected.
        if lookup.windows.id == *id && matches!(section.key(&row_input), Ok(Some(key)) if key == *entity) {
            lookups.push(lookup);
        }
    }
    Ok(lookups)
}
