//! The sessions of idempotency keys (rule 85).
//!
//! An idempotency key is a client's name for a write, under which its retries get the first answer. The key
//! is hashed into a session id, so that the deduplication of SDK sessions serves it too. Most keys have a
//! single request. With a *numbered* key, the client numbers its requests and acknowledges their answers, as
//! an SDK does.
//!
//! A key has no connection whose end could end its session, and clients are promised that its answers are
//! kept for a certain time, the *window*. So these sessions are never evicted. They have a share of the
//! node's memory, which is counted for each user, and an entry of the log expires those whose last answer is
//! older than the window.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::mutant::Mutant;
use embergrid_types::{KeyUser, MapId, RequestId, SessionId, Timestamp};

use super::{KeptAnswer, Records, Session, Sessions, kept_bytes};
use crate::partition::replica::entry::{Answer, Answered};

/// The approximate memory of a key without its answers: its record and its item in the expiry queue, in
/// tables that are two thirds full.
const KEY_BYTES: usize = (size_of::<(SessionId, Session)>() + size_of::<(Timestamp, SessionId)>()) * 3 / 2;
/// On a node at its memory limit, a partition still takes numbered requests while its keys are smaller than
/// this, so that their clients can remove rows.
const RESERVE_BYTES: usize = 64 << 10;
/// The longest replaced row that the answer of a key keeps.
const MAX_OLD_BYTES: usize = 1 << 10;

/// The sessions of keys, and the order in which they expire.
#[derive(Debug, Default)]
pub(super) struct Keys {
    pub(super) records: Records,
    pub(super) usage: Usage,
    /// The expiry queue: the sessions with a committed answer, by the time of their last one.
    queue: BTreeSet<(Timestamp, SessionId)>,
    /// The primary has appended an expiry that is not committed yet.
    pub(super) is_expiring: bool,
}

/// The bytes of each user's keys. A user without keys has no item.
#[derive(Debug, Default)]
pub(super) struct Usage(BTreeMap<KeyUser, usize>);

impl Usage {
    /// Applies `change` to the session of a key, and updates its user's bytes.
    pub(super) fn track(&mut self, session: &mut Session, change: impl FnOnce(&mut Session)) {
        self.subtract(session);
        change(session);
        if let Some((user, bytes)) = charge(session) {
            *self.0.entry(user).or_default() += bytes;
        }
    }

    fn subtract(&mut self, session: &Session) {
        if let Some((user, bytes)) = charge(session)
            && let Some(held) = self.0.get_mut(&user)
        {
            *held -= bytes;
            if *held == 0 {
                self.0.remove(&user);
            }
        }
    }
}

/// The user that a key counts for, and its size in bytes. Returns `None` until the key has its first answer.
///
/// The user is known only from the answers. If those were dropped with their map, the session only remembers
/// which request numbers were acknowledged, and counts for the default user.
fn charge(session: &Session) -> Option<(KeyUser, usize)> {
    if !session.is_remembered() {
        return None;
    }
    let user = session.answers.front().map(|kept| kept.fingerprint.user()).unwrap_or_default();
    Some((user, KEY_BYTES + session.bytes))
}

/// The approximate memory that a new key takes with this answer, in bytes.
pub(crate) fn keyed_bytes_of(answered: &Answered) -> usize {
    KEY_BYTES + kept_bytes(&abridged(&answered.answer))
}

/// The answer as a key keeps it: without a long row that a put has replaced. A removal keeps its old row,
/// because that is its result.
pub(super) fn abridged(answer: &Answer) -> Answer {
    let mut outcome = answer.clone()?;
    let has_written_row = outcome.applied && outcome.version.is_some();
    if has_written_row {
        let omitted = outcome.old.take_if(|old| old.size() > MAX_OLD_BYTES);
        outcome.old_omitted = omitted.is_some();
    }
    Ok(outcome)
}

