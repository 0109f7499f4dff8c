//! What the threads of a node do with its disk, a step at a time.

use std::{collections::VecDeque, sync::Arc};

use embergrid_catalog::supervisor::DiskUse;
use embergrid_core::{
    storage::{Journal, PurgeProgress, Storage, Task},
    worker::{Input, LogRead},
};
use embergrid_types::{CatalogVersion, Now};

use super::{Message, Process};
use crate::{cluster::seen::Seen, dice::Dice};

const SYNC_EVERY_US: u64 = 1_000_000;

/// The storage of a process, and the work that waits for it.
pub(crate) struct DiskWork {
    pub(crate) storage: Arc<Storage>,
    /// By worker.
    pub(super) journals: Vec<Journal>,
    pub(super) reads: Vec<LogRead>,
    pub(super) used: DiskUse,
    tasks: VecDeque<Task>,
    is_syncing: bool,
    synced_us: u64,
}

impl DiskWork {
    pub(super) fn new(storage: Storage, workers: usize) -> Self {
        let storage = Arc::new(storage);
        let journals = (0..workers).map(|_| Journal::new(storage.clone())).collect();
        DiskWork {
            storage,
            journals,
            reads: Vec::new(),
            used: DiskUse::default(),
            tasks: VecDeque::new(),
            is_syncing: false,
            synced_us: 0,
        }
    }
}

impl Process {
    /// True if a worker waits for a sync that has yet to begin.
    pub(crate) fn begin_sync(&mut self) -> bool {
        self.disk.as_mut().is_some_and(|disk| {
            disk.journals.iter().any(Journal::is_waiting) && !std::mem::replace(&mut disk.is_syncing, true)
        })
    }

    pub(crate) fn end_sync(&mut self) {
        let Some(disk) = &mut self.disk else { return };
        disk.storage.sync();
        disk.is_syncing = false;
        self.post(Input::Tick);
    }

    /// Whether the node would report a purge as done.
    pub(crate) fn has_purged(&self, purge: CatalogVersion) -> bool {
        self.workers.iter().all(|worker| worker.has_purged(purge))
            && self.disk.as_ref().is_none_or(|disk| disk.storage.purge_progress(purge) == PurgeProgress::Done)
    }

    /// The disk does nothing, and heartbeats say so.
    pub(crate) fn note_hang(&mut self) {
        if let Some(disk) = &mut self.disk {
            disk.used.is_full = true;
        }
    }

    pub(crate) fn tend_disk(&mut self, now: Now, dice: &mut Dice, seen: &mut Seen) {
        let Some(disk) = &mut self.disk else { return };
        if disk.synced_us + SYNC_EVERY_US <= now.mono_us {
            disk.synced_us = now.mono_us;
            disk.storage.sync();
        }
        let mut mail = Vec::new();
        for read in disk.reads.drain(..) {
            let entries = disk.storage.read(read.partition, read.range);
            seen.disk_reads += u64::from(!entries.is_empty());
            mail.push(Input::LogRead(read, entries).into());
        }
        disk.tasks.extend(disk.journals.iter_mut().flat_map(Journal::take_tasks));
        while let Some(task) = disk.tasks.pop_front_if(|task| dice.percent(40) && disk.storage.run(task)) {
            mail.extend(task.receipt().map(|(partition, receipt)| Input::Written(partition, receipt).into()));
        }
        disk.used = disk.storage.upkeep(now.wall, &self.workers[0].view().purge);
        if let Some(partition) = disk.storage.due_snapshot() {
            seen.snapshots += 1;
            mail.push(Message::Compact(partition));
        }
        mail.into_iter().for_each(|message| self.post(message));
    }
}
