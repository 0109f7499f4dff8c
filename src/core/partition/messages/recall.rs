//! What a recall job, and the users of queued labels, ask of a partition's primary (protocol rule 120).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_catalog::JobTally;
use embergrid_types::Key;
use serde::{Deserialize, Serialize};

use crate::{partition::replica::queued_labels::LabelFailure, store::Record};

/// A user's change of the queue of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueEdit {
    /// Keeps the row in memory for a while, and asks the next recall to bring it back if it has left.
    RequestRow,
    /// Lets the failed labels wait again.
    Retry,
    /// Removes the failed labels. In a map that no longer has an archive, it removes all.
    Discard,
}

/// A key for which a recall has work, and what the job has found for it.
#[derive(Clone, Debug)]
pub struct RecalledKey {
    /// The key.
    pub key: Key,
    /// The place of its event.
    pub found: FoundEvent,
}

/// The result of looking for an event.
#[derive(Clone, Debug)]
pub enum FoundEvent {
    /// Its row was in memory, so the archive was not asked.
    InMemory,
    /// The archive has it. This is the row to store.
    Archived(Record),
    /// No row comes back, and the labels fail for this reason.
    Failed(LabelFailure),
}

/// The labels that a primary has dealt with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettledLabels {
    /// Their numbers.
    pub tally: JobTally,
    /// The key and the reason of the first that has failed.
    pub rejection: Option<String>,
}
