//! A request for a change of one row, and its outcome.
//!
//! The node builds a [`Request`] for each operation of a client, and posts it to the primary of the key's
//! partition. The primary replies with an [`Outcome`] or an error. The records of source connectors and the
//! rows of update jobs become requests too, inside the primary.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_base::row::Patch;
use embergrid_catalog::Invocation;
use embergrid_definitions::expr::Update;
use embergrid_types::{BatchRank, Fingerprint, Key, MapId, Precedence, RequestId, RowVersion, Timestamp};
use serde::{Deserialize, Serialize};

use crate::store::Record;

/// A client's request for a change.
#[derive(Clone, Debug)]
pub struct Request {
    /// The reply address.
    pub reply_to: ReplyTo,
    /// Identifies the request across retries; without it, a retry is another request.
    pub id: Option<RequestId>,
    /// The session's watermark: it has the answers to all requests below this number, and will not repeat
    /// them.
    pub acknowledged_below: u64,
    /// A hash of the request, if it has an idempotency key. A retry must have the same hash (rule 85).
    pub fingerprint: Fingerprint,
    /// The map.
    pub map: MapId,
    /// The key, which belongs to this partition.
    pub key: Key,
    /// The change.
    pub op: Op,
    /// The time at which the client stops waiting, on the clock of [`embergrid_types::Now::mono_us`].
    pub deadline_us: Option<u64>,
    /// The order relative to other writes of its client.
    pub precedence: Precedence,
    /// The row's ranks among the rows of its batch that count for the same entity's rolling features. Rows
    /// with higher ranks wait until the request has either used or skipped each of these (rule 93).
    pub ranks: Vec<BatchRank>,
    /// Whether it is one of many rows of a bulk call, a source or a job. Its scores wait in a queue of their own.
    pub is_bulk: bool,
}

impl Request {
    /// The request for one row of a source or a job. It has no id and no deadline.
    pub(super) fn internal(reply_to: ReplyTo, map: MapId, key: Key, op: Op) -> Box<Self> {
        Box::new(Request {
            reply_to,
            id: None,
            acknowledged_below: 0,
            fingerprint: Fingerprint::default(),
            map,
            key,
            op,
            deadline_us: None,
            precedence: Precedence::default(),
            ranks: Vec::new(),
            is_bulk: true,
        })
    }

    /// Whether it has an idempotency key.
    pub(super) fn is_keyed(&self) -> bool {
        self.id.is_some_and(|id| id.session.is_keyed())
    }
}

/// A reply address, which identifies the recipient of a reply. It is opaque to the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyTo {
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
        /// The row's time to live. With `None`, the map's applies.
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
        /// The XXH3 hash that its value must have. The version alone would not do, because scores are added
        /// to a row without changing its version (rule 10).
        value_hash: u64,
    },
    /// Computes the new row from the current one. The expiry stays. Rejected if there is no row.
    Update(Arc<Update>),
    /// Sets some columns of the current row. The expiry stays. If there is no row, it is not applied, or
    /// queued in a map with an archive.
    Patch(Patch),
    /// Runs an entry processor, which may create, change or remove the row. Not applied if it does none of
    /// that.
    Invoke(Arc<Invocation>),
    /// Sets a row's time to live. Its version stays.
    SetTtl {
        /// The time to live, counted from now. With `None`, the row never expires.
        ttl: Option<Ttl>,
    },
    /// Reads the features of the entity, such as a card, that the key names by its affinity (the part of a
    /// key that chooses its partition).
    Features {
        /// The event time at which the windows end. `None` means now.
        at: Option<Timestamp>,
        /// The name of the entity in the context windows, or `None` for the map's rolling features.
        entity: Option<String>,
    },
}

impl Op {
    /// Whether it changes nothing, whatever its result.
    pub fn is_read(&self) -> bool {
        matches!(self, Op::Features { .. } | Op::Put { mode: PutMode::DryRun, .. })
    }
}

