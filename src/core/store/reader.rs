//! Reads of a partition's committed rows, from any thread.
//!
//! A read sends no message to the replica: it locks one shard of the map's table and clones the row's handle.
//! It must still never return what a former primary holds. So every read is guarded by the primary's *lease*,
//! the promise, limited in time, that no other replica takes over (protocol rule 13):
//!
//! 1. Before the read, [`Reader::begun`] checks that this primary has had a lease, and so has all committed
//!    rows.
//! 2. After the read, [`Reader::check`] checks that the lease is still valid. A check before the read would
//!    not do, because the thread may be paused between the two for longer than the lease lasts.
//!
//! [`Reader::read`] does both. [`Reader::scan`], [`Reader::len`] and [`Reader::bytes`] do neither, so a
//! caller that serves their results to a client adds the checks itself.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
        const NO_LEASE_HINT: &str = "retry in a moment; if it lasts, the majority of the nodes may be down \
                                     or cut off: start those that `embergrid cluster status` names";
        let hint = match reason {
            NotServing::NoLease => NO_LEASE_HINT,
            NotServing::NoMap | NotServing::Overdue => "retry in a moment",
        };
        Error::unavailable(reason.to_string()).hint(hint)
    }
}

/// The position of a scan: the index of the next shard to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor(usize);

/// Reads the committed rows of one replica during one *tenure*, an uninterrupted period in which it is the
/// primary. Once the tenure has ended, the reader's lease is never valid again. Cheap to clone.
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

    /// Reads the row of a packed key. `now_mono_us` reads the monotonic clock, in microseconds.
    ///
    /// The clock is read only after the row. If the lease had begun before the read and is valid after it,
    /// then no other replica had a lease in between, even if this one has lapsed for a while.
    pub fn read(
        &self,
        map: MapId,
        key: &[u8],
        now_mono_us: impl FnOnce() -> u64,
    ) -> Result<Option<Record>, NotServing> {
        self.begun()?;

        let found = match self.shared.tables.read().get(&map) {
            Some(table) => Ok(table.read(self.shared.seed.hash(key), key)),
            None => Err(NotServing::NoMap),
        };

        // Without a lease nothing that was found counts, not even that the map is missing.
        self.check(now_mono_us())?;
        match found {
            Ok(Some(row)) if self.lease.is_overdue(map, &row) => Err(NotServing::Overdue),
            found => found,
        }
    }

    /// Checks that a map has no *overdue* rows, which expired before this primary got its lease and are not
    /// yet removed (protocol rule 108). Call it before a scan or a count for a client.
    ///
    /// Rows that expire while the lease has lapsed count as overdue only once it is back. The records of
    /// hidden tables never do.
    pub fn check_not_overdue(&self, map: MapId) -> Result<(), NotServing> {
        let table = self.shared.tables.read().get(&map).cloned().ok_or(NotServing::NoMap)?;
        let may_be_overdue = map < MapId::HIDDEN && !self.lease.is_archived(map);
        if may_be_overdue && table.has_expiry_before(self.lease.serving_since()) {
            return Err(NotServing::Overdue);
        }
        Ok(())
    }

    /// Reads one shard of a map, and returns its rows with the cursor of the next shard. A scan begins at
    /// `Cursor::default()`, and ends when there is no next cursor.
    ///
    /// The handles are copied under the shard's lock. Concurrent writes may be included or not, but each row
    /// is consistent. The rows are valid if [`Reader::begun`] succeeds before the scan and [`Reader::check`]
    /// after it.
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
        if !self.shared.tables.read().contains_key(&map) {
            return None;
        }
        Some(Cursor(self.shared.seed.hash(key).shard()))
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
        let skips_check = Mutant::ChecksLeaseBefore.is_on() && self.lease.has_begun();
        if self.lease.covers(mono_us) || skips_check { Ok(()) } else { Err(NotServing::NoLease) }
    }
}
