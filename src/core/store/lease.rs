//! The lease that readers check: one for each tenure of a primary, that is for each (join id, epoch).

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use embergrid_types::{Epoch, JoinId, MapId, Timestamp};

use super::Record;

/// The lease of one tenure. A reader keeps the lease that it was made with. So a reader of epoch e never
/// passes the check by a lease of e+2, whatever the store holds by then.
pub(super) struct Lease {
    pub(super) join: JoinId,
    pub(super) epoch: Epoch,
    until_us: AtomicU64,
    /// The partition time since which the lease has been valid without a break. Rows that expire before it
    /// are overdue.
    serving_since: AtomicI64,
}

impl Lease {
    pub(super) fn new(join: JoinId, epoch: Epoch) -> Self {
        Lease {
            join,
            epoch,
            until_us: AtomicU64::new(0),
            serving_since: AtomicI64::new(Timestamp::UNKNOWN.0),
        }
    }

    pub(super) fn serving_since(&self) -> Timestamp {
        Timestamp(self.serving_since.load(Ordering::Acquire))
    }

    pub(super) fn set_serving_since(&self, time: Timestamp) {
        self.serving_since.store(time.0, Ordering::Release);
    }

    /// Whether a row is overdue (protocol rule 108). The records of hidden tables never are: window states,
    /// for example, have an expiry time that no entry keeps to.
    #[inline]
    pub(super) fn is_overdue(&self, table: MapId, row: &Record) -> bool {
        row.expires_before(self.serving_since()) && table < MapId::HIDDEN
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
