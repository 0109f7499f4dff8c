//! Tells new files from copies. While a log is copied or compressed, both forms are listed.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use embergrid_types::Offset;

use super::{Origin, Planner, rotations::Rotations};
use crate::files::{
    listing::{File, Place, tag},
    mark::Extent,
    registry::Registry,
    warnings::Finding,
};

/// The most files that a possible copy is compared with: the latest ones that begin alike.
const MAX_ORIGINALS: usize = 8;
/// The bytes that are compared before whole files are.
const SAMPLE_BYTES: u64 = 32 << 10;

impl<'a> Planner<'a> {
    /// Registers the copies among the free files, and returns the new files by id.
    pub(super) fn classify_unknown(&mut self, registry: &mut Registry) -> BTreeMap<u64, Origin> {
        let mut originals = BTreeMap::<u64, Vec<Arc<File>>>::new();
        for entry in registry.entries.values().filter(|entry| entry.mark.extent != Extent::Copy) {
            originals.entry(entry.mark.head).or_default().extend(entry.file.clone());
        }
        originals.values_mut().for_each(|files| files.sort_by_key(|file| file.modified));
        // A deleted file is soon let go, and a free one may then continue it.
        let deleted = originals.values().flatten().filter(|file| file.place == Place::Deleted);
        self.undecided.extend(deleted.map(|file| file.head));
        self.keep_copies(registry);
        let mut origins = BTreeMap::new();
        for file in self.wanted(originals.values().flatten(), registry.started_ms) {
            let alike = originals.get(&file.head).filter(|_| !file.is_lake());
            let has_returned = self.superseded.contains(&(file.head, tag(&file.path)));
            match self.is_copy(file, alike.filter(|_| !has_returned).map_or(&[], Vec::as_slice)) {
                Some(true) => _ = registry.add(file, Offset::ZERO, Extent::Copy),
                Some(false) if !self.undecided.contains(&file.head) => {
                    origins.insert(file.id, if alike.is_some() { Origin::Alike } else { Origin::New });
                    originals.entry(file.head).or_default().push(file.clone());
                }
                _ => {}
            }
        }
        origins
    }

    /// A copy stays one until it changes, even if it outlives its original.
    fn keep_copies(&mut self, registry: &mut Registry) {
        registry.entries.retain(|_, entry| {
            let mark = entry.mark;
            if mark.extent != Extent::Copy {
                return true;
            }
            entry.file = None;
            let Some(file) =
                self.free_file(mark.head, mark.inode).filter(|file| file.version == mark.version)
            else {
                return !self.listing.has_match;
            };
            self.claim(file);
            if file.place == Place::Listed && !self.undecided.contains(&file.head) {
                self.plan.findings.push(Finding::Copy(file.name.clone()));
            }
            true
        });
    }

    /// The free files that are to be read, each before its possible copies.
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
        files.sort_by_key(|file| (!file.is_plain(), Reverse(file.size), file.modified, &file.path));
        files
    }

    /// Whether all of a file's content is the beginning of another's.
    fn is_copy(&mut self, file: &Arc<File>, originals: &[Arc<File>]) -> Option<bool> {
        for original in originals.iter().rev().take(MAX_ORIGINALS) {
            let length = self.contents.length(file)?;
            if self.contents.length(original).is_none() {
                continue;
            }
            let mut agree = |upto| {
                Some(
                    self.contents.offset(file, Offset::ZERO, upto)?
                        == self.contents.offset(original, Offset::ZERO, upto)?,
                )
            };
            if agree(length.min(SAMPLE_BYTES))? && agree(length)? {
                return Some(true);
            }
        }
        Some(false)
    }
}
