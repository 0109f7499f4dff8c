//! Adapts the records of one map of a backup to a cluster that is running (protocol rule 104).
//!
//! The restored map and its bindings, which tie models to it, get new ids, so the records are rewritten with
//! those. They also need new row versions. A version is the seq of a log entry, and the logs of a running
//! cluster go on, so no partition can skip ahead to the versions of the backup. [`Renumbering`] gives every
//! record the lowest version, [`RESTORED`]. The primary then [`stamp`]s each row with the version of the
//! entry that stores it, as it does any written row.
//!
//! A *latest map* shows the newest event of each entity of its parent map. Its rows keep the lowest version,
//! as do the records of hidden tables. A latest row knows its event by the version with which that was
//! created, in the event's column `__created`. That link would break, so the column is rewritten too: to a
//! negative number that keeps the order of the events, and has a bit for "the latest row shows this event".
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::HashMap;

use embergrid_base::row::{RowRef, Scalar, with_scores};
use embergrid_catalog::RestoredMap;
use embergrid_types::{Error, MapId, Result, RowVersion, Seq, affinity_of};

use super::restore::is_high_watermark;
use crate::{
    partition::{
        replica::{
            creation::{Creation, RESTORED},
            window_states::created,
        },
        view::{MapView, View},
    },
    store::{Lineage, Parts, Record},
};

/// Gives a renumbered row the version of the entry that stores it. Other records stay as they are, and so
/// does everything in the restore of a whole cluster.
pub(super) fn stamp(view: &View, map: &MapView, table: MapId, record: Record, seq: Seq) -> Record {
    let is_renumbered = view.restoring.as_ref().is_some_and(|restore| !restore.fills_cluster());
    let is_ordinary_row = table == map.map.id && map.map.latest_of.is_none();
    if is_renumbered && is_ordinary_row {
        Record::new(&Parts { row_version: RowVersion(seq.0), ..record.parts() })
    } else {
        record
    }
}

/// The renumbering of the records that one partition has saved. The rows of a latest map must come before
/// those of its parent.
#[derive(Debug)]
pub struct Renumbering {
    /// No row of the backup has a higher version.
    last: Seq,
    /// The versions that the latest rows seen so far have in the backup, by their packed keys.
    shown: HashMap<Box<[u8]>, RowVersion>,
}

impl Renumbering {
    /// Begins the renumbering for a backup whose row versions are at most `last`.
    pub fn new(last: Seq) -> Self {
        Renumbering { last, shown: HashMap::new() }
    }

    /// Renumbers records of a table of the backup. Returns the id of that table in the cluster, and the new
    /// records. Returns `None` if the table does not belong to the restored map.
    ///
    /// # Errors
    /// `invalid` or `internal` if a row does not fit the map; `unavailable` if `view` does not have the map.
    pub fn apply(
        &mut self,
        restored: &RestoredMap,
        view: &View,
        table: MapId,
        mut records: Vec<Record>,
    ) -> Result<Option<(MapId, Vec<Record>)>> {
        let Some(owner) = restored.maps.get(&table.owner()) else { return Ok(None) };
        let map = view.maps.get(owner).ok_or_else(|| Error::unavailable("the restored map is gone"))?;

        // Of this hidden table only the times of expired events are restored. Its delivery watermarks are
        // positions in the logs of the old cluster.
        if table == table.delivery_watermarks() {
            records.retain(is_high_watermark);
        }
        if map.map.latest_of.is_some() {
            self.shown.extend(records.iter().map(|latest| (latest.key().into(), latest.row_version())));
        }

        let has_rows = table == table.owner();
        let mut renumbered = Vec::with_capacity(records.len());
        for record in &records {
            renumbered.push(if has_rows {
                self.renumber_row(restored, map, record)?
            } else {
                Record::new(&Parts { row_version: RESTORED, ..record.parts() })
            });
        }
        Ok(Some((table.with_owner(*owner), renumbered)))
    }

    fn renumber_row(&self, restored: &RestoredMap, map: &MapView, record: &Record) -> Result<Record> {
        // The lineage names the binding of each score. If the backup no longer knows a binding, its entry is
        // dropped, because that id may belong to another binding in this cluster.
        let lineage = record.lineage().filter_map(|entry| {
            let binding = *restored.bindings.get(&entry.binding)?;
            let kept_from = entry.kept_from.map(|_| RESTORED);
            Some(Lineage { binding, kept_from, ..entry })
        });

        let value = self.with_creation(map, record)?;
        Ok(Record::new(&Parts {
            value: value.as_deref().unwrap_or(record.value()),
            row_version: RESTORED,
            source_tag: None,
            lineage: lineage.collect(),
            ..record.parts()
        }))
    }

    /// The packed row with a value of `__created` that comes before every entry of this cluster. `None` if
    /// the row stays as it is, as in a map without rolling features.
    fn with_creation(&self, map: &MapView, record: &Record) -> Result<Option<Vec<u8>>> {
        let Some(plan) = &map.rolling else { return Ok(None) };
        let row = RowRef::trusted(&plan.schema, record.value())?;
        let latest_version = self.latest_version(map, record);
        let creation = Creation::decode(created(plan, record)).restored(self.last, latest_version).encode();

        // The row keeps its layout, so that it does not grow.
        if let Some(edited) = row.with_i64(plan.created, creation) {
            return Ok(Some(edited));
        }

        // A row from before the map had rolling features lacks the column, and is repacked. If it is at the
        // size limit, the column does not fit. Such a row loses its place in the order, but is restored.
        Ok(with_scores(&plan.schema, record.value(), &[(plan.created, Scalar::I64(creation))]).ok())
    }

    /// The version that the latest row of an event's entity has in the backup, if there is such a row.
    fn latest_version(&self, map: &MapView, event: &Record) -> Option<RowVersion> {
        let key = map.latest.as_ref()?.key_of(affinity_of(event.key())?)?;
        self.shown.get(key.packed()).copied()
    }
}
