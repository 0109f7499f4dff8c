//! Decides after each listing of a file source which files continue known ones, and which are new.
//!
//! Names do not identify a log, because rotations rename, copy and compress it. So files are recognized by
//! their content. The [`Registry`] has an *entry* for each known file, with its *fingerprint* (the hash of
//! its first record) and the offset at which reading stopped, which includes a checksum of all bytes up to
//! there.
//!
//! A file *continues* a known one if it has the same fingerprint, and the same checksum where reading
//! stopped. That one rule covers appends, renames, `copytruncate`, compression and rsync. The inode only says
//! which file to try first. A *lake file* (Parquet, or an object in a bucket) has the hash of its path as its
//! fingerprint.
//!
//! All listed files start out *free*. Each entry then *claims* the file that continues it (`known`), and the
//! remaining files are either copies or new (`unknown`). The planner does no I/O except through [`Contents`].

mod known;
mod rotations;
#[cfg(test)]
mod tests;
mod unknown;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_types::Offset;

use super::{
    file_checkpoint::Extent,
    listing::{File, Listing},
    registry::Registry,
    warnings::Finding,
};

/// The contents of the listed files. Each call returns `None` if the file cannot be read now.
pub(super) trait Contents {
    /// Computes the offset, that is the length and the checksum, at the position `upto` or at an earlier end.
    /// The checksum continues from the known offset `from`.
    fn offset(&mut self, file: &Arc<File>, from: Offset, upto: u64) -> Option<Offset>;

    /// The length of the content. For a compressed file, an answer also proves it complete and intact.
    fn length(&mut self, file: &Arc<File>) -> Option<u64> {
        if file.is_plain() { Some(file.size) } else { Some(self.offset(file, Offset::ZERO, u64::MAX)?.major) }
    }
}

/// A file that has unread records, and waits to be opened as a *split*, the unit in which the cluster tracks
/// a source's progress.
pub(super) struct Waiting {
    pub(super) file: Arc<File>,
    pub(super) kinship: Kinship,
}

/// The relation of a waiting file to the known ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kinship {
    /// The file continues the entry of this key.
    Known(u64),
    /// The file begins like another file, and then differs.
    Alike,
    /// The file is unrelated to all others.
    New,
}

/// The result of one listing.
#[derive(Default)]
pub(super) struct Plan {
    /// The files that wait for a split, in reading order.
    pub(super) waiting: Vec<Waiting>,
    /// The causes of warnings.
    pub(super) findings: Vec<Finding>,
    /// Whether a known file is missing for the first time. A listing can miss a file that is being renamed.
    pub(super) is_in_doubt: bool,
}

/// The reaction to files that have gone unread, or have changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Losses {
    /// They are reported as warnings.
    Report,
    /// They are given up, as the user has asked with `resume --skip`.
    Accept,
}

/// The state of planning one listing.
struct Planner<'a> {
    listing: &'a Listing,
    contents: &'a mut dyn Contents,
    losses: Losses,
    now_us: u64,
    /// The files that no entry has claimed, by fingerprint, inode and id.
    free: BTreeMap<(u64, u32, u64), &'a Arc<File>>,
    /// The versions of the files that are known as copies.
    copies: BTreeSet<u64>,
    /// The fingerprints of the entries that this listing does not settle. A free file with one of them may
    /// yet continue that entry, so it is not taken as new.
    undecided: BTreeSet<u64>,
    /// The fingerprint and the path of each superseded entry: one whose file has gone, and whose path another
    /// file has had since.
    superseded: BTreeSet<(u64, u32)>,
    plan: Plan,
}

/// Updates the registry from a listing, and returns the files that wait to be read.
pub(super) fn plan(
    registry: &mut Registry,
    listing: &Listing,
    contents: &mut dyn Contents,
    losses: Losses,
    now_us: u64,
) -> Plan {
    let file_checkpoints = registry.entries.values().map(|entry| entry.file_checkpoint);
    let mut planner = Planner {
        listing,
        contents,
        losses,
        now_us,
        free: listing.files.iter().map(|file| (slot(file), file)).collect(),
        copies: file_checkpoints
            .filter(|file_checkpoint| file_checkpoint.extent == Extent::Copy)
            .map(|file_checkpoint| file_checkpoint.version)
            .collect(),
        undecided: BTreeSet::new(),
        superseded: BTreeSet::new(),
        plan: Plan::default(),
    };

    planner.locate_known(registry);
    let mut kinships = planner.classify_unknown(registry);
    planner.forget(registry);

    let mut plan = planner.plan;
    for (key, entry) in &registry.entries {
        match (&entry.file, entry.file_checkpoint.extent) {
            (Some(file), Extent::Unread) if entry.split.is_none() => {
                kinships.insert(file.id, Kinship::Known(*key));
            }
            (Some(file), Extent::Tail) => {
                plan.findings.push(Finding::Tail(file.name.clone(), entry.file_checkpoint.end.major));
            }
            _ => {}
        }
    }

    for file in &listing.files {
        if let Some(&kinship) = kinships.get(&file.id) {
            plan.waiting.push(Waiting { file: file.clone(), kinship });
        }
    }
    // The rest of a rotated log precedes its successor, whatever their names.
    plan.waiting.sort_by_key(|waiting| !matches!(waiting.kinship, Kinship::Known(_)));
    plan
}

/// The key of a file in [`Planner::free`].
fn slot(file: &File) -> (u64, u32, u64) {
    (file.fingerprint, file.inode, file.id)
}

impl<'a> Planner<'a> {
    /// The free file with this fingerprint and inode.
    fn free_file(&self, fingerprint: u64, inode: u32) -> Option<&'a Arc<File>> {
        self.free
            .range((fingerprint, inode, 0)..=(fingerprint, inode, u64::MAX))
            .map(|(_, file)| *file)
            .next()
    }

    fn claim(&mut self, file: &File) {
        self.free.remove(&slot(file));
    }
}
