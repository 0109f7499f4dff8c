//! Eviction: when the limits are reached, the sessions that were idle for the longest time lose their
//! answers.
//!
//! The primary chooses them, and an entry of the log names them with their watermarks, so that every replica
//! drops the same. A request below the watermark may have been executed: it is refused for as long as the
//! session lasts. Later requests of the session are executed as if nothing had happened, so a client that is
//! only quiet does not notice.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, RequestId, SessionId};

use super::{Session, Sessions};
use crate::partition::replica::entry::EvictedSession;

/// Evicted sessions that are remembered. With more of them, new sessions are refused: a session that is
/// forgotten could have a retry executed a second time.
const MAX_EVICTED: usize = 65_536;
/// The search for idle sessions goes through all of them. So it evicts a share of them, which is one in this
/// many.
const SHARE: usize = 16;

/// The purpose of an eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvictionGoal {
    /// Admit another session.
    Session,
    /// Free half of the bytes of the kept answers.
    Answers,
}

impl Sessions {
    /// Whether a request may have been executed, and its answer was evicted.
    pub(super) fn is_evicted(&self, id: RequestId) -> bool {
        self.evicted.get(&id.session).is_some_and(|below| id.number < *below)
    }

    /// Refuses a session without a record if too many evicted ones are remembered.
    pub(super) fn check_new(&self, session: SessionId) -> Result<(), Error> {
        if self.evicted.len() < MAX_EVICTED || session.is_keyed() || self.evicted.contains_key(&session) {
            return Ok(());
        }
        Err(Error::overloaded("the partition has reached its limit of sessions").hint("retry after a pause"))
    }

    /// Whether a session needs a record, and the table is full.
    pub(crate) fn is_full_for(&self, session: SessionId) -> bool {
        self.open.by_id.len() >= self.max_sessions
            && !session.is_keyed()
            && !self.open.by_id.contains_key(&session)
    }

    /// Chooses the sessions to evict. None if there is nothing to evict, or an eviction is about to be
    /// committed.
    pub(crate) fn choose_idle(&mut self, goal: EvictionGoal) -> Option<Box<[EvictedSession]>> {
        if self.is_evicting {
            return None;
        }
        let is_of_use = |session: &Session| goal == EvictionGoal::Session || !session.answers.is_empty();
        let candidates = self.open.by_id.iter().filter(|(_, session)| is_of_use(session));
        // A session with requests in progress is not idle, and keeps its record.
        let rank =
            |(id, session): (&SessionId, &Session)| (!session.in_progress.is_empty(), session.last, *id);
        let mut candidates: Vec<_> = candidates.map(rank).collect();
        candidates.sort_unstable();
        let most = (self.open.by_id.len() + 1).saturating_sub(self.max_sessions) + self.max_sessions / SHARE;
        let half = self.open.bytes.div_ceil(2);
        let mut chosen = Vec::new();
        let mut freed = 0;
        for (_, _, id) in candidates {
            let wanted = match goal {
                EvictionGoal::Session if chosen.len() < most => usize::MAX,
                EvictionGoal::Answers if freed < half => half - freed,
                _ => break,
            };
            let Some(session) = self.open.by_id.get(&id) else { continue };
            let (below, bytes) = session.oldest(wanted);
            freed += bytes;
            chosen.push(EvictedSession { id, below });
        }
        self.is_evicting = !chosen.is_empty();
        self.is_evicting.then(|| chosen.into())
    }

    /// An entry has evicted sessions.
    pub(crate) fn evict(&mut self, evicted: &[EvictedSession]) {
        self.is_evicting = false;
        for &EvictedSession { id, below } in evicted {
            if self.ended.contains(&id) {
                continue;
            }
            if !Mutant::ForgetsEvicted.is_on() {
                let known = self.evicted.entry(id).or_default();
                *known = below.max(*known);
            }
            let Some(session) = self.open.by_id.get_mut(&id) else { continue };
            self.open.bytes -= session.bytes;
            session.drop_answers(below);
            self.open.bytes += session.bytes;
            if !Mutant::ForgetsEvicted.is_on() {
                session.floor = session.floor.max(below);
            }
            if session.answers.is_empty() && session.in_progress.is_empty() {
                self.open.by_id.remove(&id);
            }
        }
    }
}

