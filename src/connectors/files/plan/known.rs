//! The first step of planning a listing of a file source: finds the listed file that continues each known
//! one, so that reading goes on where it stopped even if a log was rotated.
//!
//! An [`Entry`] of the registry stands for a known file. It has the file's checkpoint: its fingerprint
//! (`head`, the hash of the first record), its inode and path, and the offset at which reading stopped, which
//! consists of a length (`major`) and a checksum. While the file is being read, the entry also has an open
//! *split*, under which the cluster tracks its progress. A listed file *continues* the entry if fingerprint
//! and checksum agree. A file is *free* until an entry has claimed it.
//!
//! The search tries, in this order:
//!
//! 1. The file with the same inode, which covers appends and renames.
//! 2. Any other free file with the same fingerprint, which covers `copytruncate`, compression and rsync.
//! 3. A copy that was made shortly before reading stopped, and so lacks the last records.
//!
//! A listing can miss a file that is being renamed, so the third step waits for a second listing. If that
//! step fails too, the file counts as absent, and any loss of records is reported.

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeSet,
    sync::Arc,
};

use embergrid_catalog::MAX_FINISHED_FILES;
use embergrid_types::Offset;

use super::{Losses, Planner};
use crate::files::{
    file_checkpoint::{Extent, FileCheckpoint},
    framing::Checksum,
    listing::{File, Place, tag},
    registry::{Entry, Registry},
    warnings::Finding,
};

/// A file up to this length is verified in full after each append.
const SHORT_BYTES: u64 = 256 << 10;
/// The most files that are tried as the successor of one.
const MAX_CANDIDATES: usize = 64;
/// The longest wait for a possible successor that cannot be read, for example because it is still being
/// compressed.
pub(super) const DOUBT_US: u64 = 5_000_000;
/// The time for which a file is remembered after it has gone.
pub(super) const MEMORY_US: u64 = 60_000_000;

impl<'a> Planner<'a> {
    /// Binds each entry to the file that continues it, and handles the entries that have none.
    pub(super) fn locate_known(&mut self, registry: &mut Registry) {
        let mut entries: Vec<_> = registry
            .entries
            .values_mut()
            .filter(|entry| entry.file_checkpoint.extent != Extent::Copy)
            .collect();
        self.note_superseded(&mut entries);

        // A rewritten file has two entries with its inode, and belongs to the later one.
        entries.sort_by_key(|entry| {
            (
                entry.file.is_none(),
                entry.file_checkpoint.is_absent,
                Reverse(entry.split.as_ref().map(|split| split.id)),
            )
        });
        let known_count = entries.len();
        entries.retain_mut(|entry| !self.find_same(entry));

        // If a file continues several entries, it goes to the one that was read furthest.
        entries.sort_by_key(|entry| Reverse(entry.position()));
        entries.retain_mut(|entry| !self.find_successor(entry));

        let are_all_gone = entries.len() == known_count;
        for entry in entries {
            let is_first_miss = entry.missing_us.is_none() && !entry.file_checkpoint.is_absent;
            if is_first_miss {
                self.undecided.insert(entry.file_checkpoint.fingerprint);
                self.plan.is_in_doubt = true;
            } else if self.find_short_copy(entry) {
                continue;
            } else {
                self.miss(entry);
                self.report_gap(entry, are_all_gone);
            }
            entry.missing_us.get_or_insert(self.now_us);
        }
    }

    /// Marks as superseded the entries whose file was read and has gone, and whose path another entry has
    /// taken.
    fn note_superseded(&mut self, entries: &mut [&mut Entry]) {
        let taken_paths: BTreeSet<_> = entries
            .iter()
            .filter(|entry| !entry.has_gone())
            .map(|entry| entry.file_checkpoint.path)
            .collect();
        for entry in entries {
            let FileCheckpoint { fingerprint, path, extent, .. } = entry.file_checkpoint;
            entry.is_superseded = entry.has_gone()
                && extent != Extent::Unread
                && (entry.is_superseded || taken_paths.contains(&path));
            if entry.is_superseded {
                self.superseded.insert((fingerprint, path));
            }
        }
    }

