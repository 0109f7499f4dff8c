//! Inputs of a [`Core`](super::Core).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use embergrid_base::row::{Patch, schema_file::WhenFull};
use embergrid_catalog::{Configuration, Invocation};
use embergrid_definitions::expr::Update;
use embergrid_types::{
    Epoch, Error, Fingerprint, JoinId, Key, MapId, NodeId, PartitionId, Precedence, RequestId, RowVersion,
    SessionId, Timestamp, Turn,
};
use serde::{Deserialize, Serialize};

use super::{Entry, Exchange, Frame, JobBatch, ProcessorOutput, Receipt, SourceBatch, Ticket, View};
use crate::binding::Scores;

/// An event that a core handles.
#[derive(Debug)]
pub enum Input {
    /// A client asks for a change. Boxed, because a request is moved a dozen times on its way.
    Request(Box<Request>),
    /// The result of an [`super::Effect::Score`].
    Scored {
        /// The ticket that came with the effect.
        ticket: Ticket,
        /// The scores, or the failure.
        result: Result<Scores, Error>,
    },
    /// The result of an [`super::Effect::Explain`].
    Explained {
        /// The ticket that came with the effect.
        ticket: Ticket,
        /// The JSON to store, or a transient failure.
        result: Result<String, Error>,
    },
    /// The result of an [`super::Effect::Invoke`].
    Invoked {
        /// The ticket that came with the effect.
        ticket: Ticket,
        /// The output, or the failure.
        result: Result<ProcessorOutput, Error>,
    },
    /// A job has computed something for rows that are stored.
    Job(JobBatch),
    /// A source has read records, and waits for the reply at this origin.
    Source(Origin, SourceBatch),
    /// The node has another version of the catalog. It takes effect here through an entry of the log.
    View(Arc<View>),
    /// Time has passed: see [`super::Core::next_deadline`].
    Tick,
    /// The control leader grants the replica a lease, which it serves by while it is the only one in sync.
    /// Zero ends the lease at once. Hand this in after the configuration that the leader knew when it granted
    /// the lease: a replica that does not know yet that it was replaced must not serve by it.
    Lease {
        /// The end of the lease, on the clock of [`Now::mono_us`](embergrid_types::Now::mono_us).
        until_us: u64,
    },
    /// The set of all nodes that have reached their memory limit. A primary refuses writes that add bytes on
    /// one of them, unless caches are evicted there.
    Full(Arc<BTreeMap<NodeId, WhenFull>>),
    /// The partitions that a node keeps which refuses writes at its memory limit, each with that node. A
    /// primary refuses writes that have events for one of them.
    FullPartitions(Arc<BTreeMap<PartitionId, NodeId>>),
    /// The disks of these nodes are full. A primary refuses writes of rows that one of them has to log.
    FullDisks(Arc<BTreeSet<NodeId>>),
    /// The idempotency keys that this node has memory for.
    Keys(super::KeyLimit),
    /// A [`super::DiskWrite`] is done.
    Written(Receipt),
    /// The result of an [`super::Effect::ReadLog`].
    LogRead {
        /// The learner.
        learner: JoinId,
        /// The entries.
        entries: Vec<Arc<Entry>>,
    },
    /// A session is over: the answers that are kept for its retries may be dropped.
    EndSession(SessionId),
    /// The node keeps too many answers for retries. The primary drops those of idle sessions.
    EvictAnswers,
    /// A configuration of the partition. One that is not later than the present one is ignored.
    Configuration(Arc<Configuration>),
    /// A frame from another replica.
    Frame(Frame),
    /// A message from the primary of this partition or of another.
    Exchange(PartitionId, Exchange),
    /// One copy of a [`super::Proposal::Admit`] or [`super::Proposal::HandOver`] will never take effect. Hand
    /// this in at most once for each [`super::Effect::Propose`], and only if the proposal was sent once. If
    /// its outcome is unknown, hand in nothing.
    Refused {
        /// The epoch in which it was proposed.
        epoch: Epoch,
        /// The replica that it is about.
        join: JoinId,
    },
}

