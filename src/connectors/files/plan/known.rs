//! Finds the file of each entry.

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeSet,
    sync::Arc,
};

use embergrid_catalog::MAX_FINISHED_FILES;
use embergrid_types::Offset;

use super::{Losses, Planner};
use crate::files::{
    framing::Checksum,
    listing::{File, Place, tag},
    mark::{Extent, Mark},
    registry::{Entry, Registry},
    warnings::Finding,
};

/// A file up to this length is verified in full after each append.
const SHORT_BYTES: u64 = 256 << 10;
/// The most files that are tried as the successor of one.
const MAX_CANDIDATES: usize = 64;
/// The longest wait for a possible successor that cannot be read, as while it is compressed.
pub(super) const DOUBT_US: u64 = 5_000_000;
/// The time for which a file is remembered after it has gone.
pub(super) const MEMORY_US: u64 = 60_000_000;

impl<'a> Planner<'a> {
    pub(super) fn locate_known(&mut self, registry: &mut Registry) {
        let mut entries: Vec<_> =
            registry.entries.values_mut().filter(|entry| entry.mark.extent != Extent::Copy).collect();
        self.note_superseded(&mut entries);
        // A rewritten file has two entries with its inode, and belongs to the later one.
        entries.sort_by_key(|entry| {
            (entry.file.is_none(), entry.mark.is_absent, Reverse(entry.split.as_ref().map(|split| split.id)))
        });
        let known = entries.len();
        entries.retain_mut(|entry| !self.find_same(entry));
        entries.sort_by_key(|entry| Reverse(entry.position()));
        entries.retain_mut(|entry| !self.find_successor(entry));
        let are_all_gone = entries.len() == known;
        for entry in entries {
            if entry.missing_us.is_none() && !entry.mark.is_absent {
                self.undecided.insert(entry.mark.head);
                self.plan.is_in_doubt = true;
            } else if self.find_short_copy(entry).is_some() {
                continue;
            } else {
                self.miss(entry);
                self.report_gap(entry, are_all_gone);
            }
            entry.missing_us.get_or_insert(self.now_us);
        }
    }

    fn note_superseded(&mut self, entries: &mut [&mut Entry]) {
        let taken: BTreeSet<_> =
            entries.iter().filter(|entry| !entry.has_gone()).map(|entry| entry.mark.path).collect();
        for entry in entries {
            let Mark { head, path, extent, .. } = entry.mark;
            entry.is_superseded = entry.has_gone()
                && extent != Extent::Unread
                && (entry.is_superseded || taken.contains(&path));
            self.superseded.extend(entry.is_superseded.then_some((head, path)));
        }
    }

    /// Tries the file with the entry's inode, or a lake file's path. Returns whether the search is over.
    fn find_same(&mut self, entry: &mut Entry) -> bool {
        let earlier = entry.file.take();
        let Some(file) = self.free_file(entry.mark.head, entry.mark.inode) else { return false };
        if self.find_replacement(entry, file).is_some() {
            return true;
        }
        let is_append = earlier.is_some_and(|earlier| file.extends(&earlier)) && file.size > SHORT_BYTES;
        let from = if is_append { entry.anchor } else { Offset::ZERO };
        let is_unchanged = file.version == entry.mark.version;
        match if is_unchanged { Some(true) } else { self.continues(entry, file, from) } {
            Some(false) => return false,
            Some(true) => {
                if !is_unchanged && entry.mark.is_absent {
                    self.report_continued(entry, file);
                }
                self.bind(entry, file);
            }
            None => {
                self.claim(file);
                self.undecided.insert(file.head);
            }
        }
        true
    }

    /// Turns from a deleted file that is read to a longer one at its path, as rsync leaves it, without
    /// waiting for late writes.
    fn find_replacement(&mut self, entry: &mut Entry, file: &File) -> Option<()> {
        if file.place != Place::Deleted
            || file.version != entry.mark.version
            || entry.mark.extent == Extent::Unread
        {
            return None;
        }
        let new = self
            .candidates(entry)
            .into_iter()
            .find(|new| new.place == Place::Listed && new.path == file.path)?;
        self.continues(entry, new, Offset::ZERO)?.then(|| self.bind(entry, new))
    }

