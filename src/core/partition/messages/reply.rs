//! The replies to sources and jobs, and the replies that wait for a commit.

use embergrid_types::Error;
use serde::{Deserialize, Serialize};

use super::{barrier::Mark, effect::Effect, rebuild::JournalReading, source_batch::BatchReply};
use crate::partition::{replica::entry::Answer, request::Origin};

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
    Journal(Vec<Option<JournalReading>>),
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

/// A reply that is sent when an entry commits.
#[derive(Debug)]
pub(crate) enum PendingReply {
    Client(Origin, Answer),
    Work(Origin, Box<Result<WorkReply, Error>>),
}

impl PendingReply {
    pub(crate) fn send(self, effects: &mut Vec<Effect>) {
        effects.push(match self {
            Self::Client(origin, answer) => Effect::Reply { origin, answer: answer.map_err(|error| *error) },
            Self::Work(origin, reply) => Effect::WorkReply(origin, *reply),
        });
    }

    /// An error in its place.
    pub(crate) fn fail(self, error: Error) -> Effect {
        match self {
            Self::Client(origin, _) => Effect::Reply { origin, answer: Err(error) },
            Self::Work(origin, _) => Effect::WorkReply(origin, Err(error)),
        }
    }
}
