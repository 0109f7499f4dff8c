//! Renumbers the records of one map of a backup for a cluster that is running (protocol rule 104).
//!
//! The logs of that cluster go on, so no partition can skip to the row versions of the backup. A restored row
//! gets the version of the entry that stores it, as any written row does. Latest rows and all other records
//! get the lowest version.

use std::collections::HashMap;

use embergrid_base::row::{CREATED, Editor, RowRef, Scalar};
use embergrid_catalog::RestoredMap;
use embergrid_types::{Error, MapId, Result, RowVersion, Seq, affinity_of};

use super::restore::is_high_water_mark;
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

/// Gives a renumbered row the version of the entry that stores it. Other records, and those of a whole
/// cluster, stay as they are.
pub(super) fn stamp(view: &View, map: &MapView, table: MapId, record: Record, seq: Seq) -> Record {
    let is_renumbered = view.restoring.as_ref().is_some_and(|open| !open.fills_cluster());
    match is_renumbered && table == map.map.id && map.map.latest_of.is_none() {
        true => Record::new(&Parts { row_version: RowVersion(seq.0), ..record.parts() }),
        false => record,
    }
}

/// The renumbering of the records that one partition has saved. The rows of a latest map must come before
/// those of its parent.
#[derive(Debug)]
pub struct Renumbering {
    /// No row of the backup has a higher version.
    last: Seq,
    /// The former version of each latest row so far, by its packed key.
    shown: HashMap<Box<[u8]>, RowVersion>,
}

impl Renumbering {
    /// For a backup whose row versions are at most `last`.
    pub fn new(last: Seq) -> Self {
        Renumbering { last, shown: HashMap::new() }
    }

    /// The table in the cluster and the records for it; none if the table is not one of the restored map.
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
        if table == table.marks() {
            records.retain(is_high_water_mark);
        }
        if map.map.latest_of.is_some() {
            self.shown.extend(records.iter().map(|latest| (latest.key().into(), latest.row_version())));
        }
        let renumber = |record: &Record| match table == table.owner() {
            true => self.row(restored, map, record),
            false => Ok(Record::new(&Parts { row_version: RESTORED, ..record.parts() })),
        };
        Ok(Some((table.with_owner(*owner), records.iter().map(renumber).collect::<Result<_>>()?)))
    }

    /// The lineage of a binding whose revisions are forgotten is dropped: its id may be another's here.
    fn row(&self, restored: &RestoredMap, map: &MapView, record: &Record) -> Result<Record> {
        let lineage = record.lineage().filter_map(|from| {
            let binding = *restored.bindings.get(&from.binding)?;
            Some(Lineage { binding, kept_from: from.kept_from.map(|_| RESTORED), ..from })
        });
        let value = self.with_creation(map, record)?;
        Ok(Record::new(&Parts {
            value: value.as_deref().unwrap_or(record.value()),
            row_version: RESTORED,
            source_mark: None,
            lineage: lineage.collect(),
            ..record.parts()
        }))
    }

    /// The packed row with a creation before every entry of this cluster; none if the map has no rolling
    /// features.
    fn with_creation(&self, map: &MapView, record: &Record) -> Result<Option<Vec<u8>>> {
        let Some(plan) = &map.rolling else { return Ok(None) };
        let row = RowRef::trusted(&plan.schema, record.value())?;
        let latest = map.latest.as_ref().and_then(|latest| latest.key_of(affinity_of(record.key())?));
        let latest = latest.and_then(|key| self.shown.get(key.packed()).copied());
        let creation = Creation::decode(created(plan, record)).restored(self.last, latest).encode();
        // Under the schema that the row has, unless that is from before the map had rolling features.
        let own = map.map.schemas().iter().find(|schema| schema.id() == row.schema_id());
        let (schema, column) =
            own.and_then(|own| Some((own, own.column(CREATED)?))).unwrap_or((&plan.schema, plan.created));
        let edited = Editor::new(schema, record.value()).and_then(|mut editor| {
            editor.set(column, Scalar::I64(creation))?;
            editor.finish()
        });
        // The column does not fit into a row at the size limit. That row loses its place in the order, but is
        // restored.
        if row.is_null(plan.created) { Ok(edited.ok()) } else { edited.map(Some) }
    }
}