/// Identifies an operation that has to wait, for example for its scores. A primary numbers them in ascending
/// order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct OpId(pub(crate) u64);

/// The condition under which a put writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PutMode {
    /// The put always writes.
    #[default]
    Always,
    /// The put writes only if there is no row, and is not applied otherwise.
    IfAbsent,
    /// The put writes only if there is a row, and is not applied otherwise.
    IfPresent,
    /// The put writes only if the row has this version, and is a conflict otherwise.
    IfVersion(RowVersion),
    /// The put always writes, and keeps no score of the row that it replaces.
    Rescore,
    /// The put never writes. Its reply has the row with the features and scores that it would get.
    DryRun,
    /// The put always writes. A row that it creates in a map with context is history: it gets its context and
    /// its scores later, from a replay of all rows.
    History,
}

/// A time to live.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ttl {
    /// Milliseconds.
    pub ms: u64,
}

/// The result of a request that was not rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// False if the condition was not met, and nothing changed.
    pub applied: bool,
    /// The version of the row after the operation; none if there is no row.
    pub version: Option<RowVersion>,
    /// The row before the operation, if it was requested and there was one.
    pub old: Option<Record>,
    /// The row as committed, with its scores and the models that they come from. Present if it holds values
    /// that the client did not send: in a map whose rows are scored, and after an update.
    pub record: Option<Record>,
    /// The row came too late to get rolling features: in this write, or in the first one of a row that it
    /// overwrote.
    pub too_late: bool,
    /// The write was a put of an event that was stored already.
    pub overwrote: bool,
    /// The write stopped waiting for the earlier rows of its batch, so its features may not count all of them
    /// (rule 93).
    pub unordered: bool,
    /// The patch is not applied yet, but queued until its row has been recalled from the archive (rule 120).
    pub queued: bool,
    /// The columns that the write has corrected after a window counted them, if any. Like `value`, it is a
    /// thin pointer to keep the outcome small.
    pub uncounted: Option<Arc<Vec<String>>>,
    /// The columns whose written values were [ignored](Self::ignored()), if any.
    pub ignored: Option<Arc<Vec<String>>>,
    /// The answer is to a repeat with an idempotency key, and lacks the previous row, which was too long to
    /// keep, or was purged.
    pub old_omitted: bool,
    /// The value that a processor has returned, as JSON, or `None` for null. It is a thin pointer, because
    /// every log entry has space for an outcome.
    pub value: Option<Arc<String>>,
}

impl Outcome {
    /// The columns that a correction has changed after a window counted them.
    pub fn uncounted(&self) -> &[String] {
        self.uncounted.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The columns that keep their stored values, because the row's labels outdate or contradict the write.
    pub fn ignored(&self) -> &[String] {
        self.ignored.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The value that a processor has returned, as JSON.
    pub fn value_json(&self) -> &str {
        self.value.as_deref().map_or("null", String::as_str)
    }

    /// Whether a purge, which removes erased data from kept answers, has reduced the written row to its
    /// scores and decisions (rule 96). Such a row has the version 0.
    pub fn has_only_scores(&self) -> bool {
        self.version.is_some() && self.record.as_ref().is_some_and(|row| row.row_version() == RowVersion(0))
    }

    /// The bytes that the outcome holds on the heap: its rows and its [`value_size`](Self::value_size).
    pub(super) fn size(&self) -> usize {
        let rows: usize = [&self.old, &self.record].into_iter().flatten().map(Record::size).sum();
        rows + self.value_size()
    }

    /// The bytes of the processor's value, and of the names of uncounted and ignored columns.
    pub(super) fn value_size(&self) -> usize {
        let names = self.uncounted().iter().chain(self.ignored());
        let name_bytes: usize = names.map(|name| size_of::<String>() + name.len()).sum();
        name_bytes + self.value.as_ref().map_or(0, |value| value.len())
    }
}
