//! The part of a replay that concerns lookups of other maps' windows (protocol rule 67).
//!
//! A payment that looks up the windows of `logins.user` reads the *stream* of its user: the list of that
//! entity's events, which the replay folds in order. Those events are derived from the stored logins of all
//! partitions, and a payment sees the ones that became known strictly before it. The live window states of
//! the logins are not used, so it does not matter whether their own backfill has ended.
//!
//! A [survey](super::survey) of the logins tells which values their rows do not determine. Those are missing.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::row::RowRef;
use embergrid_definitions::{
    enrich::{Coverage, NamedWindows, WindowsLookup},
    expr::{RowInput, StepBudget},
    rolling::Horizons,
};
use embergrid_types::{KeyRef, MapId, Result};

use super::{
    events::{Pulled, Wanted, pull},
    streams::{StreamId, Streams},
};
use crate::{
    job::{Sources, sources::scan_start},
    partition::MapView,
    store::Record,
};

/// Adds the events of the windows that `view` looks up to the streams that its rows read, and their horizons
/// to `expired`. Returns the coverage of those windows, by their ids.
pub(super) async fn pull_looked_up(
    sources: &Sources,
    view: &MapView,
    streams: &mut Streams,
    expired: &mut Horizons,
) -> Result<BTreeMap<MapId, Coverage>> {
    // The rows of another map are read once, however many lookups name it.
    let mut by_map: BTreeMap<MapId, Vec<&NamedWindows>> = BTreeMap::new();
    for (_, WindowsLookup { windows, .. }) in view.windows_lookups() {
        if streams.first_read(|id| id == windows.id).is_some() {
            by_map.entry(windows.id.owner()).or_default().push(windows);
        }
    }

    let mut looked_up: BTreeMap<MapId, Coverage> = BTreeMap::new();
    for (map, read) in by_map {
        let other = sources.map(map)?;
        let ids: BTreeSet<MapId> = read.iter().map(|windows| windows.id).collect();
        let wanted = Wanted::Windows { ids: Vec::from_iter(ids), level: other.map.level() };

        let start = |windows: &&NamedWindows| {
            Some(scan_start(&windows.plan, streams.first_read(|id| id == windows.id)?))
        };
        let since = read.iter().filter_map(start).min();
        let Pulled { survey, horizons, .. } = pull(sources, map, &wanted, since, streams).await?;
        expired.merge(&horizons);

        // Two lookups may copy different features of the same windows.
        for windows in read {
            let mut coverage = survey.coverage(other, windows, expired);
            if let Some(earlier) = looked_up.remove(&windows.id) {
                coverage.complete_from.extend(earlier.complete_from);
            }
            looked_up.insert(windows.id, coverage);
        }
    }
    Ok(looked_up)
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
