//! Turns the blocks of a backup into work for the partitions of the cluster that restores it.

use std::sync::Arc;

use embergrid_base::row::RowRef;
use embergrid_types::{Error, MapId, Result};

use super::page::Block;
use crate::partition::{JobWork, MapView, View, Watermark};

impl Block {
    /// Removes the records that mean nothing under the restored definitions, which `view` has.
    pub fn drop_stale(&mut self, view: &View) {
        // A watermark says how far a split, such as a topic partition, has been read. Only those of open
        // splits are kept.
        if self.table == MapId::WATERMARKS {
            self.rows
                .retain(|row| Watermark::split(row).is_some_and(|split| view.splits.contains_key(&split)));
        }
    }

    /// The work by which a primary stores the block, and the map that this work names.
    ///
    /// # Errors
    /// `invalid` if `view` lacks the block's table, or a row does not fit its map.
    pub fn into_work(self, view: &View) -> Result<(Arc<MapView>, JobWork)> {
        let Block { table, rows } = self;
        let undefined = || Error::invalid("the backup has rows of a map that it does not define");
        let owner = if table == MapId::WATERMARKS {
            // Submitted work must name a map, but watermarks belong to none. Use the map into which the
            // source of the first watermark writes.
            let split = rows.first().and_then(Watermark::split).and_then(|split| view.splits.get(&split));
            split.ok_or_else(undefined)?.map
        } else {
            table.owner()
        };
        let map = Arc::clone(view.maps.get(&owner).ok_or_else(undefined)?);

        // Rows, watermarks and queued labels are restored as they are. Any other table must hold window states.
        let work = if table == MapId::WATERMARKS {
            JobWork::RestoreRows(table, rows)
        } else if [owner, owner.delivery_watermarks(), owner.queued_labels()].contains(&table) {
            if table == owner
                && let Some(schema) = map.map.schema()
            {
                rows.iter().try_for_each(|row| RowRef::trusted(schema, row.value()).map(drop))?;
            }
            JobWork::RestoreRows(table, rows)
        } else {
            let id = map.plans().map(|(id, _)| id).find(|id| id.window_states() == table);
            JobWork::RestoreWindowStates(id.ok_or_else(undefined)?, rows)
        };
        Ok((map, work))
    }
}
