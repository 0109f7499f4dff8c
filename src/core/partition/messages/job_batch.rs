//! The requests of jobs to a primary.

use std::sync::Arc;

use embergrid_definitions::erasure::Eraser;
use embergrid_types::{JobId, Key, MapId, Timestamp};

use super::{
    amendment::{Amendment, Rebase},
    barrier::Barrier,
    rebuild::{JournalPosition, Rebuild, RebuiltState},
};
use crate::{
    partition::{request::Origin, view::MapView},
    store::Record,
};

/// A request of a job about one map.
#[derive(Debug)]
pub struct JobBatch {
    /// The recipient of the reply.
    pub origin: Origin,
    /// The map and its bindings as the job knew them. If the partition has others, work that rests on them
    /// gets a `conflict`.
    pub map: Arc<MapView>,
    /// The content.
    pub work: JobWork,
}

/// The content of a batch. A repeat of it has no further effect.
#[derive(Clone, Debug)]
pub enum JobWork {
    /// No change.
    Barrier(Barrier),
    /// Changes of rows, in one entry. The reply waits for the delivery of their events, which is the
    /// back-pressure on a seed.
    Amend(Arc<dyn Rebase>, Arc<[Amendment]>),
    /// The next keys of an update job, in scan order. Those up to its position are skipped.
    Update(JobId, Vec<Key>),
    /// A barrier from which on the events of some window states are journalled. The reply is `Done` if there
    /// is nothing to rebuild.
    OpenJournal(Arc<Rebuild>),
    /// Reads the events in a journal, for a verification.
    ReadJournal(Arc<Rebuild>, Vec<JournalPosition>),
    /// Replaces window states, after adding the journalled events that they lack.
    Swap {
        /// The owner of the journal.
        rebuild: Arc<Rebuild>,
        /// The window states.
        states: Vec<RebuiltState>,
        /// The bytes of events that the primary may fold. It hands the others to the job.
        allowance: usize,
    },
    /// Makes the added rolling features ready for new rows.
    Activate,
    /// A step of an erasure. It is taken at the memory limit too.
    Erase(Arc<Eraser>, EraseStep),
    /// Rows, marks or watermarks of a backup, with their table. They keep their versions. Those that are
    /// there already are skipped.
    RestoreRows(MapId, Vec<Record>),
    /// Window states of a backup, with the id of their map or [section](MapId::section).
    RestoreWindowStates(MapId, Vec<Record>),
    /// Drops the window states of entities (protocol rule 33).
    Forget {
        /// The map or the [sections](MapId::section) that keep window states of these entities.
        ids: Vec<MapId>,
        /// The keys of their window states.
        entities: Vec<Key>,
        /// An entity that has an event after this time, in any of its window states, keeps all of them.
        idle_since: Option<Timestamp>,
    },
}

/// A request of an erasure to the primary.
#[derive(Clone, Debug)]
pub enum EraseStep {
    /// Removes rows.
    Rows(Vec<Key>),
    /// Removes the latest rows of entities, which are given by the keys of their window states.
    LatestRows(Vec<Key>),
    /// Drops pending events. A void one would show its values to other rows until it times out.
    PendingEvents,
    /// Drops window states of the map or of a [section](MapId::section), or erases values in them.
    WindowStates(MapId, Vec<Key>),
}
