//! Snapshot files (protocol rule 38): a head, then the parts of a fill.

use std::{io, sync::Arc};

use embergrid_base::mutant::Mutant;
use embergrid_types::{CatalogVersion, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

use super::{
    Disk, File, Storage,
    chain::Chain,
    log::Log,
    manifest::{self, FIRST_OFFSET, Saved},
    record::{self, Link, Lsn},
};
use crate::partition::{Dormant, Entry, Limits, Part, Receipt, Snapshot};

/// Work that waits for the disk. Tasks are run one at a time, those of one partition in order.
#[derive(Debug)]
pub struct Task {
    partition: PartitionId,
    work: Work,
    receipt: Option<Receipt>,
}

#[derive(Debug)]
enum Work {
    Sync,
    Save(Head, Vec<Part>),
    Remove,
}

/// The position of a snapshot in the log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Head {
    /// It has every record before this.
    pub(super) cut: Lsn,
    pub(super) chain: Chain,
    tail: Vec<Arc<Entry>>,
    /// The last purge that it has applied.
    purged: CatalogVersion,
}

impl Task {
    pub(super) fn sync(partition: PartitionId, receipt: Receipt) -> Self {
        Task { partition, work: Work::Sync, receipt: Some(receipt) }
    }

    pub(super) fn remove(partition: PartitionId) -> Self {
        Task { partition, work: Work::Remove, receipt: None }
    }

    /// For a snapshot at the end of the log. None if nothing of the partition is logged.
    pub(super) fn save(
        log: &mut Log,
        partition: PartitionId,
        snapshot: Snapshot,
        receipt: Option<Receipt>,
    ) -> Option<Self> {
        let cut = log.end();
        let slot = log.slot(partition);
        let head = Head { cut, chain: slot.chain.clone()?, tail: snapshot.tail, purged: snapshot.purged };
        slot.purged = head.purged;
        if slot.saving == 0 || head.purged < slot.saving_purged {
            slot.saving_purged = head.purged;
        }
        slot.saving += 1;
        slot.is_due = false;
        if Mutant::DeletesLogEarly.is_on() {
            slot.pin = None;
        }
        Some(Task { partition, work: Work::Save(head, snapshot.parts), receipt })
    }

    /// The partition.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The receipt to hand to the worker once the task is done.
    pub fn receipt(&self) -> Option<(PartitionId, Receipt)> {
        Some((self.partition, self.receipt?))
    }
}

impl Storage {
    /// Runs a task. False if it has to be run again later, because the disk is full or has failed.
    pub fn run(&self, task: &Task) -> bool {
        let Task { partition, work, receipt } = task;
        match work {
            _ if self.failure().is_some() => false,
            Work::Sync => self.sync(),
            Work::Remove => self.check(self.remove(*partition)).is_some(),
            Work::Save(head, parts) => {
                let is_void = self
                    .log
                    .lock()
                    .slot(*partition)
                    .chain
                    .as_ref()
                    .is_none_or(|chain| chain.first != head.chain.first);
                // One that nobody waits for is given up, so that its rows can be freed.
                let is_done = is_void || self.save(*partition, head, parts) || receipt.is_none();
                self.log.lock().slot(*partition).saving -= u32::from(is_done);
                is_done
            }
        }
    }

    /// The partition whose snapshot is to be renewed next: one that has lost a file, one that has applied a
    /// purge since, or the one that keeps the oldest segment, once that is purged or the log after it is too
    /// long. One that was not written since its snapshot keeps none.
    pub fn due_snapshot(&self) -> Option<PartitionId> {
        let log = self.log.lock();
        if log.is_closed {
            return None;
        }
        let logging = (0..)
            .map(PartitionId)
            .zip(&log.slots)
            .filter(|(_, slot)| slot.chain.is_some() && slot.saving == 0);
        if let Some((partition, _)) = logging.clone().find(|(_, slot)| slot.is_due) {
            return Some(partition);
        }
        let oldest = logging.clone().filter_map(|(partition, slot)| Some((slot.pin?, partition))).min();
        let purged: Vec<_> = logging.map(|(partition, slot)| (partition, slot.purged)).collect();
        let horizon = log.horizon;
        drop(log);
        if let Some(partition) = self.unpurged_snapshot(purged) {
            return Some(partition);
        }
        let (pin, partition) = oldest?;
        let free = self.disk.space().ok()?.free;
        let manifest = self.manifest.lock();
        let limit = self.options.recovery_bytes.max(2 * manifest.snapshot_bytes()).min(free);

        (pin.segment() <= horizon.segment || manifest.log_bytes(pin.segment()) > limit).then_some(partition)
    }

