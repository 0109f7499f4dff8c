//! Limits of one partition, and of the memory of its nodes.

use embergrid_types::{Error, ErrorDetail, KeyUser, NodeId, PartitionId};

/// Limits of the memory that one partition takes beside its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Operations in progress: admitted and not answered.
    pub ops: usize,
    /// Their bytes.
    pub op_bytes: usize,
    /// Sessions whose answers are kept for retries. Beyond this, idle ones are evicted.
    pub sessions: usize,
    /// Answers kept for one session, together with its requests in progress.
    pub session_answers: usize,
    /// Their bytes.
    pub session_bytes: usize,
    /// Bytes of kept answers, summed over all partitions that one node leads. Beyond this, idle sessions are
    /// evicted.
    pub node_answer_bytes: usize,
    /// The time for which the answer to a request with an idempotency key is kept, in milliseconds.
    pub idempotency_window_ms: u32,
    /// Committed entries that are retained for subscriptions that resume.
    pub log_entries: usize,
    /// Their bytes.
    pub log_bytes: usize,
    /// Bytes of committed entries that may be retained, beyond the two limits above, while a learner needs
    /// them. A learner that is further behind is given up. The supervisor limits how many partitions a node
    /// fills at one time, and so the total.
    pub held_bytes: usize,
    /// Stored rows of one map that are being rescored at one time.
    pub rescoring: usize,
    /// The smallest in-sync set that may commit, with the primary.
    pub min_in_sync: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            ops: 16_384,
            op_bytes: 64 << 20,
            sessions: 65_536,
            session_answers: 4_096,
            session_bytes: 8 << 20,
            node_answer_bytes: 128 << 20,
            idempotency_window_ms: 300_000,
            log_entries: 4_096,
            log_bytes: 1 << 20,
            held_bytes: 32 << 20,
            rescoring: 64,
            min_in_sync: 1,
        }
    }
}

/// The new requests with idempotency keys that a node has memory for (rule 85).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyAdmission {
    /// Keys take less than three quarters of their share.
    #[default]
    All,
    /// The rest of the share is kept for clients that acknowledge their answers, and so take little of it.
    Numbered,
    /// The share is full: an answer can only take the place of one that is acknowledged.
    Replacing,
    /// The share is exceeded, because longer answers have taken those places.
    Closed,
}

/// A node's admission of idempotency keys, by user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyLimit {
    /// The admission that follows from the size of all keys.
    pub admission: KeyAdmission,
    /// The only user that it applies to, while the others together hold little.
    pub only: Option<KeyUser>,
}

impl KeyLimit {
    /// The admission of a user's keys.
    pub fn of(self, user: KeyUser) -> KeyAdmission {
        if self.only.is_none_or(|only| only == user) { self.admission } else { KeyAdmission::All }
    }
}

/// The error for a write that is refused because a node has reached its memory limit.
#[cold]
pub(crate) fn memory_limit_error(node: NodeId, partition: PartitionId) -> Error {
    Error::overloaded(format!("node {node}, which keeps partition {partition}, has reached its memory limit")).detail(ErrorDetail::FullNode(node))
        .hint(
            "remove rows, drop the window states of idle entities (`embergrid map forget`), add a node or raise \
         `node.memory_limit`; reads, removals and writes that add no bytes go on",
        )
}
