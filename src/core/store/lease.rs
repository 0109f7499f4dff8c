//! The primary's lease, in a form that readers on any thread can check without a lock.
//!
//! A primary may serve reads only while it holds a lease: a promise, limited in time, that no other replica
//! takes over. The store's writer publishes here when that lease ends. It makes a new [`Lease`] for each
//! *tenure*, an uninterrupted period in which its replica is the primary. A join id and an epoch identify the
//! tenure.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use embergrid_types::{Epoch, JoinId, MapId, Timestamp};
use parking_lot::RwLock;

use super::Record;

/// The lease of one tenure.
///
/// A reader keeps the lease that it was made with. Suppose that a replica is the primary in epoch 5, loses
/// the role in epoch 6 and regains it in epoch 7. A reader from epoch 5 then still fails its check, whatever
/// the store holds by then.
pub(super) struct Lease {
    /// Identifies the replica. A node that leaves the partition and returns gets another join id.
    pub(super) join: JoinId,
    /// The epoch of the partition's configuration in which the tenure began.
    pub(super) epoch: Epoch,
    /// The end of the lease, in microseconds of the monotonic clock. It is 0 before the first grant, and
    /// after the lease was given up.
    until_us: AtomicU64,
    /// The partition time, in milliseconds, since which the lease has been valid without a break. Rows that
    /// expire before it are overdue.
    serving_since: AtomicI64,
    /// The maps that have an archive. Their rows stay until they are archived, and so are never overdue.
    archived: RwLock<Vec<MapId>>,
}

impl Lease {
    pub(super) fn new(join: JoinId, epoch: Epoch) -> Self {
        Lease {
            join,
            epoch,
            until_us: AtomicU64::new(0),
            serving_since: AtomicI64::new(Timestamp::UNKNOWN.0),
            archived: RwLock::default(),
        }
    }

    pub(super) fn serving_since(&self) -> Timestamp {
        Timestamp(self.serving_since.load(Ordering::Acquire))
    }

    pub(super) fn set_serving_since(&self, time: Timestamp) {
        self.serving_since.store(time.0, Ordering::Release);
    }

    /// Whether a row is *overdue*: it should have expired before the lease began, but nothing could remove it
    /// then. No client may read such a row (protocol rule 108).
    ///
    /// The records of hidden tables, which hold the grid's own state, are never overdue. A window state, for
    /// example, has an expiry time, but is not removed at that time.
    #[inline]
    pub(super) fn is_overdue(&self, table: MapId, row: &Record) -> bool {
        row.expires_before(self.serving_since()) && table < MapId::HIDDEN && !self.is_archived(table)
    }

    pub(super) fn is_archived(&self, map: MapId) -> bool {
        self.archived.read().contains(&map)
    }

    /// Returns whether the list has changed.
    pub(super) fn set_archived(&self, maps: &[MapId]) -> bool {
        let mut archived = self.archived.write();
        if *archived == maps {
            return false;
        }
        *archived = maps.to_vec();
        true
    }

    /// Sets the end of the lease; zero ends it at once.
    pub(super) fn set(&self, until_us: u64) {
        self.until_us.store(until_us, Ordering::Release);
    }

    /// Whether this tenure has had a lease, and it was not ended since.
    pub(super) fn has_begun(&self) -> bool {
        self.until_us.load(Ordering::Acquire) > 0
    }

    /// Whether the lease is valid at `mono_us`.
    pub(super) fn covers(&self, mono_us: u64) -> bool {
        mono_us < self.until_us.load(Ordering::Acquire)
    }
}
