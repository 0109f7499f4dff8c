//! Tells new files from copies. While a log is copied or compressed, both forms are listed.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Origin, Planner};
use crate::files::{
    listing::{File, Place, log_order, stem, tag},
    mark::Extent,
    registry::Registry,
    warnings::Finding,
};
use embergrid_base::types::Offset;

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
        for file in self.wanted(originals.values().flatten()) {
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
    ///
    /// These include rotated logs that `path` does not match, if they follow a known one: they came and went between two listings.
    fn wanted<'b>(&self, known: impl Iterator<Item = &'b Arc<File>>) -> Vec<&'a Arc<File>> {
        let unmatched = self.free.values().filter(|file| !file.is_wanted).map(|file| stem(&file.path));
        let stems: BTreeSet<_> =
            unmatched.filter(|stem| self.listing.paths.contains_key(&tag(stem))).collect();
        let mut known: Vec<_> = known.filter(|file| stems.contains(stem(&file.path))).collect();
        known.sort_by_key(|file| Reverse(log_order(&file.path)));
        let mut oldest = BTreeMap::new();
        oldest.extend(known.into_iter().map(|file| (stem(&file.path), file)));
        let follows = |file: &File| {
            let oldest = oldest.get(stem(&file.path));
            oldest.is_some_and(|oldest| {
                oldest.modified <= file.modified && log_order(&oldest.path) < log_order(&file.path)
            })
        };
        let mut files: Vec<_> =
            self.free.values().copied().filter(|file| file.is_wanted || follows(file)).collect();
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