    /// Tries the file with the entry's inode, or with its path for a lake file (Parquet, or an object in a
    /// bucket). Returns whether the search is over.
    fn find_same(&mut self, entry: &mut Entry) -> bool {
        let earlier = entry.file.take();
        let Some(file) = self.free_file(entry.file_checkpoint.fingerprint, entry.file_checkpoint.inode)
        else {
            return false;
        };
        if self.find_replacement(entry, file) {
            return true;
        }

        // A busy log grows between any two listings. If it is long, only the records that were read last are
        // verified, and not the whole file each time.
        let is_long_append = earlier.is_some_and(|earlier| file.extends(&earlier)) && file.size > SHORT_BYTES;
        let from = if is_long_append { entry.anchor } else { Offset::ZERO };
        let is_unchanged = file.version == entry.file_checkpoint.version;
        let continues = if is_unchanged { Some(true) } else { self.continues(entry, file, from) };

        match continues {
            Some(false) => return false,
            Some(true) => {
                if !is_unchanged && entry.file_checkpoint.is_absent {
                    self.report_continued(entry, file);
                }
                self.bind(entry, file);
            }
            // The file cannot be read now. It is claimed, so that it is not taken for a new one.
            None => {
                self.claim(file);
                self.undecided.insert(file.fingerprint);
            }
        }
        true
    }

    /// Moves an entry from a deleted file that is fully read to a longer file at the same path, as rsync
    /// leaves it. It does not wait for late writes to the deleted file. Returns whether the entry was moved.
    fn find_replacement(&mut self, entry: &mut Entry, file: &File) -> bool {
        if file.place != Place::Deleted
            || file.version != entry.file_checkpoint.version
            || entry.file_checkpoint.extent == Extent::Unread
        {
            return false;
        }

        let is_at_same_path = |other: &&Arc<File>| other.place == Place::Listed && other.path == file.path;
        let Some(replacement) = self.candidates(entry).into_iter().find(is_at_same_path) else {
            return false;
        };
        if self.continues(entry, replacement, Offset::ZERO) != Some(true) {
            return false;
        }
        self.bind(entry, replacement);
        true
    }

