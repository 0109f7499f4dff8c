//! The requests that jobs send to the primary of a partition.
//!
//! A job works through stored rows in the background, for example to score, backfill, update, erase or
//! restore them. It reads rows without involving the partition's state machine, but every change has to go
//! through the primary's log. So it sends its results in [`JobBatch`]es, each of which is answered once it
//! has committed.
//!
//! Several requests concern *window states*, the summaries of an entity's events from which rolling features
//! are read. To rebuild them while writes go on, a job has the primary record new events in a *journal*,
//! computes the states from the stored rows, and has them swapped in.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_definitions::erasure::Eraser;
use embergrid_types::{JobId, Key, MapId, Timestamp};

use super::{
    amendment::{Amendment, Rebase},
    archive::ArchiveStep,
    barrier::Barrier,
    rebuild::{JournalPosition, Rebuild, RebuiltState, SeedHorizon},
    recall::{QueueEdit, RecalledKey},
};
use crate::{
    partition::{request::ReplyTo, view::MapView},
    store::Record,
};

/// A request of a job about one map.
#[derive(Debug)]
pub struct JobBatch {
    /// The reply address.
    pub reply_to: ReplyTo,
    /// The map and its bindings (the models that score it) as the job knew them. If they have changed in the
    /// partition, work that depends on them gets a `conflict`.
    pub map: Arc<MapView>,
    /// The content.
    pub work: JobWork,
}

/// The content of a batch. All work is idempotent, so a job may repeat a batch whose outcome it does not
/// know.
#[derive(Clone, Debug)]
pub enum JobWork {
    /// Waits for a condition, and changes nothing.
    Barrier(Barrier),
    /// Changes rows, in one entry. The reply waits until their events are delivered to other partitions, so
    /// that a backfill cannot produce events faster than they are taken.
    Amend(Arc<dyn Rebase>, Arc<[Amendment]>),
    /// Updates the next keys of an update job, in scan order. Those that the job has visited before are
    /// skipped.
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
        /// The bytes of journalled events that the primary may add itself. It returns any others to the job,
        /// which adds them and tries again.
        allowance: usize,
    },
    /// Makes the added rolling features ready for new rows.
    Activate(SeedHorizon),
    /// A step of the map's archiver. It is taken at the memory limit too.
    Archive(ArchiveStep),
    /// A step of an erasure. It is taken at the memory limit too.
    Erase(Arc<Eraser>, EraseStep),
    /// Brings archived rows back, and applies the labels that are queued for them.
    Recall(Arc<[RecalledKey]>),
    /// Changes what is queued under some keys, for a user.
    EditQueues(QueueEdit, Vec<Key>),
    /// Restores records of a backup into a table: rows, or the watermarks of deliveries or sources. They keep
    /// their versions. Those that are there already are skipped.
    RestoreRows(MapId, Vec<Record>),
    /// Restores window states of a backup, under the id of their map or of a [section](MapId::section), the
    /// map's windows over another entity.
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

/// One step of an erasure, the job that removes all data of some entities.
#[derive(Clone, Debug)]
pub enum EraseStep {
    /// Removes rows, with their queued labels.
    Rows(Vec<Key>),
    /// Removes the labels that are queued under these keys.
    QueuedLabels(Vec<Key>),
    /// Removes the latest rows of entities, the copies of their newest events. The entities are given by the
    /// keys of their window states.
    LatestRows(Vec<Key>),
    /// Drops the events that were announced and not delivered yet. One whose write never commits would
    /// otherwise show its values to other rows until it times out.
    AnnouncedEvents,
    /// Drops window states of the map or of a [section](MapId::section), or erases values in them.
    WindowStates(MapId, Vec<Key>),
}
