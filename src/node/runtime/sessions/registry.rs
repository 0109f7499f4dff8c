//! The state of client sessions on one node: which have streams here, which have ended, and which nodes must
//! still be told so. A session numbers a client's writes, so that a retry gets the cached response.
//!
//! A session without a stream for too long is *abandoned*. Its client may have resumed it elsewhere, so a
//! node asks the others before it ends it. Meanwhile the session is *in question* at those nodes, and cannot
//! be resumed there. The registry performs no I/O, and the time is passed in as an argument.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use embergrid_types::{NodeId, SessionId};

/// The time for which a session outlives its last stream; longer than clients wait for a response. Its cached
/// responses take memory until then.
const ABANDONED_AFTER_US: u64 = 60_000_000;
/// The time for which a session cannot be resumed here after another node has asked about ending it. It is
/// longer than ending it takes.
const IN_QUESTION_US: u64 = 10_000_000;
/// The number of ended sessions that are remembered, so that they cannot be resumed.
const MAX_ENDED: usize = 65_536;

/// The sessions that a node knows.
#[derive(Debug, Default)]
pub(super) struct Registry {
    /// The sessions that have a stream here, or had one recently.
    here: HashMap<SessionId, Presence>,
    /// Sessions that another node may be ending, with the time until which they are blocked.
    in_question: BTreeMap<SessionId, u64>,
    /// The sessions that have ended.
    over: BTreeSet<SessionId>,
    /// Ended sessions, with the nodes that have not been notified yet.
    unnotified: BTreeMap<SessionId, BTreeSet<NodeId>>,
}

/// A session's streams at this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Presence {
    streams: u32,
    /// The time at which the last stream closed.
    left_us: u64,
}

impl Presence {
    fn is_abandoned(self, now_us: u64) -> bool {
        self.streams == 0 && now_us.saturating_sub(self.left_us) > ABANDONED_AFTER_US
    }
}

/// The result of an attempt to resume a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resumed {
    /// The session has one more stream.
    Yes,
    /// The session has ended.
    Over,
    /// Another node is about to end it, unless a third one holds it.
    InQuestion,
}

impl Registry {
    /// Registers a new session with one stream.
    pub(super) fn open(&mut self, session: SessionId) {
        self.here.insert(session, Presence { streams: 1, left_us: 0 });
    }

    pub(super) fn resume(&mut self, session: SessionId, now_us: u64) -> Resumed {
        if self.over.contains(&session) {
            return Resumed::Over;
        }
        if self.in_question.get(&session).is_some_and(|until_us| now_us < *until_us) {
            return Resumed::InQuestion;
        }

        self.in_question.remove(&session);
        self.here.entry(session).or_default().streams += 1;
        Resumed::Yes
    }

    /// Records that a stream of the session has closed.
    pub(super) fn suspend(&mut self, session: SessionId, now_us: u64) {
        if let Some(presence) = self.here.get_mut(&session) {
            presence.streams = presence.streams.saturating_sub(1);
            presence.left_us = now_us;
        }
    }

    /// Ends a session, and queues notifications for `peers`. Returns false if it had already ended.
    pub(super) fn end(&mut self, session: SessionId, peers: BTreeSet<NodeId>) -> bool {
        self.here.remove(&session);
        self.in_question.remove(&session);
        if !self.over.insert(session) {
            return false;
        }
        if self.over.len() > MAX_ENDED {
            self.over.pop_first();
        }

        if !peers.is_empty() {
            self.unnotified.insert(session, peers);
            if self.unnotified.len() > MAX_ENDED {
                // A node has been unreachable for too long. It misses this notification, and ends the session
                // itself.
                self.unnotified.pop_first();
            }
        }
        true
    }

    /// Drops an abandoned session that another node holds. That node decides when it ends.
    pub(super) fn forget(&mut self, session: SessionId, now_us: u64) {
        if self.is_abandoned(session, now_us) {
            self.here.remove(&session);
        }
    }

    /// Whether the session had streams here, but has had none for too long.
    pub(super) fn is_abandoned(&self, session: SessionId, now_us: u64) -> bool {
        self.here.get(&session).is_some_and(|presence| presence.is_abandoned(now_us))
    }

    /// Up to `max` sessions that were abandoned here.
    pub(super) fn abandoned(&self, now_us: u64, max: usize) -> Vec<SessionId> {
        let abandoned = self.here.iter().filter(|(_, presence)| presence.is_abandoned(now_us));
        abandoned.map(|(session, _)| *session).take(max).collect()
    }

    /// Returns whether a session has a stream here, or had one recently. If not, blocks it from being resumed
    /// here for a while, so that the asking node can end it.
    pub(super) fn release(&mut self, session: SessionId, now_us: u64) -> bool {
        if self.here.get(&session).is_some_and(|presence| !presence.is_abandoned(now_us)) {
            return true;
        }

        self.in_question.retain(|_, until_us| now_us < *until_us);
        self.in_question.insert(session, now_us + IN_QUESTION_US);
        false
    }

