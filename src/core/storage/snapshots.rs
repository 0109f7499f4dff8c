//! Snapshots of partitions (protocol rule 38), and the other [`Task`]s that wait for the disk.
//!
//! A snapshot is the state of one replica as of one address in the log, its *cut*. Recovery then needs none
//! of the partition's earlier records, so snapshots bound both the length of the log and the time of a
//! recovery. The worker takes a snapshot in memory, and another thread writes it with [`Storage::run`].
//!
//! A snapshot file has a [`Head`], followed by the same [`Part`]s that a primary sends to fill a new replica.
//! It is written under a temporary name. It counts only when it and the log before it are synced, and only
//! then is that part of the log released.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{io, sync::Arc};

use embergrid_base::mutant::Mutant;
use embergrid_types::{CatalogVersion, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

use super::{
    Disk, File, Storage,
    chain::Chain,
    log::Log,
    manifest::{self, FIRST_OFFSET, Saved},
    record::{self, ChainLink, Lsn},
};
use crate::partition::{Dormant, Entry, Limits, Part, Receipt, Snapshot};

/// Work that waits for the disk. Tasks are run one at a time, those of one partition in order.
#[derive(Debug)]
pub struct Task {
    partition: PartitionId,
    work: Work,
    /// The confirmation that the replica waits for, if it does.
    receipt: Option<Receipt>,
}

#[derive(Debug)]
enum Work {
    /// Sync the log.
    Sync,
    /// Write a snapshot of the partition.
    Save(Head, Vec<Part>),
    /// Remove the partition's snapshot.
    Remove,
}

/// The first record of a snapshot, which ties it to the log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Head {
    /// The snapshot covers every record before this address.
    pub(super) cut: Lsn,
    /// The partition's linked list of records as of the cut. Recovery continues it.
    pub(super) chain: Chain,
    /// The entries that were logged, but not yet committed.
    tail: Vec<Arc<Entry>>,
    /// The last *purge* that the snapshot has applied. A purge removes erased data, so it replaces all older
    /// snapshots.
    purged: CatalogVersion,
}

impl Task {
    pub(super) fn sync(partition: PartitionId, receipt: Receipt) -> Self {
        Task { partition, work: Work::Sync, receipt: Some(receipt) }
    }

    pub(super) fn remove(partition: PartitionId) -> Self {
        Task { partition, work: Work::Remove, receipt: None }
    }

    /// The task that saves a snapshot taken at the current end of the log. Returns `None` if nothing of the
    /// partition is logged.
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

    /// The partition that the task is for.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The receipt to hand to the worker once the task is done.
    pub fn receipt(&self) -> Option<(PartitionId, Receipt)> {
        Some((self.partition, self.receipt?))
    }
}

impl Storage {
    /// Runs a task. Returns false if it has to be run again later, because the disk is full or has failed.
    pub fn run(&self, task: &Task) -> bool {
        if self.failure().is_some() {
            return false;
        }

        let Task { partition, work, receipt } = task;
        match work {
            Work::Sync => self.sync(),
            Work::Remove => self.check(self.remove_snapshot(*partition)).is_some(),
            Work::Save(head, parts) => {
                // A snapshot that fails is tried again only if a replica waits for it. Otherwise it is given
                // up, so that its rows can be freed.
                let is_obsolete = self.is_obsolete(*partition, head);
                let is_done = is_obsolete || self.save(*partition, head, parts) || receipt.is_none();
                if is_done {
                    self.log.lock().slot(*partition).saving -= 1;
                }
                is_done
            }
        }
    }

    /// The partition whose snapshot is to be renewed next, if any is due.
    pub fn due_snapshot(&self) -> Option<PartitionId> {
        let log = self.log.lock();
        if log.is_closed {
            return None;
        }
        let candidates = (0..)
            .map(PartitionId)
            .zip(&log.slots)
            .filter(|(_, slot)| slot.chain.is_some() && slot.saving == 0);

        // First comes a partition that has lost a file.
        if let Some((partition, _)) = candidates.clone().find(|(_, slot)| slot.is_due) {
            return Some(partition);
        }

        let oldest_pin =
            candidates.clone().filter_map(|(partition, slot)| Some((slot.pin?, partition))).min();
        let purged: Vec<_> = candidates.map(|(partition, slot)| (partition, slot.purged)).collect();
        let horizon = log.horizon;
        drop(log);

        // Then one that has applied a purge since its snapshot, which may still contain the erased data.
        if let Some(partition) = self.unpurged_snapshot(purged) {
            return Some(partition);
        }

        // Then the one that *pins* the oldest segment, by needing it for its recovery. It is due if that
        // segment is to be purged, or the log from there on is too long. A partition that was not written
        // since its snapshot pins no segment.
        let (pin, partition) = oldest_pin?;
        let free_bytes = self.disk.space().ok()?.free;
        let manifest = self.manifest.lock();
        let max_log_bytes = self.options.recovery_bytes.max(2 * manifest.snapshot_bytes()).min(free_bytes);
        let is_due = pin.segment() <= horizon.segment || manifest.log_bytes(pin.segment()) > max_log_bytes;
        is_due.then_some(partition)
    }

