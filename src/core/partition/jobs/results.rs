//! Takes the batches of jobs.

use embergrid_definitions::enrich::Incident;
use embergrid_types::{Error, Result};
use smallvec::smallvec;

use super::forget::forget;
use crate::partition::{
    commit::log_writer::NewEntry,
    limits::memory_limit_error,
    messages::{
        effect::Effect,
        job_batch::{JobBatch, JobWork},
        reply::{PendingReply, WorkReply},
    },
    replica::entry::Changes,
    view::MapView,
    write::WritePath,
};

/// The longest wait of the reply to a batch for the delivery of its events, in microseconds.
const DELIVERY_WAIT_US: u64 = 10_000_000;

/// The changes of one batch, and its reply.
#[derive(Default)]
pub(crate) struct Stored {
    pub(crate) changes: Changes,
    pub(crate) reply: WorkReply,
    /// The expressions that have failed on its rows.
    pub(crate) incidents: Vec<Incident>,
}

impl Stored {
    pub(crate) fn new(changes: Changes) -> Self {
        Stored { changes, ..Stored::default() }
    }
}

/// The error that makes a pass start over.
pub(super) fn outdated() -> Error {
    Error::conflict("the map or its bindings have changed since the rows were read")
}

impl WritePath<'_> {
    /// Stores a batch in one entry. The reply waits until that entry commits; if nothing changes, until
    /// everything appended before has committed.
    pub(crate) fn handle_job(&mut self, JobBatch { origin, map, work }: JobBatch, effects: &mut Vec<Effect>) {
        if let Err(error) = self.log.check_serving() {
            return effects.push(Effect::WorkReply(origin, Err(error)));
        }
        let resolved = match work {
            JobWork::Update(job, keys) => return self.begin_update(origin, job, keys, effects),
            JobWork::Barrier(barrier) => self.barrier(&map, barrier),
            JobWork::Amend(kind, amendments) => self.amend(&map, &*kind, &amendments),
            JobWork::OpenJournal(rebuild) => self.open_journal(&map, &rebuild),
            JobWork::ReadJournal(rebuild, positions) => self.read_journal(&map, &rebuild, &positions),
            JobWork::Swap { rebuild, states, allowance } => self.swap(&map, &rebuild, &states, allowance),
            JobWork::Activate => self.activate(&map),
            JobWork::Erase(eraser, step) => self.erase(&map, &eraser, step),
            JobWork::RestoreRows(table, rows) => self.restore_rows(&map, table, rows),
            JobWork::RestoreWindowStates(id, states) => self.restore_window_states(&map, id, states),
            JobWork::Forget { ids, entities, idle_since } => forget(self, &ids, &entities, idle_since),
        };
        let Stored { changes, reply, incidents } = match resolved {
            Ok(stored) => stored,
            Err(error) => return effects.push(Effect::WorkReply(origin, Err(error))),
        };
        effects.extend(incidents.into_iter().map(|incident| Effect::Incident(map.map.clone(), incident)));
        let reply = PendingReply::Work(origin, Box::new(Ok(reply)));
        if changes.is_empty() {
            return self.log.head.pending.reply_after_all(reply, effects);
        }
        let replies = smallvec![reply];
        let delivery_wait_us = DELIVERY_WAIT_US;
        self.log.append(NewEntry { changes, replies, delivery_wait_us, ..NewEntry::default() }, effects);
    }

    /// The map as the partition has it, if it has the definition that a job knows.
    pub(super) fn unchanged(&self, known: &MapView) -> Result<&MapView> {
        self.log.check_disks()?;
        Ok(self.view.maps.get(&known.map.id).filter(|view| view.map == known.map).ok_or_else(outdated)?)
    }

    /// The [unchanged](Self::unchanged) map, if there is memory for the job's results.
    pub(super) fn amendable(&self, known: &MapView) -> Result<&MapView> {
        let view = self.unchanged(known)?;
        // Each row grows, and moves to other memory.
        let full = self.log.full_node(None, &[]);
        full.map_or(Ok(view), |node| Err(memory_limit_error(node, self.log.env.partition)))
    }
}
