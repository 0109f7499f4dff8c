//! Client sessions on this node: ids from preallocated blocks, open streams, and the end of sessions.
//!
//! A session is the identity under which a client's writes are numbered, so that a retry gets the cached
//! response.
//!
//! A session belongs to the cluster: the control group grants its id, and any node can resume it. So a node
//! without a stream for a session may end it only after all other nodes have confirmed that they do not hold
//! it either ([`ending`]). Once it has ended, every node drops its cached responses from the partitions that
//! it leads.

mod ending;
mod registry;
mod secret;

use std::{collections::VecDeque, ops::Range, time::Duration};

use embergrid_catalog::{Command, MAX_SESSION_BLOCK, Response};
use embergrid_core::worker::Input;
use embergrid_types::{Error, Result, SessionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::registry::{Registry, Resumed};
pub(super) use self::{
    ending::{answer, keep},
    secret::SecretKey,
};
use super::grid::Grid;

/// The number of ids that one command grants. It lasts through a long outage of the control group, caused by
/// a lost quorum or full disks.
const BLOCK: u32 = MAX_SESSION_BLOCK;
/// The time for which a node waits to learn of the grant of a session that a client resumes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// The polling interval of that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The sessions of this node.
pub(super) struct Sessions {
    secrets: SecretKey,
    /// Blocks of unused ids.
    granted: Mutex<VecDeque<Range<u64>>>,
    registry: Mutex<Registry>,
    /// Signals that other nodes must be notified of ended sessions.
    ended: Notify,
}

impl Sessions {
    /// Creates an empty set of sessions.
    pub(super) fn new(secrets: SecretKey) -> Self {
        Sessions { secrets, granted: Mutex::default(), registry: Mutex::default(), ended: Notify::new() }
    }

    /// Takes an unused id; `None` if all blocks are used up.
    fn next(&self) -> Option<SessionId> {
        let mut granted = self.granted.lock();
        loop {
            if let Some(id) = granted.front_mut()?.next() {
                return Some(SessionId(id));
            }
            granted.pop_front();
        }
    }

    /// The number of unused ids.
    fn left(&self) -> u64 {
        self.granted.lock().iter().map(|block| block.end - block.start).sum()
    }

    /// The number of sessions that have a stream here, or had one recently.
    pub(super) fn len(&self) -> usize {
        self.registry.lock().len()
    }
}

impl Grid {
    /// Grants a session id that was never granted before.
    pub async fn open_session(&self) -> Result<SessionId> {
        let sessions = &self.inner.sessions;
        loop {
            if let Some(id) = sessions.next() {
                sessions.registry.lock().open(id);
                return Ok(id);
            }
            self.fetch_block().await?;
        }
    }

    /// Requests a block of ids from the control group.
    async fn fetch_block(&self) -> Result<()> {
        let response = self.inner.control.propose(Command::GrantSessions { count: BLOCK }).await?;
        let Response::Sessions { first, count } = response else {
            return Err(Error::internal("expected session ids from the control group"));
        };
        self.inner.sessions.granted.lock().push_back(first.0..first.0 + u64::from(count));
        Ok(())
    }

    /// The secret that a client must present to resume a session.
    pub fn session_secret(&self, session: SessionId) -> [u8; 32] {
        self.inner.sessions.secrets.secret(session)
    }

    /// Resumes a session that was opened on any node of this cluster. Returns false if it has ended. Fails if
    /// the secret is wrong.
    pub async fn resume_session(&self, session: SessionId, secret: &[u8]) -> Result<bool> {
        self.inner.sessions.secrets.check(session, secret)?;
        self.await_grant(session).await?;
        match self.inner.sessions.registry.lock().resume(session, self.mono_us()) {
            Resumed::Yes => Ok(true),
            Resumed::Over => Ok(false),
            Resumed::InQuestion => {
                Err(Error::unavailable(format!("session {session} is being ended")).hint("retry in a moment"))
            }
        }
    }

    /// Waits until this node's catalog has the grant of the session, which another node may have applied
    /// first.
    async fn await_grant(&self, session: SessionId) -> Result<()> {
        let is_granted = || (1..self.inner.catalog.borrow().next_session().0).contains(&session.0);
        let waiting = async {
            while !is_granted() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(CATCH_UP_TIMEOUT, waiting).await.map_err(|_| {
            Error::unavailable(format!("no session {session} was granted, as far as this node knows"))
                .hint("retry in a moment: the node may be cut off from the others")
        })
    }

    /// Records that a stream of the session has closed. The session ends unless it is resumed in time, on any
    /// node.
    pub fn suspend_session(&self, session: SessionId) {
        self.inner.sessions.registry.lock().suspend(session, self.mono_us());
    }

    /// Ends a session at its client's request. All nodes drop its cached responses.
    pub fn end_session(&self, session: SessionId) {
        let peers = self.peers(true);
        if self.inner.sessions.registry.lock().end(session, peers) {
            self.inner.shared.broadcast(|| Input::EndSession(session));
            self.inner.sessions.ended.notify_one();
        }
    }
}
