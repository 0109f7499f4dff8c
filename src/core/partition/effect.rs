//! Effects: the output of a [`Core`](super::Core).

use std::sync::Arc;

use bytes::Bytes;
use embergrid_catalog::{Map, Replica};
use embergrid_definitions::{enrich::Incident, rolling::Untimely};
use embergrid_types::{
    Epoch, Error, Generation, JoinId, Key, MapId, NodeId, PartitionId, Position, RowVersion, Seq,
};
use serde::{Deserialize, Serialize};

use super::{
    BatchReply, Decided, Entry, Exchange, FillKind, Frame, LogRange, MapView, Mark, NewLabel, Origin,
    ProcessorTask, Proposal, Request, Served,
};
use crate::{binding::Compiled, store::Record};

/// An action that the caller carries out for the core.
#[derive(Debug)]
pub enum Effect {
    /// Compute scores, and hand them back as [`super::Input::Scored`]. The result may take any time, but must
    /// come while the replica [wants](super::Core::wants) it.
    Score(ScoreTask),
    /// Compute reasons, and hand them back as [`super::Input::Explained`]. The result may take any time, but
    /// must come.
    Explain(ReasonsTask),
    /// Run a processor, and hand its output back as [`super::Input::Invoked`]. The result must come: a key is
    /// locked meanwhile.
    Invoke(Box<ProcessorTask>),
    /// Send a reply to a client.
    Reply {
        /// The origin of the request.
        origin: Origin,
        /// The answer.
        answer: Result<Outcome, Error>,
    },
    /// Send a reply to a source or a job.
    WorkReply(Origin, Result<WorkReply, Error>),
    /// Forward an unresolved request to the node that the role was handed to. The request
    /// keeps its id, and the answer goes to its origin. A caller that cannot forward may refuse it as a
    /// request for another primary.
    Forward {
        /// The node of the new primary.
        to: NodeId,
        /// The request as it came.
        request: Box<Request>,
    },
    /// Publish an entry that is committed and applied here, whatever the replica's role. Entries come in
    /// order, each once, unless that is [turned off](super::Core::set_publishing).
    Publish(Arc<Entry>),
    /// Account for an entry that a primary commits while a node is at its memory limit.
    Grown {
        /// The entry.
        seq: Seq,
        /// See [`Entry::added_bytes`].
        added: usize,
        /// See [`Entry::trimmed_bytes`].
        trimmed: usize,
    },
    /// Send a frame to another replica. Frames may be lost.
    Send {
        /// The receiver.
        to: Replica,
        /// The frame.
        frame: Frame,
    },
    /// Send a message to the primary of a partition, which may be this one. Messages may be lost.
    Exchange {
        /// The partition.
        to: PartitionId,
        /// The message.
        message: Exchange,
        /// Whether an earlier attempt has had no answer in time.
        is_repeat: bool,
    },
    /// Propose a change of the configuration to the control group, as a compare-and-set on the epoch. A lost
    /// proposal is made again.
    Propose {
        /// The partition.
        partition: PartitionId,
        /// The generation that it must have.
        generation: Generation,
        /// The epoch that it must have.
        epoch: Epoch,
        /// The change.
        change: Proposal,
    },
    /// Read entries from disk, and hand them back as [`super::Input::LogRead`]: as many as are there.
    ReadLog {
        /// The learner that has missed them.
        learner: JoinId,
        /// The entries.
        range: LogRange,
    },
    /// Alert the operator: the replicas hold different rows, and nobody can say which are right.
    Differ(Difference),
    /// Count an event of this map that is out of order.
    Untimely(Arc<Map>, Untimely),
    /// Count an irregularity in the enrichment of this map.
    Incident(Arc<Map>, Incident),
    /// Count a decision.
    Decided(Decided),
    /// Count a label.
    Labelled(NewLabel),
    /// Compare the revisions of a binding on this row, if there is time.
    Served(Served),
    /// Count a fill of this replica that begins.
    Fill(FillKind),
}

impl Effect {
    /// The first attempt to send a message, or an answer.
    pub(crate) fn exchange(to: PartitionId, message: Exchange) -> Self {
        Effect::Exchange { to, message, is_repeat: false }
    }
}

/// The checksums of replicas that hold different rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The partition.
    pub partition: PartitionId,
    /// The entry as of which they were compared.
    pub at: Position,
    /// The primary's checksum.
    pub checksum: u64,
    /// The checksums of the other in-sync replicas.
    pub others: Vec<(JoinId, u64)>,
}

