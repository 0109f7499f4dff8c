//! The primary's side of a restore, and the rules for which records a backup has, and which partitions get
//! them (protocol rules 53 and 104).
//!
//! A backup has the rows of its maps, their window states (the summaries of each entity's recent events), and
//! the records of four more hidden tables:
//! - A map's *queued labels* wait for rows of its archive. Like rows, they are placed by their keys.
//! - The *watermarks of splits* say how far each partition has applied the records of a *split*, one ordered
//!   input of a source connector, such as a Kafka partition.
//! - A map's table [`MapId::delivery_watermarks`] has two kinds of records. The *delivery watermarks* say how
//!   far the events from other partitions have been folded. The *high-water marks* are the latest event times
//!   among the expired rows, by which jobs know that rows are missing.
//! - The *positions of jobs* say which rows each update job has visited. They go to the catalog, not to a
//!   partition.
//!
//! The records come to the primary in batches. A batch may be repeated, so storing it is idempotent.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::ops::Range;

use embergrid_base::topology::partition_of_packed;
use embergrid_catalog::SavedPosition;
use embergrid_types::{Error, JobId, MapId, PartitionId, Result};

use super::{
    renumber::stamp,
    results::{BatchChanges, outdated},
};
use crate::{
    partition::{
        commit::positions::Positions,
        replica::{
            entry::{Change, Changes},
            job_position::JobPosition,
            positions::{Monotonic, id_of},
            window_states::WindowChange,
        },
        view::MapView,
        write::{WritePath, expired_events::FIRST_ID},
    },
    query::ScanCursor,
    store::Record,
};

/// Whether a backup includes this record of a table that [is backed up](MapId::is_backed_up).
///
/// Only delivery watermarks are left out. They are positions in the logs of this cluster, and mean nothing in
/// another.
pub fn is_saved(table: MapId, record: &Record) -> bool {
    table != table.delivery_watermarks() || is_high_watermark(record)
}

/// The numbers of the partitions that get a record of a backup, in a cluster of `count` partitions.
///
/// `saved_by` is the partition that has saved the record. It is `None` if the backup has another number of
/// partitions.
pub fn restored_partitions(
    table: MapId,
    record: &Record,
    saved_by: Option<PartitionId>,
    count: u16,
) -> Range<u16> {
    let only = |partition: PartitionId| partition.0..partition.0 + 1;
    if table == MapId::WATERMARKS {
        // With another number of partitions, nothing tells where the watermark of a split belongs.
        saved_by.map_or(0..0, only)
    } else if table != table.delivery_watermarks() {
        // Rows, queued labels and window states are placed by their keys.
        only(partition_of_packed(record.key(), count))
    } else if is_high_watermark(record) {
        // With another number of partitions, the expired rows could have belonged to any of them.
        saved_by.map_or(0..count, only)
    } else {
        0..0
    }
}

/// Decodes a record of the table [`MapId::JOB_POSITIONS`].
///
/// # Errors
/// `invalid` if it is malformed. The job would otherwise update the rows of its partition a second time.
pub fn saved_position(record: &Record) -> Result<(JobId, SavedPosition)> {
    let job = id_of(record).and_then(|id| u32::try_from(id).ok());
    match (job, JobPosition::unpack(record.value())) {
        (Some(job), Some(JobPosition { last_key: Some(key), tally, .. })) => {
            Ok((JobId(job), SavedPosition { hash: ScanCursor::hash(key.packed()), tally }))
        }
        _ => Err(Error::invalid("the position of a job cannot be read")),
    }
}

/// Whether a record of the table [`MapId::delivery_watermarks`] is a high-water mark. Delivery watermarks
/// have the ids below `FIRST_ID`.
pub(super) fn is_high_watermark(watermark: &Record) -> bool {
    id_of(watermark).is_some_and(|id| id >= FIRST_ID)
}

impl WritePath<'_> {
    /// The changes that store records of a backup in a table. Records that are there already are skipped.
    /// `known` is the map as the restore knows it.
    pub(super) fn restore_rows(
        &self,
        known: &MapView,
        table: MapId,
        rows: Vec<Record>,
    ) -> Result<BatchChanges> {
        self.check_restoring(known)?;

        // The log continues above the versions of the backup. A row beyond that would share its version with
        // a later write.
        let log = &self.log;
        if rows.iter().any(|row| row.row_version().0 >= log.next_seq().0) {
            return Err(Error::invalid("a row has a later version than its backup"));
        }

        let mut changes = Changes::new();
        for row in rows {
            if table == table.delivery_watermarks() && is_high_watermark(&row) {
                // A partition may get the high-water marks of several saved partitions, and keeps the
                // highest.
                if let Some(id) = id_of(&row)
                    && let Some((raise, _)) = Positions(log).raise(table, id, &u64::of(Some(&row)))
                {
                    changes.push(raise);
                }
            } else if log.latest_by_key(table, row.key()).is_none() {
                let new = stamp(self.view, known, table, row, log.next_seq());
                changes.push(Change::Put { map: table, old: None, new });
            }
        }
        Ok(BatchChanges::new(changes))
    }

    /// The changes that store window states of a backup. `map` is the map or the section of context that
    /// keeps them.
    pub(super) fn restore_window_states(
        &self,
        known: &MapView,
        map: MapId,
        states: Vec<Record>,
    ) -> Result<BatchChanges> {
        // Without the cluster time, the window states would get a stale time, and soon be dropped as idle.
        self.log.env.now.wall.known()?;
        self.check_restoring(known)?;

        let restore = |state| Change::Window { map, change: WindowChange::Restore(state) };
        Ok(BatchChanges::new(states.into_iter().map(restore).collect()))
    }

    /// Fails unless the map is being restored, and has the definition that the restore knows.
    ///
    /// The restore of one map also fails at the memory limit, where it would keep other maps from being
    /// written. That of a whole cluster may go beyond it, so that the backup of a full cluster fits an equal
    /// one. The node that sends the records bounds the excess (protocol rule 112).
    fn check_restoring(&self, known: &MapView) -> Result<()> {
        let is_restoring = self.view.check_not_restoring(known.map.id).is_err();
        if !is_restoring {
            return Err(outdated());
        }

        if self.view.check_cluster_not_restoring().is_err() {
            self.unchanged(known)?;
        } else {
            self.amendable(known)?;
        }
        Ok(())
    }
}
