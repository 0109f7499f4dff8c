//! Repair of files that are deleted or truncated while the node runs (protocol rule 45). The rows are in memory, so new snapshots
//! replace them.

use std::{collections::BTreeMap, io};

use embergrid_base::types::Timestamp;

use super::{File, Storage, manifest};

impl Storage {
    /// Looks for the files that a start would need, and returns those that are gone. Their partitions become
    /// [due](Storage::due_snapshot). To be called about once a second, by the thread that calls [`Storage::upkeep`].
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
        let sealed = manifest.segments.range(manifest.replay_from..written.segment());
        let sealed =
            sealed.map(|(number, sealed)| (File::Segment(*number), sealed.map_or(0, |sealed| sealed.bytes)));
        let snapshots = manifest.snapshots.keys().map(|partition| (File::Snapshot(*partition), 1));
        let expected = sealed.chain(snapshots).chain([(File::Manifest, 1)]);
        let mut lost: Vec<File> =
            expected.filter(|(file, bytes)| !has(*file, *bytes)).map(|(file, _)| file).collect();
        drop(manifest);
        // The next write brings a truncated segment back to its length, with zeros.
        let open = File::Segment(written.segment());
        if !has(open, written.offset()) || manifest::preamble(&*self.disk, open)?.is_none() {
            lost.push(open);
        }
        let mut log = self.log.lock();
        lost.retain(
            |file| !matches!(file, File::Snapshot(partition) if log.slot(*partition).chain.is_none()),
        );
        Ok(lost)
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