impl Session {
    /// The number below which the oldest answers have so many bytes, or all of them, and how many they have.
    fn oldest(&self, wanted: usize) -> (u64, usize) {
        let mut below = self.floor;
        let mut bytes = 0;
        for kept in &self.answers {
            if bytes >= wanted {
                break;
            }
            bytes += kept.size();
            below = kept.number.saturating_add(1);
        }
        (below, bytes)
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::{Seq, Timestamp};

    use super::*;
    use crate::partition::{
        limits::Limits,
        replica::sessions::{RequestStatus, tests::answer_to},
        request::OpId,
    };

    fn sessions(limit: usize) -> Sessions {
        Sessions::new(&Limits { sessions: limit, ..Limits::default() })
    }

    fn id(session: u64, number: u64) -> RequestId {
        RequestId { session: SessionId(session), number }
    }

    fn answer(sessions: &mut Sessions, id: RequestId, seq: u64) {
        sessions.answer(&answer_to(id), Seq(seq), Default::default(), Timestamp(0));
    }

    fn evict(sessions: &mut Sessions, goal: EvictionGoal) -> Vec<u64> {
        let Some(chosen) = sessions.choose_idle(goal) else { return Vec::new() };
        sessions.evict(&chosen);
        chosen.iter().map(|evicted| evicted.id.0).collect()
    }

    #[test]
    fn the_session_that_was_idle_for_longest_is_evicted_and_no_request_of_it_is_executed_again() {
        let mut sessions = sessions(2);
        answer(&mut sessions, id(1, 5), 1);
        answer(&mut sessions, id(2, 1), 2);
        answer(&mut sessions, id(1, 6), 3);
        assert!(sessions.is_full_for(SessionId(3)) && !sessions.is_full_for(SessionId(1)));
        assert_eq!(evict(&mut sessions, EvictionGoal::Session), [2]);
        for session in 3..1_000 {
            answer(&mut sessions, id(session, 1), session + 1);
            evict(&mut sessions, EvictionGoal::Session);
        }
        for executed in [id(1, 5), id(1, 6), id(2, 1), id(500, 1)] {
            assert!(matches!(sessions.find(executed), RequestStatus::Evicted), "{executed:?}");
        }
    }

    #[test]
    fn an_evicted_session_goes_on_with_new_requests() {
        let mut sessions = sessions(1);
        answer(&mut sessions, id(1, 5), 1);
        evict(&mut sessions, EvictionGoal::Session);
        assert!(matches!(sessions.find(id(1, 6)), RequestStatus::New));
        answer(&mut sessions, id(1, 6), 2);
        assert!(matches!(sessions.find(id(1, 6)), RequestStatus::Answered(_)));
        assert!(matches!(sessions.find(id(1, 5)), RequestStatus::Evicted), "its record is another one now");
        sessions.end(SessionId(1));
        assert!(!sessions.knows(SessionId(1)));
    }

    #[test]
    fn requests_in_progress_outlive_the_eviction_of_their_session() {
        let mut sessions = sessions(2);
        answer(&mut sessions, id(1, 1), 1);
        sessions.start(id(1, 2), OpId(7));
        answer(&mut sessions, id(2, 1), 2);
        assert_eq!(evict(&mut sessions, EvictionGoal::Session), [2], "the other one is not idle");
        let both = [1, 2].map(|session| EvictedSession { id: SessionId(session), below: 2 });
        sessions.evict(&both);
        assert!(matches!(sessions.find(id(1, 2)), RequestStatus::InProgress(OpId(7))));
        assert_eq!(sessions.bytes(), 0);
    }

    #[test]
    fn half_of_the_answers_are_evicted_the_oldest_first() {
        let mut sessions = sessions(9);
        (1..=4).for_each(|session| answer(&mut sessions, id(session, 1), 10 - session));
        let before = sessions.bytes();
        assert_eq!(evict(&mut sessions, EvictionGoal::Answers), [4, 3]);
        assert_eq!(sessions.bytes(), before / 2);

        let mut sessions = self::sessions(9);
        (1..=4).for_each(|number| answer(&mut sessions, id(1, number), number));
        assert_eq!(evict(&mut sessions, EvictionGoal::Answers), [1]);
        let is_kept = |number| matches!(sessions.find(id(1, number)), RequestStatus::Answered(_));
        assert_eq!([1, 2, 3, 4].map(is_kept), [false, false, true, true]);
    }

    #[test]
    fn one_eviction_at_a_time_is_on_its_way() {
        let mut sessions = sessions(1);
        answer(&mut sessions, id(1, 1), 1);
        assert!(sessions.choose_idle(EvictionGoal::Session).is_some());
        assert_eq!(sessions.choose_idle(EvictionGoal::Session), None);
        // A new primary chooses again.
        sessions.forget_in_progress();
        assert!(sessions.choose_idle(EvictionGoal::Session).is_some());
    }
}
