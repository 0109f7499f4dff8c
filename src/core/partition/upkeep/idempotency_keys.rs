//! Requests with idempotency keys (rule 85): what the primary checks beyond the deduplication of sessions, and their expiry.

use embergrid_base::types::{Error, RequestId, Timestamp};

use crate::partition::{
    Change, Effect, Limits,
    primary::log_writer::{LogWriter, NewEntry},
    replica::sessions::Sessions,
    write::{operation::Operation, operations::Operations},
};

/// Keys outlive their window by up to this time, so that one entry expires all keys of such an interval.
const EXPIRY_INTERVAL_MS: i64 = 1_000;

/// When the next expiry of keys is due.
pub(crate) fn next_expiry(sessions: &Sessions, limits: &Limits) -> Option<Timestamp> {
    let kept_ms = i64::from(limits.idempotency_window_ms) + EXPIRY_INTERVAL_MS;
    sessions.oldest_key().map(|used_at| Timestamp(used_at.0.saturating_add(kept_ms)))
}

impl LogWriter<'_> {
    /// Drops the answers whose window has passed, on every replica.
    pub(crate) fn expire_keys(&mut self, effects: &mut Vec<Effect>) {
        let (now, limits) = (self.partition_time(), &self.context.limits);
        if next_expiry(&self.state.sessions, limits).is_some_and(|due| due <= now) {
            let before = Timestamp(now.0 - i64::from(limits.idempotency_window_ms));
            self.state.sessions.begin_expiry();
            self.append(NewEntry::of(Change::ExpireKeys(before)), effects);
        }
    }

    /// Refuses a new request with a key if a node that would have to keep its answer has reached its memory limit.
    pub(crate) fn check_memory_for_key(&self, id: RequestId, acknowledged_below: u64) -> Result<(), Error> {
        match self.refusing_node() {
            Some(node) if !self.state.sessions.fits_when_full(id, acknowledged_below) => {
                Err(Error::overloaded(format!(
                    "node {node}, which keeps partition {}, has reached its memory limit, and takes no new idempotency key",
                    self.context.partition
                ))
                .hint("retry later, remove rows in requests without a key, add a node or raise `node.memory_limit`"))
            }
            _ => Ok(()),
        }
    }
}

impl Operations<'_> {
    /// Detaches a write that has overtaken its predecessor (rule 58) from its key, so that the refusal is not recorded: the write
    /// is sent again under the same key. Its retries belong to other chains, and are told to try again.
    pub(crate) fn detach_key(&mut self, op: &mut Operation, effects: &mut Vec<Effect>) {
        let Some(id) = op.request.id.take_if(|id| id.session.is_keyed()) else { return };
        self.log.state.sessions.release(id);
        for origin in op.retries.drain(..) {
            let error = Error::unavailable("an earlier attempt of the write was refused").hint("retry");
            effects.push(Effect::Reply { origin, answer: Err(error) });
        }
    }
}
