//! The replies of a primary to sources and jobs, and the form in which any reply waits for its commit.
//!
//! Sources and jobs send batches of work, and get a [`WorkReply`] whose variant depends on the request. No
//! reply, to them or to a client, is sent before its entry has committed, because a failover could still undo
//! that. Until then it is kept as a [`HeldReply`].

use embergrid_api::report::slow_writes::WriteStage;
use embergrid_types::Error;
use serde::{Deserialize, Serialize};

use super::{
    archive::ArchivePosition, barrier::BarrierPosition, effect::Effect, rebuild::JournalReading,
    source_batch::BatchReply,
};
use crate::partition::{replica::entry::Answer, request::ReplyTo, timeline::Timeline};

/// The reply to the batch of a source or a job. It is sent when the batch and all earlier entries are
/// committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkReply {
    /// All of the work is done.
    #[default]
    Done,
    /// The reply to the records of a source.
    Source(BatchReply),
    /// The reply to a *barrier*, by which a job waits for a condition: the position at which it was reached.
    Reached(BarrierPosition),
    /// The reply to the barrier `Horizons`: the latest event times among the rows that have expired in the
    /// partition.
    Horizons(embergrid_definitions::rolling::Horizons),
    /// The reply to an archiver that asks how far the partition is.
    Archive(ArchivePosition),
    /// The reply to a job's changes of rows. All are stored, except for those that are counted here.
    Amended {
        /// The number of rows whose key is locked by a write. The job may try these again.
        locked: usize,
        /// The number of rows that are gone, or have changed so that the amendment does not apply.
        obsolete: usize,
    },
    /// The reply to work on queued labels.
    Settled(Box<super::recall::SettledLabels>),
    /// The number of window states, the summaries of entities' events, that were dropped.
    Forgotten(usize),
    /// The reply to a swap of rebuilt window states. For each state, it has the journalled events that the
    /// job must add first, or `None` if the state is done.
    Behind(Vec<Option<Vec<u8>>>),
    /// The reply to a read of a journal. For each window state, it has the events, or `None` if the state was
    /// dropped since the journal was opened.
    Journal(Vec<Option<JournalReading>>),
}

impl WorkReply {
    /// The position in the reply to a barrier; `internal` for any other reply.
    pub fn into_position(self) -> Result<BarrierPosition, Error> {
        match self {
            WorkReply::Reached(reached) => Ok(reached),
            other => Err(other.unexpected()),
        }
    }

    /// The error for a reply that does not belong to its request.
    pub fn unexpected(self) -> Error {
        Error::internal(format!("a partition has given an unexpected reply: {self:?}"))
    }

    /// The reply to the records of a source; `internal` for any other.
    pub fn into_source(self) -> Result<BatchReply, Error> {
        match self {
            WorkReply::Source(reply) => Ok(reply),
            other => Err(other.unexpected()),
        }
    }
}

/// A reply with its reply address, which is sent when an entry commits.
#[derive(Debug)]
pub(crate) enum HeldReply {
    /// The answer to a client's request.
    Client(ReplyTo, Answer, Timeline),
    /// The reply to the batch of a source or a job.
    Work(ReplyTo, Box<Result<WorkReply, Error>>),
}

impl HeldReply {
    /// The reply to a retry, which gets the answer of the first attempt and passes no stages of its own.
    pub(crate) fn repeated(reply_to: ReplyTo, answer: Answer) -> Self {
        HeldReply::Client(reply_to, answer, Timeline::default())
    }

    /// Records that a client's write now waits in `stage`.
    #[inline]
    pub(crate) fn enter(&mut self, stage: WriteStage, now_us: u64) {
        if let Self::Client(_, _, timeline) = self {
            timeline.enter(stage, now_us);
        }
    }

    pub(crate) fn send(self, effects: &mut Vec<Effect>) {
        effects.push(match self {
            Self::Client(reply_to, answer, timeline) => {
                Effect::Reply { reply_to, answer: answer.map_err(|error| *error), timeline }
            }
            Self::Work(reply_to, reply) => Effect::WorkReply(reply_to, *reply),
        });
    }

    /// The effect that sends `error` to the same address, instead of the reply.
    pub(crate) fn fail(self, error: Error) -> Effect {
        match self {
            Self::Client(reply_to, _, timeline) => Effect::Reply { reply_to, answer: Err(error), timeline },
            Self::Work(reply_to, _) => Effect::WorkReply(reply_to, Err(error)),
        }
    }
}
