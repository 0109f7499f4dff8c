//! Connects one worker with the log: its writes go in, and its receipts come back.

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
    /// Filled and emptied within a call; kept for its capacity.
    writes: Vec<(PartitionId, DiskWrite)>,
}

/// The writes that are not done yet.
#[derive(Default)]
struct OpenWrites {
    /// Receipts, each with the end of the records that it is for.
    waiting: VecDeque<(Lsn, PartitionId, Receipt)>,
    tasks: Vec<Task>,
}

impl Journal {
    /// A handle through which nothing was written yet.
    pub fn new(storage: Arc<Storage>) -> Self {
        Journal { storage, open: OpenWrites::default(), writes: Vec::new() }
    }

    /// Logs what the worker has appended, with one write, and hands it the receipts that are due. True if
    /// there were any: the worker may have more to do then. Call it before [`Worker::flush`].
    pub fn commit(&mut self, now: Now, worker: &mut Worker, effects: &mut Vec<Effect>) -> bool {
        self.write(worker);
        let durable = self.storage.durable();
        let due = self.open.waiting.partition_point(|(end, ..)| *end <= durable);
        for (_, partition, receipt) in self.open.waiting.drain(..due) {
            worker.handle(now, Input::Written(partition, receipt), effects);
        }
        due > 0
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
        // It must have exactly the entries that the chain has. A core that has appended some since its last
        // tick is due.
        worker.handle(now, Input::Tick, effects);
        self.write(worker);
        if let Some(snapshot) = worker.snapshot(partition) {
            self.open.tasks.extend(Task::save(&mut self.storage.log.lock(), partition, snapshot, None));
        }
    }

    /// Hands out the work for [`Storage::run`].
    pub fn take_tasks(&mut self) -> impl Iterator<Item = Task> {
        self.open.tasks.drain(..)
    }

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
    fn append(&mut self, log: &mut Log, partition: PartitionId, write: DiskWrite) -> io::Result<()> {
        let OpenWrites { waiting, tasks } = self;
        match write {
            DiskWrite::Entry { entry, committed } => {
                log.append(partition, &Logged::Entry(entry, committed))?
            }
            DiskWrite::Committed(seq) => log.append(partition, &Logged::Committed(seq))?,
            DiskWrite::Purged(purge) => log.slot(partition).purged = purge,
            DiskWrite::Begin(start) => {
                log.append(partition, &Logged::Begin(start))?;
                tasks.push(Task::remove(partition));
            }
            DiskWrite::Anchor => log.append(partition, &Logged::Anchor)?,
            DiskWrite::Save { snapshot, receipt } => {
                tasks.extend(Task::save(log, partition, *snapshot, Some(receipt)));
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
