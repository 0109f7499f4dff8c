//! Repair of files that are deleted or truncated while the node runs, for example by a script that cleans up
//! logs (protocol rule 45).
//!
//! Nothing is lost at that moment, because the rows are in memory, but the next start would find damage. So
//! the directory is compared with the manifest, its list of the required files, at regular intervals. Every
//! partition that needs a lost file gets a new snapshot, after which recovery no longer needs that file.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use embergrid_types::{PartitionId, Timestamp};

use super::{
    Disk, File, Storage,
    manifest::{self, Saved},
    record::Lsn,
};

/// The bytes at the end of the open segment that are compared from one check to the next.
const END_BYTES: u64 = 4 << 10;

/// Truncation detector for the open segment: its state between two checks.
///
/// The length of the file does not tell, because the next write extends a truncated segment again, with
/// zeros.
#[derive(Debug, Default)]
pub(super) struct SegmentWatch {
    /// The end of the log at the last check, and the bytes before it.
    end: Option<(Lsn, Vec<u8>)>,
    /// The segments that have lost bytes while they were open. Each is listed until recovery no longer needs
    /// it.
    broken: BTreeSet<u32>,
}

impl SegmentWatch {
    /// Whether the open segment still has the bytes with which it ended at the last check. Remembers its
    /// present end, `written`, for the next check.
    fn has_kept_end(&mut self, disk: &dyn Disk, written: Lsn) -> bool {
        let Some(bytes) = read_before(disk, written) else { return false };
        match self.end.replace((written, bytes)) {
            Some((old_end, old_bytes)) if old_end.segment() == written.segment() => {
                read_before(disk, old_end) == Some(old_bytes)
            }
            _ => true,
        }
    }
}

/// Reads up to [`END_BYTES`] of a segment that end at `end`. Returns `None` after any error.
fn read_before(disk: &dyn Disk, end: Lsn) -> Option<Vec<u8>> {
    let length = end.offset().min(END_BYTES);
    disk.read(File::Segment(end.segment()), end.offset() - length, length as usize).ok()
}

impl Storage {
    /// Looks for the files that a start would need, and returns those that are gone or truncated. Snapshots
    /// of their partitions become [due](Storage::due_snapshot). To be called about once a second, by the
    /// thread that calls [`Storage::upkeep`].
    pub fn repair(&self, now: Timestamp) -> Vec<File> {
        if self.failure().is_some() {
            return Vec::new();
        }

        // The open segment is listed last. It is handled first, because the log has to leave it before any
        // snapshot is taken.
        let lost = self.check(self.lost_files()).unwrap_or_default();
        for file in lost.iter().rev() {
            self.check(self.replace(*file, now));
        }
        lost
    }

    /// The required files that are missing or have lost bytes. If the open segment is among them, it is the
    /// last.
    fn lost_files(&self) -> io::Result<Vec<File>> {
        let written = self.log.lock().written;

        // While this lock is held, no file that the manifest names is added or removed.
        let manifest = self.manifest.lock();
        let files: BTreeMap<File, u64> = self.disk.list()?.into_iter().collect();
        let has_bytes = |file: File, bytes: u64| files.get(&file).is_some_and(|length| *length >= bytes);

        let mut lost = Vec::new();
        for (number, sealed) in manifest.segments.range(manifest.recover_from..written.segment()) {
            let segment = File::Segment(*number);
            if !has_bytes(segment, sealed.map_or(0, |sealed| sealed.bytes)) {
                lost.push(segment);
            }
        }
        if !has_bytes(File::Manifest, 1) {
            lost.push(File::Manifest);
        }

        let recover_from = manifest.recover_from;
        let mut short_snapshots = manifest.snapshots.clone();
        drop(manifest);
        short_snapshots.retain(|partition, saved| !has_bytes(File::Snapshot(*partition), saved.bytes));
        lost.extend(self.current_snapshots(short_snapshots).map(File::Snapshot));

        // The next write brings a truncated segment back to its length, so its first and last bytes are
        // checked too.
        let open = File::Segment(written.segment());
        let is_whole = has_bytes(open, written.offset()) && manifest::preamble(&*self.disk, open)?.is_some();
        let mut watch = self.watch.lock();
        if !is_whole || !watch.has_kept_end(&*self.disk, written) {
            watch.broken.insert(written.segment());
        }
        watch.broken.retain(|number| *number >= recover_from);

        // The broken segments go to the end of the list, and must not appear twice.
        lost.retain(|file| file.segment().is_none_or(|number| !watch.broken.contains(&number)));
        lost.extend(watch.broken.iter().copied().map(File::Segment));
        Ok(lost)
    }

    /// Selects the snapshots that are still wanted, and are not being replaced. A new snapshot gets its name
    /// before the manifest knows of it, so one that is shorter would look like a truncated file.
    fn current_snapshots(
        &self,
        mut snapshots: BTreeMap<PartitionId, Saved>,
    ) -> impl Iterator<Item = PartitionId> {
        let mut log = self.log.lock();
        snapshots.retain(|partition, _| {
            let slot = log.slot(*partition);
            slot.chain.is_some() && slot.saving == 0
        });
        drop(log);

        // A save may have finished since the caller has read the manifest.
        let manifest = self.manifest.lock();
        snapshots.retain(|partition, saved| manifest.snapshots.get(partition) == Some(saved));
        snapshots.into_keys()
    }

    /// Writes a lost manifest again, or requests the snapshots that make a lost file unnecessary.
    fn replace(&self, file: File, now: Timestamp) -> io::Result<()> {
        match file {
            File::Segment(number) => {
                let is_open = self.log.lock().written.segment() == number;
                if is_open {
                    self.rotate(now)?;
                }

                for slot in &mut self.log.lock().slots {
                    // The pin is the first record of the log that the partition's recovery needs.
                    let needs_segment = slot.pin.is_some_and(|pin| pin.segment() <= number);
                    if needs_segment && slot.saving == 0 {
                        slot.is_due = true;
                    }
                }
            }
            File::Snapshot(partition) => {
                let mut log = self.log.lock();
                let slot = log.slot(partition);
                if slot.saving == 0 {
                    slot.is_due = true;
                }
            }
            _ => self.manifest.lock().save(&*self.disk)?,
        }
        Ok(())
    }
}
