//! The primary's side of an archiver (protocol rule 119).
//!
//! The primary keeps no state for it, and never expires a row of an archived map by itself. The archiver
//! names the rows that may go, as it has read them. That is a compare-and-swap: a row that has changed since
//! stays, because the archive does not have its new state.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, Generation, Result, RowVersion};

use super::results::BatchChanges;
use crate::{
    partition::{
        commit::key_hash::MapKeyHash,
        messages::{
            archive::{ArchivePosition, ArchiveStep, LatestTimes},
            reply::WorkReply,
        },
        replica::entry::{Change, Changes},
        view::MapView,
        write::{WritePath, expired_events::column_horizon},
    },
    store::Record,
};

impl WritePath<'_> {
    /// The changes and the reply for one step of an archiver. `known` is the map as the archiver knows it.
    pub(super) fn archive(&self, known: &MapView, step: ArchiveStep) -> Result<BatchChanges> {
        let view = self.unchanged(known)?;

        // A restore stores rows under old versions, which the archiver would take for archived.
        self.view.check_not_restoring(view.map.id)?;

        match step {
            ArchiveStep::Position => {
                let reply = WorkReply::Archive(self.archive_position(view)?);
                Ok(BatchChanges { reply, ..BatchChanges::default() })
            }
            ArchiveStep::Trim(generation, records) => {
                self.check_generation(generation)?;
                let table = view.map.id.unarchived_changes();
                let present = records.iter().filter_map(|record| self.log.latest_by_key(table, record.key()));
                Ok(BatchChanges::new(present.map(|old| Change::Remove { map: table, old }).collect()))
            }
            ArchiveStep::Expire(generation, rows) => {
                self.check_generation(generation)?;
                Ok(BatchChanges::new(self.expire_archived(view, rows)))
            }
        }
    }

    fn archive_position(&self, view: &MapView) -> Result<ArchivePosition> {
        let horizon = |column: usize| column_horizon(&self.log, view, column);
        Ok(ArchivePosition {
            generation: self.log.env.configuration.generation,
            version: RowVersion(self.log.head.seq.0),
            expired: LatestTimes {
                event: horizon(view.archive_time_column()?),
                label: view.label_time_columns().filter_map(horizon).max(),
            },
        })
    }

    /// A partition that has lost writes may give their versions to other rows, which are not archived.
    fn check_generation(&self, generation: Generation) -> Result<()> {
        if generation != self.log.env.configuration.generation {
            return Err(Error::conflict("the partition has been recovered or reset since it was archived"));
        }
        Ok(())
    }

    /// The changes that expire those of the rows that are as the archiver has read them, and for which
    /// nothing is queued (rule 120).
    fn expire_archived(&self, view: &MapView, mut rows: Vec<Record>) -> Changes {
        let map = view.map.id;
        if Mutant::ExpiresChangedRows.is_on() {
            rows = rows.iter().filter_map(|row| self.log.latest_by_key(map, row.key())).collect();
        }

        let mut requests = Changes::new();
        rows.retain(|row| {
            // A write that holds the lock of the key has computed its result from this row.
            let hash = self.log.state.store.hash(row.key());
            self.table.locks.is_free(MapKeyHash::of(map, hash))
                && self.log.latest(map, hash, row.key()).as_ref() == Some(row)
                && self.release_row(view, row.key(), &mut requests)
        });

        let raised = self.raise_horizons(map, &rows);
        rows.into_iter().map(|old| Change::Expire { map, old }).chain(raised).chain(requests).collect()
    }
}
