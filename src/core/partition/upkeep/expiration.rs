//! Row expiry: a row disappears through an entry of the log, never by a reader's clock (rules 24 and 108).

use embergrid_base::mutant::Mutant;
use embergrid_types::{MapId, Timestamp};

use super::scan_budget::ScanBudget;
use crate::{
    partition::{
        commit::key_hash::MapKeyHash, messages::effect::Effect, queues::expiry_queue::Due, write::WritePath,
    },
    store::Record,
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
        let log = &mut self.path.log;
        log.follow_time_back();
        let now = log.partition_time();
        if log.maintenance.expiry.next().is_none_or(|next| next > now) {
            return;
        }

        // The next shard is scanned only when the queued rows are gone. If all rows are due at once, as after
        // a long outage, the queue then holds one shard at a time.
        let mut rows_left = EXPIRED_PER_TICK;
        let mut budget = ScanBudget::default();
        loop {
            for (map, due) in self.path.log.maintenance.expiry.take_due(now, rows_left) {
                rows_left -= 1;
                for row in self.path.log.state.store.find_by_hash(map, due.hash) {
                    self.expire(map, due, &row, now, effects);
                }
            }
            if rows_left == 0 || budget.is_spent() {
                return;
            }

            let log = &mut self.path.log;
            let Some(visited) = log.maintenance.expiry.scan_next(&log.state.store, now) else { return };
            budget.spend(visited);
        }
    }

    /// Expires a committed row, unless its latest version has another time or an operation holds its key.
    fn expire(&mut self, map: MapId, due: Due, row: &Record, now: Timestamp, effects: &mut Vec<Effect>) {
        let WritePath { log, table, .. } = &mut self.path;
        let Some(old) = log.latest(map, due.hash, row.key()) else { return };
        if old.expires_at().is_none_or(|at| at > now) && !Mutant::ExpiresAnyway.is_on() {
            return;
        }

        if table.locks.is_free(MapKeyHash::of(map, due.hash)) || Mutant::ExpiresBusyRows.is_on() {
            self.path.append_expiry(map, old, effects);
        } else {
            let at = Timestamp(now.0.saturating_add(LOCKED_RETRY_MS));
            log.maintenance.expiry.push(map, Due { at, ..due }, &log.state.store, now);
        }
    }
}
