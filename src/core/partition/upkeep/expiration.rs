//! Expires the rows whose time to live has ended (protocol rules 24 and 108).
//!
//! A row disappears through an entry of the log, never by the clock of a reader, so all replicas agree on it.
//! Expiry times are in *partition time*, the time of day that the entries carry. On each tick, the primary
//! takes the rows that are due from its expiry queue, and appends an entry for each. The queue holds only the
//! earliest rows of each shard, and is refilled by scanning a shard.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_types::{MapId, Timestamp};

use super::scan_budget::ScanBudget;
use crate::{
    partition::{
        commit::key_hash::MapKeyHash, messages::effect::Effect, queues::expiry_queue::Due, write::WritePath,
    },
    store::Record,
};

/// The most rows that expire in one tick, so that a tick stays short.
const EXPIRED_PER_TICK: usize = 256;
/// The delay before the next attempt to expire a row whose key is locked, in milliseconds.
const LOCKED_RETRY_MS: i64 = 50;

/// The parts of a primary that expire rows.
pub(crate) struct Expiration<'a> {
    pub(crate) path: WritePath<'a>,
}

impl Expiration<'_> {
    /// Expires the rows that are due, up to the limits for one tick.
    pub(crate) fn expire_due(&mut self, effects: &mut Vec<Effect>) {
        let log = &mut self.path.log;
        // An operator may have set partition time back, which must not make rows count as overdue.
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
                // The queue names a row by the hash of its key, and keys may collide.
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

    /// Expires a committed row that the queue has found due.
    fn expire(&mut self, map: MapId, due: Due, row: &Record, now: Timestamp, effects: &mut Vec<Effect>) {
        let WritePath { log, table, view } = &mut self.path;

        // Since it was queued, the row may have been removed, or written with another expiry time.
        let Some(latest) = log.latest(map, due.hash, row.key()) else { return };
        let is_due = latest.expires_at().is_some_and(|expires_at| expires_at <= now);
        if !is_due && !Mutant::ExpiresAnyway.is_on() {
            return;
        }

        // A write that holds the lock of the key has computed its result from this row, so the row has to
        // stay for now. It also stays while a new primary lacks the map's definition, which may have an
        // archive.
        let is_free = table.locks.is_free(MapKeyHash::of(map, due.hash)) || Mutant::ExpiresBusyRows.is_on();
        if is_free && view.maps.contains_key(&map) {
            self.path.append_expiry(map, latest, effects);
        } else {
            let retry_at = Timestamp(now.0.saturating_add(LOCKED_RETRY_MS));
            log.maintenance.expiry.push(map, Due { at: retry_at, ..due }, &log.state.store, now);
        }
    }
}