    fn continues(&mut self, entry: &Entry, file: &Arc<File>, from: Offset) -> Option<bool> {
        let is_at_path = file.place == Place::Listed && tag(&file.path) == entry.mark.path;
        let position = entry.position();
        if entry.is_superseded && is_at_path || file.is_lake() && position == Offset::ZERO {
            return Some(false);
        }
        match self.contents.length(file)?.cmp(&position.major) {
            Ordering::Less => Some(false),
            Ordering::Greater if is_at_path && !file.is_plain() && position > Offset::ZERO => {
                self.has_line_break(file, position)
            }
            _ => Some(self.contents.offset(file, from, position.major)? == position),
        }
    }

    /// Whether a file has the content up to an offset, with a line break just before or after it. The last
    /// record of an object or a compressed file needs none, so a longer version may have changed that record.
    fn has_line_break(&mut self, file: &Arc<File>, position: Offset) -> Option<bool> {
        let append = |offset, byte| {
            let mut checksum = Checksum::at(offset);
            checksum.update(&[byte]);
            checksum.offset()
        };
        let mut offset_at = |upto| self.contents.offset(file, Offset::ZERO, upto);
        Some(
            append(offset_at(position.major.saturating_sub(1))?, b'\n') == position
                || [append(position, b'\n'), append(position, b'\r')]
                    .contains(&offset_at(position.major + 1)?),
        )
    }