/// A client's request for a change.
#[derive(Clone, Debug)]
pub struct Request {
    /// The recipient of the reply.
    pub origin: Origin,
    /// Identifies the request across retries; without it, a retry is another request.
    pub id: Option<RequestId>,
    /// The session's watermark: it has the answers to all requests below this number, and will not repeat
    /// them.
    pub acknowledged_below: u64,
    /// A hash of the request, if it has an idempotency key: a retry must have the same (rule 85).
    pub fingerprint: Fingerprint,
    /// The map.
    pub map: MapId,
    /// The key, which belongs to this partition.
    pub key: Key,
    /// The change.
    pub op: Op,
    /// When the client stops waiting, on the clock of [`embergrid_types::Now::mono_us`].
    pub deadline_us: Option<u64>,
    /// The order relative to other writes of its client.
    pub precedence: Precedence,
    /// The turns in its batch that the request has yet to take or to skip (rule 93).
    pub turns: Vec<Turn>,
}

impl Request {
    /// The request for one row of a source or a job. It has no id and no deadline.
    pub(super) fn internal(origin: Origin, map: MapId, key: Key, op: Op) -> Box<Self> {
        Box::new(Request {
            origin,
            id: None,
            acknowledged_below: 0,
            fingerprint: Fingerprint::default(),
            map,
            key,
            op,
            deadline_us: None,
            precedence: Precedence::default(),
            turns: Vec::new(),
        })
    }

    /// Whether it has an idempotency key.
    pub(super) fn is_keyed(&self) -> bool {
        self.id.is_some_and(|id| id.session.is_keyed())
    }
}

/// Identifies the recipient of a reply. It is opaque to the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// A connection of the node.
    pub connection: u32,
    /// The connection's own number for the request.
    pub tag: u64,
}

/// An operation on one key that the primary resolves.
#[derive(Clone, Debug)]
pub enum Op {
    /// Writes a row.
    Put {
        /// A packed row, checked against the map's schema; or a plain map's bytes.
        value: Bytes,
        /// The condition under which it writes.
        mode: PutMode,
        /// Whether the reply includes the previous row.
        want_old: bool,
        /// The row's time to live; the map's if none.
        ttl: Option<Ttl>,
    },
    /// Removes a row.
    Remove {
        /// The version that the row must have; any other is a conflict.
        expected: Option<RowVersion>,
        /// Whether the reply includes the previous row.
        want_old: bool,
    },
    /// Removes a row if it is as the client has read it; otherwise it is not applied.
    RemoveUnchanged {
        /// The version that the row must have.
        version: RowVersion,
        /// The XXH3 hash that its value must have: scores change under the same version (rule 10).
        value_hash: u64,
    },
    /// Computes the new row from the current one. The expiry stays. Refused if there is no row.
    Update(Arc<Update>),
    /// Sets some columns of the current row. The expiry stays. Not applied if there is no row.
    Patch(Patch),
    /// Runs an entry processor, which may create, change or remove the row. Not applied if it does none of
    /// that.
    Invoke(Arc<Invocation>),
    /// Sets a row's time to live. Its version stays.
    SetTtl {
        /// Counted from now; for ever if none.
        ttl: Option<Ttl>,
    },
    /// Reads the features of the entity that is the key's affinity.
    Features {
        /// The event time that the windows end at; now if none.
        at: Option<Timestamp>,
        /// The name of the entity in the context windows; none for the rolling features.
        entity: Option<String>,
    },
}

impl Op {
    /// Whether it changes nothing, whatever its result.
    pub fn is_read(&self) -> bool {
        matches!(self, Op::Features { .. } | Op::Put { mode: PutMode::DryRun, .. })
    }
}

/// The condition under which a put writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PutMode {
    /// Unconditional.
    #[default]
    Always,
    /// There is no row; otherwise the put is not applied.
    IfAbsent,
    /// There is a row; otherwise the put is not applied.
    IfPresent,
    /// The row has this version; otherwise a conflict.
    IfVersion(RowVersion),
    /// Unconditional, and no score of the replaced row is kept.
    Rescore,
    /// Never: the reply has the row with the features and scores that it would get.
    DryRun,
    /// Unconditional. A row that it creates in a map with context is history: it gets its context and its
    /// scores from a replay.
    History,
}

/// A time to live.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ttl {
    /// Milliseconds.
    pub ms: u64,
}
