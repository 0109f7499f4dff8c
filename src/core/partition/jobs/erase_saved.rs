//! Applies erasures to the records of a backup, before a restore stores them (protocol rule 114).
//!
//! The result is that of the erasure job, but the erased values never reach a partition, its log or its disk.
//! The job needs stages because values move while it runs. In a backup they stand still, so one pass will do,
//! and nearly every record can be judged alone: a copied value carries the tags of the entities that it came
//! from.
//!
//! The exception is a *latest row*, which shows the newest event of an entity, and has to follow that event's
//! row. Both are in the same partition, so the latest rows are held back until its end.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use embergrid_base::row::RowRef;
use embergrid_catalog::OwedErasures;
use embergrid_definitions::{erasure::Eraser, rolling::WindowState};
use embergrid_types::{Key, MapId, Result, affinity_of};

use crate::{
    partition::{
        replica::{creation::Creation, window_states::created},
        view::{MapView, View, latest::LatestPlan},
    },
    store::{Parts, Record},
};

/// One pass of some erasures over the records of a backup, which come partition by partition. The records
/// must have the ids of the cluster.
#[derive(Debug)]
pub struct SavedRecordEraser {
    /// The maps that owe erasures, by their own ids and by those of their latest maps.
    maps: BTreeMap<MapId, Arc<ErasedMap>>,
    /// The blocks of latest rows of the current partition.
    held: Vec<(MapId, Vec<Record>)>,
    /// The events of that partition that were removed or changed, by the latest map and the packed key of the
    /// row that may show them.
    changed: HashMap<(MapId, Box<[u8]>), Vec<ChangedEvent>>,
    removed_rows: u64,
}

#[derive(Debug)]
struct ErasedMap {
    view: Arc<MapView>,
    erasers: Vec<Eraser>,
}

#[derive(Debug)]
struct ChangedEvent {
    creation: Creation,
    /// Its row without the erased values; none if the row is removed.
    row: Option<Record>,
}

impl SavedRecordEraser {
    /// Prepares the erasures that the maps of `view` owe.
    pub fn new(view: &View, owed: &OwedErasures) -> Result<Self> {
        let mut maps = BTreeMap::new();
        for (id, map) in &view.maps {
            if map.map.latest_of.is_some() || owed.count(&map.map) == 0 {
                continue;
            }

            let erased = Arc::new(ErasedMap { view: map.clone(), erasers: owed.erasers(&map.map)? });
            if let Some(latest) = &map.latest {
                maps.insert(latest.map, erased.clone());
            }
            maps.insert(*id, erased);
        }
        Ok(SavedRecordEraser { maps, held: Vec::new(), changed: HashMap::new(), removed_rows: 0 })
    }

    /// The number of rows of erased entities that it has left out, without latest rows.
    pub fn removed_rows(&self) -> u64 {
        self.removed_rows
    }

    /// Erases in records of one table, and returns those that can be stored now.
    pub fn apply(&mut self, table: MapId, records: Vec<Record>) -> Result<Vec<Record>> {
        let Some(map) = self.maps.get(&table.owner()).cloned() else { return Ok(records) };
        let is_latest = table == table.owner() && table != map.view.map.id;
        if is_latest {
            self.held.push((table, records));
            return Ok(Vec::new());
        }

        let mut kept = Vec::with_capacity(records.len());
        for record in records {
            if table == map.view.map.id {
                kept.extend(self.erase_row(&map, record)?);
            } else if table == table.queued_labels() {
                let key = Key::from_packed(record.key())?;
                if !map.erasers.iter().any(|eraser| eraser.owns_row(&key, None)) {
                    kept.push(record);
                }
            } else {
                kept.extend(map.erase_window_state(table, record)?);
            }
        }
        Ok(kept)
    }

    /// Returns the latest rows of the partition whose records have just ended, in their tables and blocks.
    pub fn end_partition(&mut self) -> Result<Vec<(MapId, Vec<Record>)>> {
        let changed = std::mem::take(&mut self.changed);
        let mut blocks = Vec::new();
        for (table, rows) in std::mem::take(&mut self.held) {
            let Some(map) = self.maps.get(&table) else { continue };
            let mut kept = Vec::with_capacity(rows.len());
            for row in rows {
                let mut events = changed.get(&(table, row.key().into())).into_iter().flatten();
                let shown = events.find(|event| event.creation.is_shown_by(row.row_version()));
                kept.extend(map.erase_latest_row(row, shown)?);
            }
            blocks.push((table, kept));
        }
        Ok(blocks)
    }

    /// A row without its copies of erased values; none if it belongs to an erased entity.
    fn erase_row(&mut self, map: &ErasedMap, saved: Record) -> Result<Option<Record>> {
        let mut row = Some(saved.clone());
        for eraser in &map.erasers {
            let Some(present) = &row else { break };
            if map.view.is_erased(eraser, present)? {
                self.removed_rows += 1;
                row = None;
            } else if let Some(cleared) = map.view.without_copies(eraser, present)? {
                row = Some(cleared);
            }
        }

        if let Some(latest) = &map.view.latest
            && let Some(plan) = &map.view.rolling
            && row.as_ref() != Some(&saved)
            && let Some(key) = affinity_of(saved.key()).and_then(|entity| latest.key_of(entity))
        {
            let event = ChangedEvent { creation: Creation::decode(created(plan, &saved)), row: row.clone() };
            self.changed.entry((latest.map, key.packed().into())).or_default().push(event);
        }
        Ok(row)
    }
}

impl ErasedMap {
    /// Whether the window state under this key belongs to an erased entity. `id` is that of the map or of a
    /// section, the windows of another entity.
    fn owns_window_state(&self, id: MapId, key: &Key) -> bool {
        self.erasers.iter().any(|eraser| eraser.owns_window_state(id, key.payload()))
    }

    /// A window state without erased values; none if it belongs to an erased entity. A record of any other
    /// hidden table stays as it is.
    fn erase_window_state(&self, table: MapId, state: Record) -> Result<Option<Record>> {
        let Some((id, plan)) = self.view.plans().find(|(id, _)| id.window_states() == table) else {
            return Ok(Some(state));
        };
        if self.owns_window_state(id, &Key::from_packed(state.key())?) {
            return Ok(None);
        }

        let mut is_erased = |tag| self.erasers.iter().any(|eraser| eraser.erases(tag));
        let value = WindowState(state.value()).erase(&plan.layout, &mut is_erased);
        Ok(Some(Record::new(&Parts { value: &value, ..state.parts() })))
    }

    /// A latest row as it is after the erasures. `shown` is its event, if they have changed that.
    fn erase_latest_row(&self, row: Record, shown: Option<&ChangedEvent>) -> Result<Option<Record>> {
        // The entity is checked too, because the row of its event may have expired.
        let entity = LatestPlan::entity_of(&Key::from_packed(row.key())?);
        if entity.is_some_and(|entity| self.owns_window_state(self.view.map.id, &entity)) {
            return Ok(None);
        }

        let Some(shown) = shown else { return Ok(Some(row)) };
        let (Some(event), Some(plan), Some(schema)) = (&shown.row, &self.view.latest, self.view.map.schema())
        else {
            return Ok(None);
        };
        let value = plan.project(RowRef::trusted(schema, event.value())?, plan.silent(row.value()))?;
        Ok(Some(Record::new(&Parts { value: &value, ..row.parts() })))
    }
}