    /// Whether the replica was discarded, or has begun another chain, since this snapshot was taken.
    fn is_obsolete(&self, partition: PartitionId, head: &Head) -> bool {
        let mut log = self.log.lock();
        log.slot(partition).chain.as_ref().is_none_or(|chain| chain.first != head.chain.first)
    }

    /// Writes a snapshot, and releases the log before its cut. Returns whether it has succeeded.
    fn save(&self, partition: PartitionId, head: &Head, parts: &[Part]) -> bool {
        let has_space = self.has_space_for(parts);
        self.log.lock().lacks_space = !has_space;

        // A snapshot is valid only once the log before it is synced too.
        let is_saved = has_space && self.sync() && self.check(self.install(partition, head, parts)).is_some();
        if !is_saved {
            self.check(self.disk.remove(File::NextSnapshot));
            return false;
        }

        // From now on, recovery needs only the records that were appended since the snapshot was taken.
        let mut log = self.log.lock();
        let slot = log.slot(partition);
        let has_later_records =
            slot.chain.as_ref().is_some_and(|chain| chain.last.max(slot.last_commit) >= head.cut);
        slot.pin = has_later_records.then_some(head.cut);
        slot.held = None;
        true
    }

    /// Whether a snapshot fits on the disk. It must leave half of the reserved space to the log.
    fn has_space_for(&self, parts: &[Part]) -> bool {
        let bytes = parts.iter().map(Part::payload).sum::<usize>() as u64;
        self.disk.space().is_ok_and(|space| bytes + self.options.reserve_bytes / 2 < space.free)
    }

    /// Replaces the partition's snapshot file atomically, and then records that in the manifest.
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

    fn remove_snapshot(&self, partition: PartitionId) -> io::Result<()> {
        // The manifest changes first: after a crash, a file that it lists and that is missing would be
        // damage.
        self.amend(|manifest| {
            manifest.snapshots.remove(&partition);
        })?;
        self.disk.remove(File::Snapshot(partition))
    }
}

/// Writes a snapshot under the temporary name, and returns its length in bytes.
fn write(
    disk: &dyn Disk,
    node: NodeId,
    partition: PartitionId,
    head: &Head,
    parts: &[Part],
) -> io::Result<u64> {
    let link = ChainLink { partition, ..ChainLink::default() };
    let mut offset = manifest::create(disk, File::NextSnapshot, node)?;

    // The head is written together with the first part, which every snapshot has.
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

/// Reads a partition's snapshot. Returns `None` if it is missing, damaged, or that of another partition.
pub(super) fn load(
    disk: &dyn Disk,
    partition: PartitionId,
    limits: &Limits,
    seed: u64,
) -> io::Result<Option<(Head, Dormant)>> {
    let file = File::Snapshot(partition);
    let Some((header, head)) = record::read::<Head>(disk, file, FIRST_OFFSET)? else { return Ok(None) };
    if header.link.partition != partition {
        return Ok(None);
    }

    // The parts are read one at a time. An I/O error ends them as damage does, and is returned afterwards.
    let mut offset = FIRST_OFFSET + header.length as u64;
    let mut read_error = None;
    let parts = std::iter::from_fn(|| match record::read::<Part>(disk, file, offset) {
        Ok(Some((header, part))) => {
            offset += header.length as u64;
            Some(part)
        }
        Ok(None) => None,
        Err(error) => {
            read_error = Some(error);
            None
        }
    });
    let Some(mut state) = Dormant::load(parts, limits, seed) else {
        return match read_error {
            Some(error) => Err(error),
            None => Ok(None),
        };
    };

    // The entries of the tail are appended, and stay uncommitted.
    let committed = state.committed().seq;
    for entry in &head.tail {
        if !state.recover(Entry::clone(entry), committed) {
            return Ok(None);
        }
    }
    Ok(Some((head, state)))
}