    /// Up to `max` ended sessions of which `peer` has not been notified.
    pub(super) fn unnotified(&self, peer: NodeId, max: usize) -> Vec<SessionId> {
        let unnotified = self.unnotified.iter().filter(|(_, peers)| peers.contains(&peer));
        unnotified.map(|(session, _)| *session).take(max).collect()
    }

    /// The nodes with queued notifications.
    pub(super) fn listeners(&self) -> BTreeSet<NodeId> {
        self.unnotified.values().flatten().copied().collect()
    }

    /// Clears the queued notifications of `peer` for these sessions.
    pub(super) fn notified(&mut self, peer: NodeId, sessions: &[SessionId]) {
        for session in sessions {
            if let Some(peers) = self.unnotified.get_mut(session) {
                peers.remove(&peer);
                if peers.is_empty() {
                    self.unnotified.remove(session);
                }
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.here.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: SessionId = SessionId(5);
    const MUCH_LATER: u64 = ABANDONED_AFTER_US + 100;

    #[test]
    fn a_session_is_abandoned_long_after_its_last_stream() {
        let mut registry = Registry::default();
        registry.open(S);
        assert_eq!(registry.resume(S, 0), Resumed::Yes);
        registry.suspend(S, 10);
        assert!(!registry.is_abandoned(S, MUCH_LATER), "it has a stream still");
        registry.suspend(S, 20);
        assert!(!registry.is_abandoned(S, ABANDONED_AFTER_US + 20));
        assert_eq!(registry.abandoned(ABANDONED_AFTER_US + 21, 9), [S]);
        assert_eq!(registry.resume(S, MUCH_LATER), Resumed::Yes);
        assert_eq!(registry.abandoned(MUCH_LATER * 2, 9), []);
    }

    #[test]
    fn a_session_that_was_opened_elsewhere_is_taken_up() {
        let mut registry = Registry::default();
        assert_eq!(registry.resume(S, 0), Resumed::Yes);
        assert_eq!(registry.len(), 1);
    }

    #[test]
    fn what_is_over_stays_over_and_is_told_once_to_each() {
        let mut registry = Registry::default();
        registry.open(S);
        let a = NodeId(1);
        let b = NodeId(2);
        assert!(registry.end(S, [a, b].into()));
        assert!(!registry.end(S, [a, b].into()));
        assert_eq!(registry.resume(S, 0), Resumed::Over);
        registry.suspend(S, 0);
        assert_eq!(registry.len(), 0);
        assert_eq!((registry.listeners(), registry.unnotified(a, 9)), ([a, b].into(), vec![S]));
        registry.notified(a, &[S]);
        assert_eq!((registry.listeners(), registry.unnotified(a, 9)), ([b].into(), vec![]));
        registry.notified(b, &[S]);
        assert_eq!(registry.listeners(), [].into());
    }

    #[test]
    fn what_another_node_may_end_is_not_taken_up_meanwhile() {
        let mut registry = Registry::default();
        assert!(!registry.release(S, 0), "it never was here");
        assert_eq!(registry.resume(S, IN_QUESTION_US - 1), Resumed::InQuestion);
        assert_eq!(registry.resume(S, IN_QUESTION_US), Resumed::Yes);
        assert!(registry.release(S, IN_QUESTION_US), "it has a stream");
        registry.suspend(S, IN_QUESTION_US);
        assert!(registry.release(S, IN_QUESTION_US + 1), "its client may be back in a moment");
        assert!(!registry.release(S, IN_QUESTION_US + MUCH_LATER));
    }

    #[test]
    fn a_session_that_came_back_is_not_forgotten() {
        let mut registry = Registry::default();
        registry.open(S);
        registry.suspend(S, 0);
        assert_eq!(registry.resume(S, MUCH_LATER), Resumed::Yes);
        registry.forget(S, MUCH_LATER);
        assert_eq!(registry.len(), 1);
        registry.suspend(S, MUCH_LATER);
        registry.forget(S, MUCH_LATER * 3);
        assert_eq!(registry.len(), 0);
    }

    #[test]
    fn only_so_many_of_those_that_are_over_are_remembered() {
        let mut registry = Registry::default();
        for id in 0..=MAX_ENDED as u64 {
            registry.end(SessionId(id), BTreeSet::new());
        }
        assert_eq!(registry.over.len(), MAX_ENDED);
        assert_eq!(registry.resume(SessionId(0), 0), Resumed::Yes);
        assert_eq!(registry.resume(SessionId(MAX_ENDED as u64), 0), Resumed::Over);
    }
}
