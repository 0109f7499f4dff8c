//! Row expiry: a row disappears through an entry of the log, never by a reader's clock (rule 24).

use embergrid_base::{mutant::Mutant, types::Timestamp};

use super::expiry_queue::Due;
use crate::partition::{
    Effect,
    write::{WritePath, key_locks::MapKeyHash},
};

/// Rows that expire in one tick at most, so that a tick stays short.
const EXPIRED_PER_TICK: usize = 256;
/// When to try again to expire a row whose key is locked.
const LOCKED_RETRY_MS: i64 = 50;

/// Expires the rows that are due.
pub(crate) struct Expiration<'a> {
    pub(crate) path: WritePath<'a>,
}

impl Expiration<'_> {
    pub(crate) fn expire_due(&mut self, effects: &mut Vec<Effect>) {
        let now = self.path.log.partition_time();
        for _ in 0..EXPIRED_PER_TICK {
            let Some(due) = self.path.log.maintenance.expiry.pop(now) else { return };
            self.expire(due, now, effects);
        }
    }

    fn expire(&mut self, due: Due, now: Timestamp, effects: &mut Vec<Effect>) {
        let WritePath { log, table, .. } = &mut self.path;
        let hash = log.state.store.hash(due.key.packed());
        let Some(old) = log.latest(due.map, hash, due.key.packed()) else { return };
        if old.expires_at().is_none_or(|at| at > now) && !Mutant::ExpiresAnyway.is_on() {
            return;
        }
        if table.locks.is_free(MapKeyHash::of(due.map, hash)) || Mutant::ExpiresBusyRows.is_on() {
            self.path.append_expiry(due.map, old, effects);
        } else {
            let at = Timestamp(now.0.saturating_add(LOCKED_RETRY_MS));
            log.maintenance.expiry.postpone(Due { at, ..due });
        }
    }
}