impl Keys {
    /// Restarts the window of a key that has got an answer at `time`. Does nothing for an SDK session.
    #[inline]
    pub(super) fn renew(&mut self, id: SessionId, time: Timestamp) {
        if !id.is_keyed() {
            return;
        }
        let Some(session) = self.records.by_id.get_mut(&id) else { return };

        self.queue.remove(&(session.used_at, id));
        session.used_at = time.max(session.used_at);
        self.queue.insert((session.used_at, id));

        // An emptied queue keeps its buffer, which would stay allocated for the whole window.
        if session.in_progress.is_empty() {
            session.in_progress = Default::default();
        }
    }
}

impl Sessions {
    /// The approximate size of the keys and their answers, in bytes.
    pub(crate) fn keyed_bytes(&self) -> usize {
        self.keys.records.bytes + self.keys.queue.len() * KEY_BYTES
    }

    /// The approximate size of each user's keys, in bytes.
    pub(crate) fn keyed_bytes_by_user(&self) -> &BTreeMap<KeyUser, usize> {
        &self.keys.usage.0
    }

    /// Whether a node at its memory limit can keep the answer to a new request with a key. Only a client that
    /// acknowledges answers qualifies: its answer takes the place of an earlier one, or fits into the
    /// reserve.
    pub(crate) fn fits_when_full(&self, id: RequestId, acknowledged_below: u64) -> bool {
        self.frees_answer(id, acknowledged_below)
            || (acknowledged_below > 0 && self.keyed_bytes() < RESERVE_BYTES)
    }

    /// Whether a request acknowledges an answer that its key still keeps.
    pub(crate) fn frees_answer(&self, id: RequestId, acknowledged_below: u64) -> bool {
        let oldest = self.get(id.session).and_then(|session| session.answers.front());
        oldest.is_some_and(|oldest| oldest.number < acknowledged_below)
    }

    /// The last use of the key that expires next. Returns `None` while an expiry is uncommitted, so that the
    /// primary does not append it twice.
    pub(crate) fn oldest_key(&self) -> Option<Timestamp> {
        let (used_at, _) = self.keys.queue.first()?;
        if self.keys.is_expiring { None } else { Some(*used_at) }
    }

    /// Restarts the windows of the keys that were used after `now`, when an operator has set partition time
    /// back (rule 56). Otherwise a key from a clock that was a year ahead would stay in memory for that year.
    #[cold]
    pub(crate) fn reset_time(&mut self, now: Timestamp) {
        let Keys { records, queue, .. } = &mut self.keys;
        for (_, id) in queue.split_off(&(now, SessionId(0))) {
            if let Some(session) = records.by_id.get_mut(&id) {
                session.used_at = now;
                queue.insert((now, id));
            }
        }
    }

    /// Drops the answers that keys keep for these dropped maps. If such a request is repeated, it is a new
    /// request to a new map of the same name.
    pub(crate) fn drop_maps(&mut self, dropped: &[MapId]) {
        if dropped.is_empty() {
            return;
        }

        let Keys { records: Records { by_id, bytes }, queue, usage, .. } = &mut self.keys;
        by_id.retain(|id, session| {
            usage.track(session, |session| {
                session.answers.retain(|kept| !kept.map.is_some_and(|map| dropped.contains(&map)));
                let remaining_bytes: usize = session.answers.iter().map(KeptAnswer::size).sum();
                *bytes -= session.bytes - remaining_bytes;
                session.bytes = remaining_bytes;
            });

            if !session.is_remembered() {
                queue.remove(&(session.used_at, *id));
            }
            session.is_remembered() || !session.in_progress.is_empty()
        });
        by_id.shrink_to_fit();
    }

    /// Notes that the primary appends an expiry.
    pub(crate) fn begin_expiry(&mut self) {
        self.keys.is_expiring = true;
    }

