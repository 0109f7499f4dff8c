//! The second step of planning a listing: tells new files from copies.
//!
//! It looks at the *free* files, those that continue no known file. While a log is being copied or
//! compressed, both forms are listed, and reading both would repeat its records. So a file whose whole
//! content is the beginning of another file, its *original*, is registered as a copy and not read. Only files
//! with the same fingerprint (the hash of the first record) are compared.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use embergrid_types::Offset;

use super::{Kinship, Planner, rotations::Rotations};
use crate::files::{
    file_checkpoint::Extent,
    listing::{File, Place, tag},
    registry::Registry,
    warnings::Finding,
};

/// The most files that a possible copy is compared with: the latest ones that begin alike.
const MAX_ORIGINALS: usize = 8;
/// The number of bytes that are compared first, so that most differences show without reading whole files.
const SAMPLE_BYTES: u64 = 32 << 10;

impl<'a> Planner<'a> {
    /// Registers the copies among the free files, and returns the new files by id.
    pub(super) fn classify_unknown(&mut self, registry: &mut Registry) -> BTreeMap<u64, Kinship> {
        // The files that may have copies, by fingerprint, oldest first.
        let mut originals = BTreeMap::<u64, Vec<Arc<File>>>::new();
        for entry in registry.entries.values().filter(|entry| entry.file_checkpoint.extent != Extent::Copy) {
            let files = originals.entry(entry.file_checkpoint.fingerprint).or_default();
            if let Some(file) = &entry.file {
                files.push(file.clone());
            }
        }
        for files in originals.values_mut() {
            files.sort_by_key(|file| file.modified);
        }

        // The descriptor of a deleted file is soon closed, and a free file may then continue it.
        let deleted = originals.values().flatten().filter(|file| file.place == Place::Deleted);
        self.undecided.extend(deleted.map(|file| file.fingerprint));
        self.keep_copies(registry);

        let mut kinships = BTreeMap::new();
        for file in self.wanted(originals.values().flatten(), registry.started_ms) {
            // Only logs have copies: Parquet files and objects are identified by their paths.
            let alike = if file.is_lake() { None } else { originals.get(&file.fingerprint) };
            // Content that returns to its path after other content was there is a new version, and no copy.
            let has_returned = self.superseded.contains(&(file.fingerprint, tag(&file.path)));
            let candidates: &[Arc<File>] = match alike {
                Some(files) if !has_returned => files,
                _ => &[],
            };

            match self.is_copy(file, candidates) {
                Some(true) => {
                    registry.add(file, Offset::ZERO, Extent::Copy);
                }
                Some(false) if !self.undecided.contains(&file.fingerprint) => {
                    kinships.insert(file.id, if alike.is_some() { Kinship::Alike } else { Kinship::New });
                    originals.entry(file.fingerprint).or_default().push(file.clone());
                }
                // The file is left to a later listing.
                _ => {}
            }
        }
        kinships
    }

    /// Claims the files that are known as copies, and forgets the copies that have changed or gone. A copy
    /// stays one until it changes, even if it outlives its original.
    fn keep_copies(&mut self, registry: &mut Registry) {
        registry.entries.retain(|_, entry| {
            let file_checkpoint = entry.file_checkpoint;
            if file_checkpoint.extent != Extent::Copy {
                return true;
            }

            entry.file = None;
            let Some(file) = self
                .free_file(file_checkpoint.fingerprint, file_checkpoint.inode)
                .filter(|file| file.version == file_checkpoint.version)
            else {
                // If nothing matches at all, as on an empty mount point, the copy may only be out of sight.
                return !self.listing.has_match;
            };

            self.claim(file);
            if file.place == Place::Listed && !self.undecided.contains(&file.fingerprint) {
                self.plan.findings.push(Finding::Copy(file.name.clone()));
            }
            true
        });
    }

    /// The free files that are to be read: those that match the source's `path`, and the rotations that it
    /// has missed.
    fn wanted<'b>(
        &self,
        known: impl Iterator<Item = &'b Arc<File>>,
        started_ms: Option<i64>,
    ) -> Vec<&'a Arc<File>> {
        let (mut files, mut others): (Vec<_>, Vec<_>) =
            self.free.values().copied().partition(|file| file.is_wanted);
        others.retain(|file| self.listing.log_of(file).is_some());
        if !others.is_empty() {
            let rotations = Rotations::new(self.listing, known.map(|file| &**file), started_ms);
            files.extend(others.into_iter().filter(|file| rotations.was_missed(file)));
        }

        // An original must come before its possible copies: plain before compressed, and long before short.
        files.sort_by_key(|file| (!file.is_plain(), Reverse(file.size), file.modified, &file.path));
        files
    }

    /// Whether all of a file's content is the beginning of one of `originals`. Returns `None` if that cannot
    /// be told now, because a file cannot be read.
    fn is_copy(&mut self, file: &Arc<File>, originals: &[Arc<File>]) -> Option<bool> {
        for original in originals.iter().rev().take(MAX_ORIGINALS) {
            let length = self.contents.length(file)?;
            if self.contents.length(original).is_none() {
                continue;
            }

            let mut agree = |upto| {
                let in_file = self.contents.offset(file, Offset::ZERO, upto)?;
                let in_original = self.contents.offset(original, Offset::ZERO, upto)?;
                Some(in_file == in_original)
            };
            if agree(length.min(SAMPLE_BYTES))? && agree(length)? {
                return Some(true);
            }
        }
        Some(false)
    }
}
