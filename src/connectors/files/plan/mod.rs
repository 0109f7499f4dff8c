//! Matches a listing with the registry: which file continues which, and which are new. It reads only through
//! [`Contents`].
//!
//! A file continues a known one if it has the same fingerprint, and the same checksum where reading stopped.
//! That one rule covers appends, renames, `copytruncate`, compression and rsync. The inode only says which
//! file to try first.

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
    listing::{File, Listing},
    mark::Extent,
    registry::Registry,
    warnings::Finding,
};

/// The contents of the listed files. An answer is none if the file cannot be read now.
pub(super) trait Contents {
    /// The offset at `upto`, or at an earlier end, given that at `from`.
    fn offset(&mut self, file: &Arc<File>, from: Offset, upto: u64) -> Option<Offset>;

    /// The length of the content. For a compressed file, that proves it complete and intact.
    fn length(&mut self, file: &Arc<File>) -> Option<u64> {
        if file.is_plain() { Some(file.size) } else { Some(self.offset(file, Offset::ZERO, u64::MAX)?.major) }
    }
}

/// A file with unread records and no split.
pub(super) struct Waiting {
    pub(super) file: Arc<File>,
    pub(super) origin: Origin,
}

/// The relation of a waiting file to the known ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The file continues the entry of this key.
    Known(u64),
    /// The file begins like another file, and then differs.
    Alike,
    New,
}

/// The result of one listing.
#[derive(Default)]
pub(super) struct Plan {
    /// In reading order.
    pub(super) waiting: Vec<Waiting>,
    pub(super) findings: Vec<Finding>,
    /// Whether a known file is missing for the first time. A listing can miss a file that is being renamed.
    pub(super) is_in_doubt: bool,
}

/// The reaction to files that have gone unread, or have changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Losses {
    Report,
    /// For `resume --skip`.
    Accept,
}

struct Planner<'a> {
    listing: &'a Listing,
    contents: &'a mut dyn Contents,
    losses: Losses,
    now_us: u64,
    /// The files that no entry has claimed, by fingerprint, inode and id.
    free: BTreeMap<(u64, u32, u64), &'a Arc<File>>,
    /// The versions of the files that are known as copies.
    copies: BTreeSet<u64>,
    /// The fingerprints of the entries whose fate is open. A free file with one of them may yet continue that
    /// entry.
    undecided: BTreeSet<u64>,
    /// Fingerprint and path of the superseded entries.
    superseded: BTreeSet<(u64, u32)>,
    plan: Plan,
}

/// Updates the registry by a listing.
pub(super) fn plan(
    registry: &mut Registry,
    listing: &Listing,
    contents: &mut dyn Contents,
    losses: Losses,
    now_us: u64,
) -> Plan {
    let marks = registry.entries.values().map(|entry| entry.mark);
    let mut planner = Planner {
        listing,
        contents,
        losses,
        now_us,
        free: listing.files.iter().map(|file| (slot(file), file)).collect(),
        copies: marks.filter(|mark| mark.extent == Extent::Copy).map(|mark| mark.version).collect(),
        undecided: BTreeSet::new(),
        superseded: BTreeSet::new(),
        plan: Plan::default(),
    };
    planner.locate_known(registry);
    let mut origins = planner.classify_unknown(registry);
    planner.forget(registry);
    let mut plan = planner.plan;
    for (key, entry) in &registry.entries {
        match (&entry.file, entry.mark.extent) {
            (Some(file), Extent::Unread) if entry.split.is_none() => {
                _ = origins.insert(file.id, Origin::Known(*key))
            }
            (Some(file), Extent::Tail) => {
                plan.findings.push(Finding::Tail(file.name.clone(), entry.mark.end.major))
            }
            _ => {}
        }
    }
    let waiting = |file: &Arc<File>| Some(Waiting { origin: *origins.get(&file.id)?, file: file.clone() });
    plan.waiting.extend(listing.files.iter().filter_map(waiting));
    // The rest of a rotated log precedes its successor, whatever their names.
    plan.waiting.sort_by_key(|waiting| !matches!(waiting.origin, Origin::Known(_)));
    plan
}

fn slot(file: &File) -> (u64, u32, u64) {
    (file.head, file.inode, file.id)
}

impl<'a> Planner<'a> {
    /// The free file with this fingerprint and inode.
    fn free_file(&self, head: u64, inode: u32) -> Option<&'a Arc<File>> {
        self.free.range((head, inode, 0)..=(head, inode, u64::MAX)).map(|(_, file)| *file).next()
    }

    fn claim(&mut self, file: &File) {
        self.free.remove(&slot(file));
    }
}
