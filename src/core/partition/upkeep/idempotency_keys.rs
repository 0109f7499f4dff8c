//! Expiry of idempotency keys (protocol rule 85).
//!
//! Every replica keeps the answer to a write with an idempotency key for a fixed window, so that a retry gets
//! the same answer. The primary ends that window with a log entry, so that all replicas drop the same
//! answers.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::Timestamp;

use crate::partition::{
    commit::log_writer::{LogWriter, NewEntry},
    limits::Limits,
    messages::effect::Effect,
    replica::{entry::Change, sessions::Sessions},
};

/// Keys outlive their window by up to this time, so that one entry expires all keys of such an interval.
const EXPIRY_INTERVAL_MS: i64 = 1_000;

/// The time at which the next entry that expires keys is due, in partition time: the time of day that the
/// log's entries carry. `None` if there are no keys, or the last such entry has not committed yet.
pub(crate) fn next_expiry(sessions: &Sessions, limits: &Limits) -> Option<Timestamp> {
    let kept_ms = i64::from(limits.idempotency_window_ms) + EXPIRY_INTERVAL_MS;
    sessions.oldest_key().map(|used_at| Timestamp(used_at.0.saturating_add(kept_ms)))
}

/// Drops the answers whose window has passed, on every replica.
pub(crate) fn expire_keys(log: &mut LogWriter<'_>, effects: &mut Vec<Effect>) {
    let now = log.partition_time();
    let limits = &log.env.limits;
    if next_expiry(&log.state.sessions, limits).is_none_or(|due| due > now) {
        return;
    }

    let window_start = Timestamp(now.0 - i64::from(limits.idempotency_window_ms));
    log.state.sessions.begin_expiry();
    log.append(NewEntry::of(Change::ExpireKeys(window_start)), effects);
}