/// A request to score one row under one binding.
#[derive(Clone, Debug)]
pub struct ScoreTask {
    /// Names the request; it comes back with the scores.
    pub ticket: Ticket,
    /// The binding, which says what to compute.
    pub binding: Arc<Compiled>,
    /// The row's map. Its current schema is the one that the binding was compiled for.
    pub map: Arc<MapView>,
    /// The row's key.
    pub key: Key,
    /// The packed row.
    pub row: Bytes,
    /// Whether a write waits for it. Otherwise the row is stored already.
    pub is_awaited: bool,
    /// Whether it is the first request for a live write: no dry run, history or retry. Drift monitoring
    /// counts these.
    pub is_live: bool,
}

/// A request for the reasons of one stored row.
#[derive(Clone, Debug)]
pub struct ReasonsTask {
    /// Names the request; it comes back with the reasons.
    pub ticket: Ticket,
    /// The row's map.
    pub map: MapId,
    /// The binding's name.
    pub binding: Arc<str>,
    /// The revision that has served the row, which need not be the present one.
    pub revision: u32,
    /// The row.
    pub record: Record,
}

/// Names a score request. Epoch and nonce fence off the results of requests that are no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket {
    /// The epoch in which it was made.
    pub epoch: Epoch,
    /// Counts the requests of one primary.
    pub nonce: u64,
}

/// The reply to the batch of a source or a job. It is sent when the batch and all earlier entries are
/// committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkReply {
    /// All of the work is done.
    #[default]
    Done,
    /// To the records of a source.
    Source(BatchReply),
    /// To a barrier.
    Reached(Mark),
    /// To the barrier that asks for them: the latest event times among the rows that have expired in the
    /// partition.
    Horizons(embergrid_definitions::rolling::Horizons),
    /// To amendments. All are stored, except for those that it counts.
    Amended {
        /// A write holds the key: the job may try again.
        locked: usize,
        /// The row is gone, or has changed so that the amendment does not apply.
        obsolete: usize,
    },
    /// So many window states were dropped.
    Forgotten(usize),
    /// To a swap: for each window state, the journalled events that the job must fold first; none if it is
    /// swapped.
    Behind(Vec<Option<Vec<u8>>>),
    /// To a read of a journal: the events of each window state; none if it was forgotten since the journal
    /// was opened.
    Journal(Vec<Option<super::JournalReading>>),
}

impl WorkReply {
    pub(crate) fn into_mark(self) -> Result<Mark, Error> {
        if let WorkReply::Reached(mark) = self { Ok(mark) } else { Err(self.unexpected()) }
    }

    /// The error for a reply that does not belong to its request.
    pub fn unexpected(self) -> Error {
        Error::internal(format!("a partition has given an unexpected reply: {self:?}"))
    }

    /// The reply to the records of a source; `internal` for any other.
    pub fn into_source(self) -> Result<BatchReply, Error> {
        if let WorkReply::Source(reply) = self { Ok(reply) } else { Err(self.unexpected()) }
    }
}

/// The result of a request that was not refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// False if the condition was not met, and nothing changed.
    pub applied: bool,
    /// The version of the row after the operation; none if there is no row.
    pub version: Option<RowVersion>,
    /// The row before the operation, if it was requested and there was one.
    pub old: Option<Record>,
    /// The row as committed, with its scores and their lineage. Present if it holds values that the client
    /// did not send: in a map with bindings, and after an update.
    pub record: Option<Record>,
    /// The row came too late to get rolling features: in this write, or in the first one of a row that it
    /// overwrote.
    pub too_late: bool,
    /// The write was a put of an event that was stored already.
    pub overwrote: bool,
    /// The write stopped waiting for its turn, and may not have counted an earlier row of its batch (rule
    /// 93).
    pub unordered: bool,
    /// The columns that the write has corrected after a window counted them, if any. A thin pointer, as
    /// `value` is.
    pub uncounted: Option<Arc<Vec<String>>>,
    /// The columns whose written values were [ignored](Self::ignored()), if any.
    pub ignored: Option<Arc<Vec<String>>>,
    /// The answer is to a repeat with an idempotency key, and lacks the previous row, which was too long to
    /// keep, or was purged.
    pub old_omitted: bool,
    /// The value that a processor has returned, as JSON; none for null. A thin pointer, because every entry
    /// has an outcome.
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

    /// Whether a purge has reduced the written row to its scores and decisions (rule 96).
    pub fn has_only_scores(&self) -> bool {
        self.version.is_some() && self.record.as_ref().is_some_and(|row| row.row_version() == RowVersion(0))
    }

    /// The bytes of its rows and its value.
    pub(super) fn size(&self) -> usize {
        [&self.old, &self.record].into_iter().flatten().map(Record::size).sum::<usize>() + self.value_size()
    }

    /// The bytes of its value and of its names of columns.
    pub(super) fn value_size(&self) -> usize {
        let names: usize =
            self.uncounted().iter().chain(self.ignored()).map(|name| size_of::<String>() + name.len()).sum();
        names + self.value.as_ref().map_or(0, |value| value.len())
    }
}