    /// The free files with the entry's fingerprint, likeliest first.
    fn candidates(&self, entry: &Entry) -> Vec<&'a Arc<File>> {
        let head = entry.mark.head;
        let mut files: Vec<_> =
            self.free.range((head, 0, 0)..=(head, u32::MAX, u64::MAX)).map(|(_, file)| *file).collect();
        files.sort_by_key(|file| Reverse((file.place, tag(&file.path) == entry.mark.path, file.modified)));
        files.truncate(MAX_CANDIDATES);
        files
    }

    /// Tries the other files with the entry's fingerprint. Returns whether the search is over for this
    /// listing.
    fn find_successor(&mut self, entry: &mut Entry) -> bool {
        let mut is_unsure = self.listing.unreadable.contains(&entry.mark.inode);
        for file in self.candidates(entry) {
            match self.continues(entry, file, Offset::ZERO) {
                Some(true) => {
                    let is_rotation = !file.is_plain() || self.is_truncated(entry, file);
                    let is_expected =
                        !entry.mark.is_absent && (is_rotation || tag(&file.path) == entry.mark.path);
                    if !is_expected {
                        self.report_continued(entry, file);
                    }
                    self.bind(entry, file);
                    return true;
                }
                Some(false) => {}
                None => {
                    self.claim(file);
                    is_unsure = true;
                }
            }
        }
        let waits = is_unsure
            && !entry.mark.is_absent
            && self.losses == Losses::Report
            && self.now_us < *entry.missing_us.get_or_insert(self.now_us) + DOUBT_US;
        self.undecided.extend(waits.then_some(entry.mark.head));
        waits
    }

    /// Whether the entry's inode is still at its path, while `copy` is another file.
    fn is_truncated(&self, entry: &Entry, copy: &File) -> bool {
        let Mark { path, inode, .. } = entry.mark;
        copy.inode != inode && self.listing.paths.get(&path).is_some_and(|(_, present)| *present == inode)
    }

    /// Finds a copy that lacks the last records that were read, since they were written after it was made.
    fn find_short_copy(&mut self, entry: &mut Entry) -> Option<()> {
        let is_copy =
            |file: &&Arc<File>| self.copies.contains(&file.version) || self.is_truncated(entry, file);
        let file = self.candidates(entry).into_iter().find(is_copy).filter(|_| !entry.mark.is_absent)?;
        let length = self.contents.length(file).filter(|length| *length < entry.position().major)?;
        let end = self.contents.offset(file, Offset::ZERO, entry.mark.end.major)?;
        if length >= entry.mark.end.major && end != entry.mark.end {
            return None;
        }
        (entry.mark.end, entry.anchor) = (end, Offset::ZERO);
        if let Some(split) = &mut entry.split {
            (split.furthest, split.is_cut) = (end, true);
        }
        if !self.copies.contains(&file.version) {
            self.report_continued(entry, file);
        }
        self.bind(entry, file);
        Some(())
    }

    fn report_continued(&mut self, entry: &Entry, file: &File) {
        let bytes = entry.position().major;
        self.plan
            .findings
            .extend((file.is_wanted && bytes > 0).then(|| Finding::Continued(file.name.clone(), bytes)));
    }

    fn bind(&mut self, entry: &mut Entry, file: &Arc<File>) {
        let Mark { version, end, extent, .. } = entry.mark;
        let extent = match extent {
            _ if version != file.version && self.contents.length(file) == Some(end.major) => Extent::Read,
            _ if version != file.version => Extent::Unread,
            Extent::Tail if file.is_complete => Extent::Unread,
            extent => extent,
        };
        (entry.mark, entry.file, entry.missing_us) = (Mark::new(file, end, extent), Some(file.clone()), None);
        entry.is_unaccounted = false;
        if file.place == Place::Moved {
            entry.mark.path = 0;
        }
        if let Some(split) = &mut entry.split {
            split.farewell = None;
        }
        self.claim(file);
    }

    /// Handles an entry that no file continues. A split with unread records stays open: it is the durable
    /// record of the loss.
    fn miss(&mut self, entry: &mut Entry) {
        if let Some(split) = &mut entry.split
            && let Some(mark) = split.farewell.take()
        {
            (entry.mark, split.is_cut) = (mark, true);
        }
        let Mark { head, inode, path, extent, is_absent, .. } = entry.mark;
        let new_version = self.free_file(head, inode).filter(|file| file.is_lake());
        if let Some(file) = new_version.filter(|_| extent == Extent::Read && !is_absent) {
            match self.losses {
                Losses::Report => self.plan.findings.push(Finding::Changed(file.name.clone())),
                Losses::Accept => entry.mark.version = file.version,
            }
            return self.claim(file);
        }
        if !is_absent {
            let replaced = self.listing.paths.get(&path).map(|(path, _)| path);
            let replaced =
                replaced.or(new_version.map(|file| &file.name).filter(|_| entry.position() > Offset::ZERO));
            entry.is_unaccounted &= replaced.is_none();
            self.plan.findings.extend(replaced.cloned().map(Finding::Replaced));
        }
        entry.mark.is_absent = true;
        let position = entry.position();
        match &mut entry.split {
            _ if extent != Extent::Unread => {}
            Some(split) if new_version.is_none() && self.losses == Losses::Report => {
                self.plan.findings.push(Finding::Lost(split.name.clone()));
            }
            split => {
                // No version was read to its end, so a file that returns is examined again.
                entry.mark = Mark { version: 0, end: position, extent: Extent::Read, ..entry.mark };
                split.iter_mut().for_each(|split| split.is_cut = true);
            }
        }
    }

    /// Reports a finished log that went while no task held it. Retention deletes the oldest rotations first,
    /// so a rotation counts only if no known file is left.
    fn report_gap(&mut self, entry: &mut Entry, are_all_gone: bool) {
        if !self.listing.is_blind()
            && std::mem::take(&mut entry.is_unaccounted)
            && entry.split.is_none()
            && (entry.mark.is_active || are_all_gone)
        {
            self.plan.findings.push(Finding::Gap);
        }
    }

    /// Forgets the files that have gone, unless they may only be out of sight.
    pub(super) fn forget(&self, registry: &mut Registry) {
        let is_crowded = registry.entries.len() > MAX_FINISHED_FILES;
        let is_blind = self.listing.is_blind();
        registry.entries.retain(|_, entry| {
            let is_gone = entry.mark.is_absent && entry.split.is_none();
            let is_recent = entry.missing_us.is_none_or(|since_us| self.now_us < since_us + MEMORY_US);
            !is_gone
                || !is_crowded
                    && (is_recent || is_blind || self.listing.unreadable.contains(&entry.mark.inode))
        });
    }
}
