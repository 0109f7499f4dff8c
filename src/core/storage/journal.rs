//! Connects one worker, which owns some of the node's replicas, with the node's write-ahead log.
//!
//! The worker's replicas ask for [`DiskWrite`]s, and acknowledge an entry only when a [`Receipt`] says that
//! the log has it. In every tick, [`Journal::commit`] appends their records with one write, and hands back
//! the receipts whose records are durable by now. Work that would wait for the disk, such as saving a
//! snapshot, becomes a [`Task`] for another thread.

use std::{collections::VecDeque, io, sync::Arc};

use embergrid_types::{Now, PartitionId};

use super::{Storage, Task, chain::Logged, log::Log, record::Lsn};
use crate::{
    partition::{DiskWrite, Receipt},
    worker::{Effect, Input, Worker},
};

/// One worker's handle of the log.
pub struct Journal {
    storage: Arc<Storage>,
    open: OpenWrites,
    /// A scratch buffer that is empty between calls, and kept for its capacity.
    writes: Vec<(PartitionId, DiskWrite)>,
}

/// The writes that are not done yet.
#[derive(Default)]
struct OpenWrites {
    /// The receipts that are due once the log is durable up to their address, in the order of these
    /// addresses.
    waiting: VecDeque<(Lsn, PartitionId, Receipt)>,
    /// The tasks that the caller has not taken yet.
    tasks: Vec<Task>,
}

impl Journal {
    /// Creates a handle for one worker.
    pub fn new(storage: Arc<Storage>) -> Self {
        Journal { storage, open: OpenWrites::default(), writes: Vec::new() }
    }

    /// Logs what the worker has appended, with one write, and hands it the receipts that are due. Returns
    /// true if there were any, in which case the worker may have more to do. Call it before
    /// [`Worker::flush`].
    ///
    /// If there are receipts, it calls `now` for their time, so that the worker sees how long the write took.
    pub fn commit(
        &mut self,
        now: impl FnOnce() -> Now,
        worker: &mut Worker,
        effects: &mut Vec<Effect>,
    ) -> bool {
        self.write(worker);

        let durable = self.storage.durable();
        let due = self.open.waiting.partition_point(|(end, ..)| *end <= durable);
        if due == 0 {
            return false;
        }

        let now = now();
        for (_, partition, receipt) in self.open.waiting.drain(..due) {
            worker.handle(now, Input::Written(partition, receipt), effects);
        }
        true
    }

    /// Whether receipts wait for [`Storage::sync`].
    pub fn is_waiting(&self) -> bool {
        !self.open.waiting.is_empty()
    }

    /// Takes the snapshot that [`Storage::due_snapshot`] has asked for.
    pub fn snapshot(
        &mut self,
        now: Now,
        partition: PartitionId,
        worker: &mut Worker,
        effects: &mut Vec<Effect>,
    ) {
        // The snapshot must have exactly the entries that the log has, so all writes are logged first.
        // `write` sees only the replicas that have taken an input. One with unlogged entries has a deadline
        // that is due, so it takes this `Tick`.
        worker.handle(now, Input::Tick, effects);
        self.write(worker);

        if let Some(snapshot) = worker.snapshot(partition)
            && let Some(task) = Task::save(&mut self.storage.log.lock(), partition, snapshot, None)
        {
            self.open.tasks.push(task);
        }
    }

    /// Hands out the work for [`Storage::run`].
    pub fn take_tasks(&mut self) -> impl Iterator<Item = Task> {
        self.open.tasks.drain(..)
    }

    /// Appends the worker's writes to the log, and passes them to the operating system.
    fn write(&mut self, worker: &mut Worker) {
        worker.take_writes(&mut self.writes);
        if self.writes.is_empty() {
            return;
        }

        let mut log = self.storage.log.lock();
        for (partition, write) in self.writes.drain(..) {
            self.storage.check(self.open.append(&mut log, partition, write));
        }
        self.storage.check(self.storage.flush(&mut log));
    }
}

impl OpenWrites {
    /// Carries out one write as far as that needs no I/O, and queues the rest.
    fn append(&mut self, log: &mut Log, partition: PartitionId, write: DiskWrite) -> io::Result<()> {
        let OpenWrites { waiting, tasks } = self;
        match write {
            DiskWrite::Entry { entry, committed } => {
                log.append(partition, &Logged::Entry(entry, committed))?
            }
            DiskWrite::Committed(seq) => log.append(partition, &Logged::Committed(seq))?,
            DiskWrite::Purged(purge) => log.slot(partition).purged = purge,
            DiskWrite::Begin(start) => {
                // The partition's records begin again from an empty replica, so an older snapshot is
                // obsolete.
                log.append(partition, &Logged::Begin(start))?;
                tasks.push(Task::remove(partition));
            }
            DiskWrite::Anchor => log.append(partition, &Logged::Anchor)?,
            DiskWrite::Save { snapshot, receipt } => {
                if let Some(task) = Task::save(log, partition, *snapshot, Some(receipt)) {
                    tasks.push(task);
                }
            }
            DiskWrite::Discard => {
                log.append(partition, &Logged::Discard)?;
                tasks.push(Task::remove(partition));
            }
            DiskWrite::Confirm(receipt) => waiting.push_back((log.end(), partition, receipt)),
            DiskWrite::Sync(receipt) => tasks.push(Task::sync(partition, receipt)),
        }
        Ok(())
    }
}
