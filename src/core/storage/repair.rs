//! Repair of files that are deleted or truncated while the node runs (protocol rule 45). The rows are in
//! memory, so new snapshots replace them.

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

/// The bytes at the end of the open segment that are compared from one look to the next.
const END_BYTES: u64 = 4 << 10;

/// Truncation detector for the open segment: its state between two checks.
#[derive(Debug, Default)]
pub(super) struct SegmentWatch {
    /// The end of the log at the last look, and the bytes before it.
    end: Option<(Lsn, Vec<u8>)>,
    /// The segments that have lost bytes while they were open, until recovery no longer needs them. Their
    /// length may not tell.
    broken: BTreeSet<u32>,
}

impl SegmentWatch {
    /// Whether the open segment still has the bytes with which it ended at the last look.
    fn has_kept_end(&mut self, disk: &dyn Disk, written: Lsn) -> bool {
        let read = |end: Lsn| {
            let length = end.offset().min(END_BYTES);
            disk.read(File::Segment(end.segment()), end.offset() - length, length as usize).ok()
        };
        let Some(bytes) = read(written) else { return false };
        let before = self.end.replace((written, bytes));
        before.is_none_or(|(end, bytes)| end.segment() != written.segment() || read(end) == Some(bytes))
    }
}

impl Storage {
    /// Looks for the files that a start would need, and returns those that are gone. Their partitions become
    /// [due](Storage::due_snapshot). To be called about once a second, by the thread that calls
    /// [`Storage::upkeep`].
    pub fn repair(&self, now: Timestamp) -> Vec<File> {
        if self.failure().is_some() {
            return Vec::new();
        }
        let lost = self.check(self.lost_files()).unwrap_or_default();
        // The open segment comes last, and has to be left before any snapshot is taken.
        for file in lost.iter().rev() {
            self.check(self.replace(*file, now));
        }
        lost
    }

    fn lost_files(&self) -> io::Result<Vec<File>> {
        let written = self.log.lock().written;
        // Under this lock no file comes or goes that the manifest names.
        let manifest = self.manifest.lock();
        let files: BTreeMap<File, u64> = self.disk.list()?.into_iter().collect();
        let has = |file: File, bytes: u64| files.get(&file).is_some_and(|length| *length >= bytes);
        let sealed = manifest.segments.range(manifest.recover_from..written.segment());
        let sealed =
            sealed.map(|(number, sealed)| (File::Segment(*number), sealed.map_or(0, |sealed| sealed.bytes)));
        let expected = sealed.chain([(File::Manifest, 1)]);
        let mut lost: Vec<File> =
            expected.filter(|(file, bytes)| !has(*file, *bytes)).map(|(file, _)| file).collect();
        let recover_from = manifest.recover_from;
        let mut short = manifest.snapshots.clone();
        drop(manifest);
        short.retain(|partition, saved| !has(File::Snapshot(*partition), saved.bytes));
        lost.extend(self.not_replaced(short).map(File::Snapshot));
        // The next write brings a truncated segment back to its length, with zeros.
        let open = File::Segment(written.segment());
        let is_whole = has(open, written.offset()) && manifest::preamble(&*self.disk, open)?.is_some();
        let mut watch = self.watch.lock();
        if !is_whole || !watch.has_kept_end(&*self.disk, written) {
            watch.broken.insert(written.segment());
        }
        watch.broken.retain(|number| *number >= recover_from);
        lost.retain(|file| file.segment().is_none_or(|number| !watch.broken.contains(&number)));
        lost.extend(watch.broken.iter().copied().map(File::Segment));
        Ok(lost)
    }

    /// Those of these snapshots that are still wanted and current. A new one, which may be shorter, gets its
    /// name before the manifest knows of it.
    fn not_replaced(&self, mut snapshots: BTreeMap<PartitionId, Saved>) -> impl Iterator<Item = PartitionId> {
        let mut log = self.log.lock();
        snapshots
            .retain(|partition, _| log.slot(*partition).chain.is_some() && log.slot(*partition).saving == 0);
        drop(log);
        let manifest = self.manifest.lock();
        snapshots.retain(|partition, saved| manifest.snapshots.get(partition) == Some(saved));
        snapshots.into_keys()
    }

    fn replace(&self, file: File, now: Timestamp) -> io::Result<()> {
        match file {
            File::Segment(number) => {
                if self.log.lock().written.segment() == number {
                    self.rotate(now)?;
                }
                for slot in &mut self.log.lock().slots {
                    slot.is_due |= slot.saving == 0 && slot.pin.is_some_and(|pin| pin.segment() <= number);
                }
            }
            File::Snapshot(partition) => {
                let mut log = self.log.lock();
                let slot = log.slot(partition);
                slot.is_due |= slot.saving == 0;
            }
            _ => self.manifest.lock().save(&*self.disk)?,
        }
        Ok(())
    }
}
