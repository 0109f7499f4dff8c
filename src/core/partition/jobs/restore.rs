//! The primary's side of a restore, and the partitions that get each record of a backup.

use std::ops::Range;

use embergrid_base::topology::partition_of_packed;
use embergrid_types::{Error, MapId, PartitionId, Result};

use super::{
    renumber::stamp,
    results::{Stored, outdated},
};
use crate::{
    partition::{
        commit::positions::Positions,
        replica::{
            entry::Change,
            positions::{Monotonic, id_of},
            window_states::WindowChange,
        },
        view::MapView,
        write::{WritePath, expired_events::FIRST_ID},
    },
    store::Record,
};

/// Whether a backup has a record of a table that [is backed up](MapId::is_backed_up). The marks of deliveries
/// are positions in the logs of this cluster, and mean nothing in another.
pub fn is_saved(table: MapId, record: &Record) -> bool {
    table != table.marks() || is_high_water_mark(record)
}

/// The numbers of the partitions that get a record of a backup, in a cluster of `count` partitions.
///
/// `origin` is the partition that has saved the record; none if the backup has another number of partitions.
/// Watermarks are then left out, because nothing tells their new partition.
pub fn restored_partitions(
    table: MapId,
    record: &Record,
    origin: Option<PartitionId>,
    count: u16,
) -> Range<u16> {
    let only = |partition: PartitionId| partition.0..partition.0 + 1;
    if table == MapId::WATERMARKS {
        origin.map_or(0..0, only)
    } else if table != table.marks() {
        only(partition_of_packed(record.key(), count))
    } else if is_high_water_mark(record) {
        origin.map_or(0..count, only)
    } else {
        0..0
    }
}

/// Whether a mark has the time of the newest expired row.
pub(super) fn is_high_water_mark(mark: &Record) -> bool {
    id_of(mark).is_some_and(|id| id >= FIRST_ID)
}

impl WritePath<'_> {
    pub(super) fn restore_rows(&self, known: &MapView, table: MapId, rows: Vec<Record>) -> Result<Stored> {
        self.check_restoring(known)?;
        let log = &self.log;
        if rows.iter().any(|row| row.row_version().0 >= log.next_seq().0) {
            return Err(Error::invalid("a row has a later version than its backup"));
        }
        let restore = |new: Record| match table == table.marks() && is_high_water_mark(&new) {
            true => Some(Positions(log).raise(table, id_of(&new)?, &u64::of(Some(&new)))?.0),
            false => log.latest_by_key(table, new.key()).is_none().then(|| Change::Put {
                map: table,
                old: None,
                new: stamp(self.view, known, table, new, log.next_seq()),
            }),
        };
        Ok(Stored::new(rows.into_iter().filter_map(restore).collect()))
    }

    pub(super) fn restore_window_states(
        &self,
        known: &MapView,
        map: MapId,
        states: Vec<Record>,
    ) -> Result<Stored> {
        // A window state with a stale time would soon be dropped as idle.
        self.log.env.now.wall.known()?;
        self.check_restoring(known)?;
        let restore = |state| Change::Window { map, change: WindowChange::Restore(state) };
        Ok(Stored::new(states.into_iter().map(restore).collect()))
    }

    fn check_restoring(&self, known: &MapView) -> Result<()> {
        if self.view.check_not_restoring(known.map.id).is_err() {
            self.amendable(known).map(drop)
        } else {
            Err(outdated())
        }
    }
}