    /// Whether `file` begins with the content that was read for `entry`. The bytes before `from` are taken on
    /// trust. Returns `None` if the file cannot be read now.
    fn continues(&mut self, entry: &Entry, file: &Arc<File>, from: Offset) -> Option<bool> {
        let is_at_path = file.place == Place::Listed && tag(&file.path) == entry.file_checkpoint.path;
        let position = entry.position();

        // Content that returns to its path after other content was there is a new version.
        if entry.is_superseded && is_at_path {
            return Some(false);
        }
        // The fingerprint of a lake file is only its path. At offset zero, nothing would show that the
        // content is the same.
        if file.is_lake() && position == Offset::ZERO {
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

    /// Whether a file has the content up to `position`, with a line break just before or after it.
    ///
    /// The last record of an object or a compressed file needs no line break, so a longer version may have
    /// changed that record. For example, `a,12` begins with the bytes of `a,1`, but does not continue it.
    fn has_line_break(&mut self, file: &Arc<File>, position: Offset) -> Option<bool> {
        // `Contents` gives only checksums. A byte is tested by appending it to the checksum before it.
        let append = |offset, byte| {
            let mut checksum = Checksum::at(offset);
            checksum.update(&[byte]);
            checksum.offset()
        };

        let before = self.contents.offset(file, Offset::ZERO, position.major.saturating_sub(1))?;
        if append(before, b'\n') == position {
            return Some(true);
        }
        let after = self.contents.offset(file, Offset::ZERO, position.major + 1)?;
        Some(after == append(position, b'\n') || after == append(position, b'\r'))
    }

    /// The free files with the entry's fingerprint, likeliest first.
    fn candidates(&self, entry: &Entry) -> Vec<&'a Arc<File>> {
        let fingerprint = entry.file_checkpoint.fingerprint;
        let mut files: Vec<_> = self
            .free
            .range((fingerprint, 0, 0)..=(fingerprint, u32::MAX, u64::MAX))
            .map(|(_, file)| *file)
            .collect();
        files.sort_by_key(|file| {
            Reverse((file.place, tag(&file.path) == entry.file_checkpoint.path, file.modified))
        });
        files.truncate(MAX_CANDIDATES);
        files
    }

    /// Tries the other files with the entry's fingerprint. Returns whether the search is over for this
    /// listing.
    fn find_successor(&mut self, entry: &mut Entry) -> bool {
        let mut is_unsure = self.listing.unreadable.contains(&entry.file_checkpoint.inode);
        for file in self.candidates(entry) {
            match self.continues(entry, file, Offset::ZERO) {
                Some(true) => {
                    // Compression, `copytruncate` and a replacement at the same path are routine. Any other
                    // match may be a coincidence, so the user is told that records are skipped.
                    let is_rotation = !file.is_plain() || self.is_truncated(entry, file);
                    let is_expected = !entry.file_checkpoint.is_absent
                        && (is_rotation || tag(&file.path) == entry.file_checkpoint.path);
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

        // A file that cannot be read now may be the successor, so the entry waits for it for a while.
        if !is_unsure || entry.file_checkpoint.is_absent || self.losses == Losses::Accept {
            return false;
        }
        let missing_since_us = *entry.missing_us.get_or_insert(self.now_us);
        if self.now_us >= missing_since_us + DOUBT_US {
            return false;
        }
        self.undecided.insert(entry.file_checkpoint.fingerprint);
        true
    }

    /// Whether the entry's inode is still at its path while `copy` is another file, as after `copytruncate`.
    fn is_truncated(&self, entry: &Entry, copy: &File) -> bool {
        let FileCheckpoint { path, inode, .. } = entry.file_checkpoint;
        copy.inode != inode && self.listing.paths.get(&path).is_some_and(|(_, present)| *present == inode)
    }

    /// Binds the entry to a copy that lacks the last records that were read. Returns whether there is one.
    ///
    /// With `copytruncate`, lines may be written and read between the copy and the truncation. The copy is
    /// then shorter than the entry's position, and would otherwise be read again as a new file.
    fn find_short_copy(&mut self, entry: &mut Entry) -> bool {
        if entry.file_checkpoint.is_absent {
            return false;
        }
        let is_copy =
            |file: &&Arc<File>| self.copies.contains(&file.version) || self.is_truncated(entry, file);
        let Some(file) = self.candidates(entry).into_iter().find(is_copy) else { return false };
        let Some(length) = self.contents.length(file) else { return false };
        if length >= entry.position().major {
            return false;
        }

        // The checksums can be compared only if the copy reaches as far as the entry's checkpoint.
        let Some(end) = self.contents.offset(file, Offset::ZERO, entry.file_checkpoint.end.major) else {
            return false;
        };
        if length >= entry.file_checkpoint.end.major && end != entry.file_checkpoint.end {
            return false;
        }

        entry.file_checkpoint.end = end;
        entry.anchor = Offset::ZERO;
        if let Some(split) = &mut entry.split {
            split.furthest = end;
            // The split's progress lay beyond the end of the copy, so it may close without the usual wait.
            split.is_cut = true;
        }
        if !self.copies.contains(&file.version) {
            self.report_continued(entry, file);
        }
        self.bind(entry, file);
        true
    }

    /// Reports that the beginning of `file` is skipped, because it was read in another file.
    fn report_continued(&mut self, entry: &Entry, file: &File) {
        let bytes = entry.position().major;
        if file.is_wanted && bytes > 0 {
            self.plan.findings.push(Finding::Continued(file.name.clone(), bytes));
        }
    }

    /// Makes `file` the file of the entry, and decides whether it has unread records.
    fn bind(&mut self, entry: &mut Entry, file: &Arc<File>) {
        let FileCheckpoint { version, end, extent, .. } = entry.file_checkpoint;
        let extent = if version != file.version {
            if self.contents.length(file) == Some(end.major) { Extent::Read } else { Extent::Unread }
        } else if extent == Extent::Tail && file.is_complete {
            // The last record will never get its line break, so it is read without one.
            Extent::Unread
        } else {
            extent
        };

        entry.file_checkpoint = FileCheckpoint::new(file, end, extent);
        entry.file = Some(file.clone());
        entry.missing_us = None;
        entry.is_unaccounted = false;
        // A moved file still shows its former path, which is no longer its own.
        if file.place == Place::Moved {
            entry.file_checkpoint.path = 0;
        }
        if let Some(split) = &mut entry.split {
            split.final_checkpoint = None;
        }
        self.claim(file);
    }

    /// Handles an entry that no file continues: its file has gone, or has other content now.
    fn miss(&mut self, entry: &mut Entry) {
        // An earlier task has read this file to its end before it went, so nothing is lost.
        if let Some(split) = &mut entry.split
            && let Some(file_checkpoint) = split.final_checkpoint.take()
        {
            entry.file_checkpoint = file_checkpoint;
            split.is_cut = true;
        }

        // A lake file that changes after it was read is not read again.
        let FileCheckpoint { fingerprint, inode, path, extent, is_absent, .. } = entry.file_checkpoint;
        let new_version = self.free_file(fingerprint, inode).filter(|file| file.is_lake());
        if let Some(file) = new_version
            && extent == Extent::Read
            && !is_absent
        {
            match self.losses {
                Losses::Report => self.plan.findings.push(Finding::Changed(file.name.clone())),
                Losses::Accept => entry.file_checkpoint.version = file.version,
            }
            self.claim(file);
            return;
        }

        // Any other file at the entry's path stays free, and so is read from its start. That is reported
        // once.
        if !is_absent {
            let replaced = match (self.listing.paths.get(&path), new_version) {
                (Some((log_path, _)), _) => Some(log_path),
                (None, Some(file)) if entry.position() > Offset::ZERO => Some(&file.name),
                (None, _) => None,
            };
            if let Some(name) = replaced {
                entry.is_unaccounted = false;
                self.plan.findings.push(Finding::Replaced(name.clone()));
            }
        }
        entry.file_checkpoint.is_absent = true;
        if extent != Extent::Unread {
            return;
        }

        // A split with unread records stays open until the user accepts the loss. It is the durable record of
        // that loss.
        if let Some(split) = &entry.split
            && new_version.is_none()
            && self.losses == Losses::Report
        {
            self.plan.findings.push(Finding::Lost(split.name.clone()));
            return;
        }

        // The unread records are given up. No version was read to its end, so the version is cleared, and a
        // file that returns is examined again.
        entry.file_checkpoint = FileCheckpoint {
            version: 0,
            end: entry.position(),
            extent: Extent::Read,
            ..entry.file_checkpoint
        };
        if let Some(split) = &mut entry.split {
            split.is_cut = true;
        }
    }

    /// Reports a finished log that went while no task held it open, since it may have got further lines.
    fn report_gap(&mut self, entry: &mut Entry, are_all_gone: bool) {
        // The file may only be out of sight, as behind an empty mount point.
        if self.listing.is_blind() {
            return;
        }

        // Retention routinely deletes the oldest rotations, so a rotation counts only if no known file is
        // left.
        let was_unaccounted = std::mem::take(&mut entry.is_unaccounted);
        if was_unaccounted && entry.split.is_none() && (entry.file_checkpoint.is_active || are_all_gone) {
            self.plan.findings.push(Finding::Gap);
        }
    }

    /// Forgets the files that have gone. Unless the registry is full, it keeps those that went only recently
    /// or may only be out of sight.
    pub(super) fn forget(&self, registry: &mut Registry) {
        let is_crowded = registry.entries.len() > MAX_FINISHED_FILES;
        let is_blind = self.listing.is_blind();
        registry.entries.retain(|_, entry| {
            let is_gone = entry.file_checkpoint.is_absent && entry.split.is_none();
            if !is_gone {
                return true;
            }
            let is_recent = entry.missing_us.is_none_or(|since_us| self.now_us < since_us + MEMORY_US);
            let may_return =
                is_recent || is_blind || self.listing.unreadable.contains(&entry.file_checkpoint.inode);
            may_return && !is_crowded
        });
    }
}