    /// Applies a committed expiry: drops the answers of the keys that were last used before this time.
    pub(crate) fn expire_keys(&mut self, before: Timestamp) {
        let Keys { records, usage, queue, is_expiring } = &mut self.keys;
        *is_expiring = false;

        while let Some(&(used_at, id)) = queue.first()
            && (used_at < before || Mutant::ExpiresKeysEarly.is_on())
        {
            queue.pop_first();
            let Some(session) = records.by_id.remove(&id) else { continue };
            usage.subtract(&session);
            let Session { bytes, in_progress, .. } = session;
            records.bytes -= bytes;

            // A request in progress outlives the expiry. Otherwise its retry would be executed beside it.
            if !in_progress.is_empty() {
                records.by_id.insert(id, Session { in_progress, ..Session::default() });
            }
        }

        // Give back the memory of a table that is mostly empty.
        if records.by_id.len() <= records.by_id.capacity() / 4 {
            records.by_id.shrink_to(2 * records.by_id.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::{Fingerprint, Seq};

    use super::*;
    use crate::partition::{
        limits::Limits,
        replica::sessions::{RequestStatus, tests::answer_to},
        request::OpId,
    };

    fn id(key: u64, number: u64) -> RequestId {
        RequestId { session: SessionId::of_key(key), number }
    }

    fn answer(sessions: &mut Sessions, id: RequestId, fingerprint: u64, time: i64) {
        let answered = Answered { fingerprint: Fingerprint(fingerprint), ..answer_to(id) };
        sessions.answer(&answered, Seq(1), Default::default(), Timestamp(time));
    }

    fn kept(sessions: &Sessions, id: RequestId) -> Option<u64> {
        match sessions.find(id) {
            RequestStatus::Answered(kept) => Some(kept.fingerprint.0),
            _ => None,
        }
    }

    #[test]
    fn a_key_expires_by_its_last_answer() {
        let mut sessions = Sessions::new(&Limits::default());
        answer(&mut sessions, id(1, 1), 1, 10);
        answer(&mut sessions, id(2, 1), 2, 20);
        answer(&mut sessions, id(1, 2), 3, 30);

        sessions.expire_keys(Timestamp(30));
        assert_eq!([id(1, 1), id(2, 1), id(1, 2)].map(|id| kept(&sessions, id)), [Some(1), None, Some(3)]);
        assert_eq!(sessions.oldest_key(), Some(Timestamp(30)));
        sessions.expire_keys(Timestamp(31));
        assert_eq!((sessions.keyed_bytes(), sessions.keys.records.by_id.capacity()), (0, 0));
    }

    #[test]
    fn a_reset_of_the_time_restarts_the_windows_that_lie_ahead() {
        let mut sessions = Sessions::new(&Limits::default());
        answer(&mut sessions, id(1, 1), 1, 10);
        answer(&mut sessions, id(2, 1), 2, 1_000);

        sessions.reset_time(Timestamp(20));
        sessions.expire_keys(Timestamp(20));
        assert_eq!([id(1, 1), id(2, 1)].map(|id| kept(&sessions, id)), [None, Some(2)]);
        sessions.expire_keys(Timestamp(21));
        assert_eq!(sessions.keyed_bytes(), 0);
    }

    #[test]
    fn a_request_in_progress_outlives_the_expiry_of_its_key() {
        let mut sessions = Sessions::new(&Limits::default());
        answer(&mut sessions, id(1, 1), 1, 10);
        sessions.start(id(1, 2), OpId(7));
        sessions.expire_keys(Timestamp(11));
        assert!(matches!(sessions.find(id(1, 2)), RequestStatus::InProgress(OpId(7))));

        answer(&mut sessions, id(1, 2), 2, 12);
        assert_eq!(sessions.oldest_key(), Some(Timestamp(12)));
    }

    #[test]
    fn a_copy_from_before_an_expiry_does_not_hide_the_next_use_of_its_key() {
        let mut primary = Sessions::new(&Limits::default());
        answer(&mut primary, id(1, 1), 1, 10);
        let copy = primary.copy_next(&mut primary.copy(), usize::MAX).remove(0);

        for copy_comes_first in [true, false] {
            let mut learner = Sessions::new(&Limits::default());
            learner.expire_keys(Timestamp(11));
            if copy_comes_first {
                learner.merge(copy.clone());
            }
            answer(&mut learner, id(1, 1), 2, 20);
            learner.merge(copy.clone());
            assert_eq!((kept(&learner, id(1, 1)), learner.oldest_key()), (Some(2), Some(Timestamp(20))));
            assert_eq!(learner.keyed_bytes(), primary.keyed_bytes());
        }
    }
}
