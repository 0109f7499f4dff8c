//! Operations as clients submit them, as they travel, and what comes back.

use embergrid_base::session::Operation;
use embergrid_core::{
    partition::{Op, Outcome, ReplyTo, Request},
    store::Record,
};
use embergrid_types::{BatchRank, Error, Fingerprint, Key, MapId, PartitionId, RequestId, SessionId};

/// What an operation has in a frame beside its key and its value.
const HEADER_BYTES: usize = 24;

/// The window of idempotency keys: half of a storm, so that keys expire in it.
pub(crate) const KEY_WINDOW_MS: u32 = 8_000;
/// A write with a key is not tried for longer. The rest of the window is for frozen nodes and for the skew of
/// clocks.
pub(crate) const KEY_PATIENCE_US: u64 = 2_000_000;

/// One operation of one call.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    pub(crate) call: u32,
    pub(crate) map: MapId,
    pub(crate) key: Key,
    pub(crate) action: Action,
    pub(crate) ranks: Vec<BatchRank>,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Read,
    Write(Op),
}

impl Operation for Draft {
    fn key(&self) -> &[u8] {
        self.key.packed()
    }

    fn bytes(&self) -> usize {
        let value = match &self.action {
            Action::Write(Op::Put { value, .. }) => value.len(),
            _ => 0,
        };
        HEADER_BYTES + self.key.packed().len() + value
    }

    fn is_write(&self) -> bool {
        matches!(&self.action, Action::Write(op) if !op.is_read())
    }

    fn is_bulk(&self) -> bool {
        false
    }
}

/// An operation in a frame.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) tag: u32,
    pub(crate) number: u64,
    /// What a client that breaks the rule of retries adds to its session.
    pub(crate) alias: u64,
    /// For a write with an idempotency key, the end of its retries.
    pub(crate) keyed_until_us: Option<u64>,
    pub(crate) draft: Draft,
}

impl Sent {
    /// The name of the request in a session; reads have none. With keys, even sessions number their writes,
    /// and the others have a key for each.
    pub(crate) fn id(&self, session: SessionId) -> Option<RequestId> {
        let (session, number) = match self.keyed_until_us {
            None => (SessionId(session.0 + self.alias), self.number),
            Some(_) if self.has_own_key(session) => (SessionId::of_key(self.number << 32 | session.0), 1),
            Some(_) => (SessionId::of_key(session.0), self.number),
        };
        (self.number > 0).then_some(RequestId { session, number })
    }

    fn has_own_key(&self, session: SessionId) -> bool {
        self.keyed_until_us.is_some() && !session.0.is_multiple_of(2)
    }

    /// What a partition is asked in a session; none for a read.
    pub(crate) fn request(
        &self,
        reply_to: ReplyTo,
        session: SessionId,
        acknowledged_below: u64,
    ) -> Option<Request> {
        let Action::Write(op) = &self.draft.action else { return None };
        Some(Request {
            reply_to,
            id: self.id(session),
            acknowledged_below: if self.has_own_key(session) { 0 } else { acknowledged_below },
            fingerprint: Fingerprint(self.keyed_until_us.map_or(0, |_| self.draft.call.into())),
            map: self.draft.map,
            key: self.draft.key.clone(),
            op: op.clone(),
            deadline_us: None,
            precedence: Default::default(),
            ranks: self.draft.ranks.clone(),
            is_bulk: false,
        })
    }
}

/// An answer on its way to a client.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) tag: u32,
    /// The write that it answers. A client does not see it: the oracles do.
    pub(crate) about: Option<(PartitionId, RequestId)>,
    pub(crate) answer: Result<Done, Error>,
}

/// What was done, and for which call: that too is for the oracles.
#[derive(Clone, Debug)]
pub(crate) struct Done {
    pub(crate) call: u32,
    pub(crate) what: What,
}

#[derive(Clone, Debug)]
pub(crate) enum What {
    Found(Option<Record>),
    Written(Outcome),
}
