//! Reads of committed rows, from any thread.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Epoch, Error, JoinId, MapId};
use serde::{Deserialize, Serialize};

use super::{Record, Shared, lease::Lease};

/// The reason why this replica cannot be read now. It must not be mistaken for an empty map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotServing {
    /// This replica does not serve: the lease of the reader's tenure has run out, or there was none yet.
    #[error("the partition has no lease")]
    NoLease,
    /// The map does not exist at the partition's catalog version: it is yet to be created there, or was
    /// dropped.
    #[error("the partition does not have this map at its catalog version")]
    NoMap,
    /// The read would include a row that expired before this primary got its lease, and is about to be
    /// removed.
    #[error("the partition is still removing rows that expired while it was unavailable")]
    Overdue,
}

impl From<NotServing> for Error {
    fn from(reason: NotServing) -> Self {
        const IF_IT_LASTS: &str = "retry in a moment; if it lasts, the majority of the nodes may be down or cut off: start those that \
                                   `embergrid cluster status` names";
        Error::unavailable(reason.to_string()).hint(if reason == NotServing::NoLease {
            IF_IT_LASTS
        } else {
            "retry in a moment"
        })
    }
}

/// The position of a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor(usize);

/// Reads the committed rows of one replica during one tenure of it as the primary. Cheap to clone.
#[derive(Clone)]
pub struct Reader {
    pub(super) shared: Arc<Shared>,
    pub(super) lease: Arc<Lease>,
}

impl Reader {
    /// The join id of the replica.
    pub fn join(&self) -> JoinId {
        self.lease.join
    }

    /// The epoch in which the tenure began.
    pub fn epoch(&self) -> Epoch {
        self.lease.epoch
    }

    /// Reads one row. The clock is read and the lease is checked after the row was read: a lease that had
    /// begun before the read and is valid after it was valid all the time, or no other replica had one.
    pub fn read(
        &self,
        map: MapId,
        key: &[u8],
        now_mono_us: impl FnOnce() -> u64,
    ) -> Result<Option<Record>, NotServing> {
        self.begun()?;
        let found = {
            let tables = self.shared.tables.read();
            let table = tables.get(&map).ok_or(NotServing::NoMap);
            table.map(|table| table.read(self.shared.seed.hash(key), key))
        };
        self.check(now_mono_us())?;
        match found {
            Ok(Some(row)) if self.lease.is_overdue(map, &row) => Err(NotServing::Overdue),
            found => found,
        }
    }

    /// Checks that a map has no overdue rows (protocol rule 108). Call it before a scan or a count for a
    /// client. Rows that expire while the lease has lapsed count only once it is back.
    pub fn check_not_overdue(&self, map: MapId) -> Result<(), NotServing> {
        let table = self.shared.tables.read().get(&map).cloned().ok_or(NotServing::NoMap)?;
        if map < MapId::HIDDEN && table.has_expiry_before(self.lease.serving_since()) {
            return Err(NotServing::Overdue);
        }
        Ok(())
    }

    /// Reads one shard of a map, and returns the cursor of the next one. A scan begins at
    /// `Cursor::default()`, and ends when there is no next cursor. The handles are copied under the shard's
    /// lock. Concurrent writes may be included or not, but each row is consistent. The rows are valid if
    /// [`Reader::begun`] succeeds before the scan and [`Reader::check`] after it.
    pub fn scan(&self, map: MapId, from: Cursor) -> Result<(Vec<Record>, Option<Cursor>), NotServing> {
        let tables = self.shared.tables.read();
        let table = tables.get(&map).ok_or(NotServing::NoMap)?.clone();
        drop(tables);
        let records = table.shard(from.0).unwrap_or_default();
        let next = Cursor(from.0 + 1);
        Ok((records, table.has_shard(next.0).then_some(next)))
    }

    /// The cursor of the shard that holds `key`, if the map exists.
    pub fn cursor_of(&self, map: MapId, key: &[u8]) -> Option<Cursor> {
        let has_map = self.shared.tables.read().contains_key(&map);
        has_map.then(|| Cursor(self.shared.seed.hash(key).shard()))
    }

    /// The number of rows of a map in this partition.
    pub fn len(&self, map: MapId) -> Result<usize, NotServing> {
        let tables = self.shared.tables.read();
        tables.get(&map).map(|table| table.len()).ok_or(NotServing::NoMap)
    }

    /// The bytes of a map's rows in this partition.
    pub fn bytes(&self, map: MapId) -> Result<u64, NotServing> {
        let tables = self.shared.tables.read();
        tables.get(&map).map(|table| table.bytes()).ok_or(NotServing::NoMap)
    }

    /// Checks that this tenure has had a lease. Call it before a read: a new primary gets its first lease
    /// when it has committed the entries that it has inherited, and until then its rows may be older than
    /// rows that were read from its predecessor.
    pub fn begun(&self) -> Result<(), NotServing> {
        if self.lease.has_begun() || Mutant::ReadsBeforeLease.is_on() {
            Ok(())
        } else {
            Err(NotServing::NoLease)
        }
    }

    /// Checks that the lease is valid at `mono_us`. Call it after the read.
    pub fn check(&self, mono_us: u64) -> Result<(), NotServing> {
        let is_enough = Mutant::ChecksLeaseBefore.is_on() && self.lease.has_begun();
        if self.lease.covers(mono_us) || is_enough { Ok(()) } else { Err(NotServing::NoLease) }
    }
}