    fn save(&self, partition: PartitionId, head: &Head, parts: &[Part]) -> bool {
        let has_space = self.has_space_for(parts);
        self.log.lock().lacks_space = !has_space;
        let is_saved = has_space && self.sync() && self.check(self.install(partition, head, parts)).is_some();
        if is_saved {
            let mut log = self.log.lock();
            let slot = log.slot(partition);
            slot.pin = slot
                .chain
                .as_ref()
                .filter(|chain| chain.last.max(slot.last_commit) >= head.cut)
                .map(|_| head.cut);
            slot.held = None;
        } else {
            self.check(self.disk.remove(File::NextSnapshot));
        }
        is_saved
    }

    /// A snapshot leaves half of the reserve to the log.
    fn has_space_for(&self, parts: &[Part]) -> bool {
        let bytes = parts.iter().map(Part::payload).sum::<usize>() as u64;
        self.disk.space().is_ok_and(|space| bytes + self.options.reserve_bytes / 2 < space.free)
    }

    fn install(&self, partition: PartitionId, head: &Head, parts: &[Part]) -> io::Result<()> {
        let bytes = write(&*self.disk, self.options.node, partition, head, parts)?;
        if !Mutant::CountsUnsyncedSnapshot.is_on() {
            self.disk.sync(File::NextSnapshot)?;
        }
        self.disk.rename(File::NextSnapshot, File::Snapshot(partition))?;
        self.disk.sync_directory()?;
        let purged = if Mutant::PurgeKeepsSnapshots.is_on() { CatalogVersion(u64::MAX) } else { head.purged };
        self.amend(|manifest| {
            manifest.snapshots.insert(partition, Saved { bytes, cut: head.cut, purged });
        })
    }

    fn remove(&self, partition: PartitionId) -> io::Result<()> {
        self.amend(|manifest| {
            manifest.snapshots.remove(&partition);
        })?;
        self.disk.remove(File::Snapshot(partition))
    }
}

/// Writes the next snapshot, and returns its length.
fn write(
    disk: &dyn Disk,
    node: NodeId,
    partition: PartitionId,
    head: &Head,
    parts: &[Part],
) -> io::Result<u64> {
    let link = Link { partition, ..Link::default() };
    let mut offset = manifest::create(disk, File::NextSnapshot, node)?;
    let mut bytes = Vec::new();
    record::encode(offset, link, head, &mut bytes)?;
    for part in parts {
        record::encode(offset + bytes.len() as u64, link, part, &mut bytes)?;
        disk.write(File::NextSnapshot, offset, &bytes)?;
        offset += bytes.len() as u64;
        bytes.clear();
    }
    Ok(offset)
}

/// Reads a partition's snapshot; none if it is missing or damaged.
pub(super) fn load(
    disk: &dyn Disk,
    partition: PartitionId,
    limits: &Limits,
    seed: u64,
) -> io::Result<Option<(Head, Dormant)>> {
    let file = File::Snapshot(partition);
    let first = record::read::<Head>(disk, file, FIRST_OFFSET)?;
    let Some((header, head)) = first.filter(|(header, _)| header.link.partition == partition) else {
        return Ok(None);
    };
    let mut offset = FIRST_OFFSET + header.length as u64;
    let mut outcome = Ok(());
    let parts = std::iter::from_fn(|| {
        let (header, part) =
            record::read(disk, file, offset).map_err(|error| outcome = Err(error)).ok()??;
        offset += header.length as u64;
        Some(part)
    });
    let Some(mut state) = Dormant::load(parts, limits, seed) else { return outcome.map(|()| None) };
    let committed = state.committed().seq;
    let follows = head.tail.iter().all(|entry| state.recover(Entry::clone(entry), committed));
    Ok(follows.then_some((head, state)))
}
