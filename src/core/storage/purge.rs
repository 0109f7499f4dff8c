//! Purges on disk (protocol rule 96).
//!
//! The manifest records the age of each file's contents, as a catalog version. All work follows from
//! comparing that with the catalog, so a purge needs no record of its progress, and goes on after a restart.

use std::io;

use embergrid_types::{CatalogVersion, PartitionId, Timestamp};

use super::{File, Storage};

/// The lowest catalog version of no entries.
pub(super) const NO_ENTRY: CatalogVersion = CatalogVersion(u64::MAX);
/// Rate limit: purges seal at most so many segments in a grace period.
const SEALS_PER_GRACE: u64 = 16;

/// The end of the purged part of the log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Horizon {
    /// Entries of earlier catalog versions are no longer read.
    pub(super) version: CatalogVersion,
    /// The segments up to this one are deleted as soon as snapshots cover them.
    pub(super) segment: u32,
}

/// The progress of a purge on one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeProgress {
    /// No file has data from before it.
    Done,
    /// Some files have yet to be replaced or deleted.
    Pending,
    /// The same, and a snapshot does not fit on the disk.
    LacksSpace,
    /// The same, and the files of a damaged partition are kept for its repair (rule 45).
    Damaged,
}

impl Storage {
    /// The progress of a purge. Ask the workers first: a replica that has not applied it may still write
    /// older data.
    pub fn purge_progress(&self, purge: CatalogVersion) -> PurgeProgress {
        if self.failure().is_none() && self.check(self.has_purged(purge)) == Some(true) {
            return PurgeProgress::Done;
        }
        if self.log.lock().lacks_space {
            return PurgeProgress::LacksSpace;
        }
        if self.manifest.lock().held.is_empty() { PurgeProgress::Pending } else { PurgeProgress::Damaged }
    }

    /// Goes by the directory, so a file that the manifest does not know counts as old.
    fn has_purged(&self, purge: CatalogVersion) -> io::Result<bool> {
        let log = self.log.lock();
        if log.oldest < purge || log.slots.iter().any(|slot| slot.saving > 0 && slot.saving_purged < purge) {
            return Ok(false);
        }
        let open = log.written.segment();
        drop(log);
        let manifest = self.manifest.lock().clone();
        let is_purged = self.disk.list()?.iter().all(|(file, _)| match file {
            File::Segment(number) if *number != open => {
                manifest.segments.get(number).copied().flatten().is_some_and(|sealed| sealed.oldest >= purge)
            }
            File::Snapshot(of) => manifest.snapshots.get(of).is_some_and(|saved| saved.purged >= purge),
            _ => true,
        });
        if is_purged {
            // A loss of power must not bring a deleted file back.
            self.disk.sync_directory()?;
        }
        Ok(is_purged)
    }

    /// Whether the open segment is to be sealed because a purge will delete it. Subscribers keep the entries
    /// that follow.
    pub(super) fn seals_for_purge(&self, begun: CatalogVersion, now: Timestamp) -> bool {
        if self.log.lock().oldest >= begun {
            return false;
        }
        let last = self.manifest.lock().segments.values().flatten().next_back().copied();
        last.is_none_or(|last| has_passed(self.options.purge_grace_ms / SEALS_PER_GRACE, last.at, now))
    }

    /// Finds the segments to purge. One that got old entries late, as for a learner, also has recent entries
    /// of other partitions, so each has a grace period of its own.
    pub(super) fn advance_horizon(&self, enforced: CatalogVersion, now: Timestamp) -> io::Result<()> {
        let last = self.manifest.lock().segments.iter().rev().find_map(|(number, sealed)| {
            let old = sealed.filter(|sealed| sealed.oldest < enforced)?;
            has_passed(self.options.purge_grace_ms, old.at, now).then_some(*number)
        });
        self.log.lock().horizon = Horizon { version: enforced, segment: last.unwrap_or(0) };
        self.amend(|manifest| manifest.enforced = manifest.enforced.max(enforced))
    }

    /// The oldest snapshot that lacks a purge which its replica has applied.
    pub(super) fn unpurged_snapshot(
        &self,
        applied: Vec<(PartitionId, CatalogVersion)>,
    ) -> Option<PartitionId> {
        let manifest = self.manifest.lock();
        let outdated = applied.into_iter().filter_map(|(partition, purge)| {
            let saved = manifest.snapshots.get(&partition).filter(|saved| saved.purged < purge)?;
            Some((saved.cut, partition))
        });
        outdated.min().map(|(_, partition)| partition)
    }
}

/// Whether so many milliseconds have passed. A purge does not wait for a clock that is unknown, or was set
/// back.
fn has_passed(ms: u64, since: Timestamp, now: Timestamp) -> bool {
    now == Timestamp::UNKNOWN || now.0.abs_diff(since.0) >= ms
}
