//! The entry point for the batches that jobs send to a primary.
//!
//! Each kind of batch has a handler in a file beside this one. The handler checks the batch against the
//! latest state of the partition, and returns its changes and its reply as [`BatchChanges`]. This file
//! appends the changes as one log entry, and sends the reply when that has committed.
//!
//! A job computes for a long time, and the map may be redefined meanwhile. So every batch brings the *view*
//! (the compiled definition) of the map that the job has worked with, which the handlers call `known`.

use embergrid_definitions::enrich::Incident;
use embergrid_types::{Error, Result};
use smallvec::SmallVec;

use super::forget::forget;
use crate::partition::{
    commit::log_writer::NewEntry,
    limits::memory_limit_error,
    messages::{
        effect::Effect,
        job_batch::{JobBatch, JobWork},
        reply::{HeldReply, WorkReply},
    },
    replica::entry::Changes,
    view::MapView,
    write::WritePath,
};

/// The longest time for which the reply to a batch waits for the delivery of its events to other partitions,
/// in microseconds. The wait slows down a job that produces events faster than they are delivered.
const DELIVERY_WAIT_US: u64 = 10_000_000;

/// The changes that store one batch, and its reply.
#[derive(Default)]
pub(crate) struct BatchChanges {
    pub(crate) changes: Changes,
    pub(crate) reply: WorkReply,
    /// The failures of expressions on the rows of the batch.
    pub(crate) incidents: Vec<Incident>,
}

impl BatchChanges {
    pub(crate) fn new(changes: Changes) -> Self {
        BatchChanges { changes, ..BatchChanges::default() }
    }
}

/// The error for a batch that was computed under another definition of its map. It makes the job start over
/// in this partition.
pub(super) fn outdated() -> Error {
    Error::conflict("the map or its bindings have changed since the rows were read")
}

impl WritePath<'_> {
    /// Stores a batch in one log entry, and replies when that commits.
    pub(crate) fn handle_job(
        &mut self,
        JobBatch { reply_to, map, work }: JobBatch,
        effects: &mut Vec<Effect>,
    ) {
        if let Err(error) = self.log.check_serving() {
            return effects.push(Effect::WorkReply(reply_to, Err(error)));
        }

        let skips_archive = !matches!(&work, JobWork::Amend(kind, _) if kind.is_archived());
        let resolved = match work {
            // Updates and recalls are the exceptions: each of their rows takes the whole path of a write.
            JobWork::Update(job, keys) => return self.begin_update(reply_to, job, keys, effects),
            JobWork::Recall(batch) => return self.recall(reply_to, &map, &batch, effects),
            JobWork::Barrier(barrier) => self.barrier(&map, barrier),
            JobWork::Amend(kind, amendments) => self.amend(&map, &*kind, &amendments),
            JobWork::OpenJournal(rebuild) => self.open_journal(&map, &rebuild),
            JobWork::ReadJournal(rebuild, positions) => self.read_journal(&map, &rebuild, &positions),
            JobWork::Swap { rebuild, states, allowance } => self.swap(&map, &rebuild, &states, allowance),
            JobWork::Activate(horizon) => self.activate(&map, horizon),
            JobWork::Archive(step) => self.archive(&map, step),
            JobWork::Erase(eraser, step) => self.erase(&map, &eraser, step),
            JobWork::EditQueues(edit, keys) => self.edit_queues(&map, edit, &keys),
            JobWork::RestoreRows(table, rows) => self.restore_rows(&map, table, rows),
            JobWork::RestoreWindowStates(id, states) => self.restore_window_states(&map, id, states),
            JobWork::Forget { ids, entities, idle_since } => forget(self, &ids, &entities, idle_since),
        };
        let BatchChanges { changes, reply, incidents } = match resolved {
            Ok(stored) => stored,
            Err(error) => return effects.push(Effect::WorkReply(reply_to, Err(error))),
        };
        effects.extend(incidents.into_iter().map(|incident| Effect::Incident(map.map.clone(), incident)));

        // Even without changes, the reply may rest on uncommitted entries. So it waits until all of them have
        // committed.
        let reply = HeldReply::Work(reply_to, Box::new(Ok(reply)));
        if changes.is_empty() {
            return self.log.head.uncommitted.reply_after_all(reply, effects);
        }

        let entry = NewEntry {
            changes,
            replies: SmallVec::from([reply]),
            delivery_wait_us: DELIVERY_WAIT_US,
            skips_archive,
            ..NewEntry::default()
        };
        self.log.append(entry, effects);
    }

    /// The partition's own view of the map. Fails if the map has another definition than the job knows, or if
    /// a disk that would have to log the batch is full.
    pub(super) fn unchanged(&self, known: &MapView) -> Result<&MapView> {
        self.log.check_disks()?;
        match self.view.maps.get(&known.map.id) {
            Some(view) if view.map == known.map => Ok(view),
            _ => Err(outdated()),
        }
    }

    /// Like [`unchanged`](Self::unchanged), but also fails if a node of the partition has no memory for the
    /// job's results. Each amended row grows, and moves to a new allocation.
    pub(super) fn amendable(&self, known: &MapView) -> Result<&MapView> {
        let view = self.unchanged(known)?;
        // Without an old row to compare with, this finds any full node that would have to store more bytes.
        if let Some(node) = self.log.full_node(None, 0) {
            return Err(memory_limit_error(node, self.log.env.partition));
        }
        Ok(view)
    }
}
