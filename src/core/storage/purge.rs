//! Purges on disk: deleting the log segments and snapshots that may still contain erased data (protocol rule
//! 96).
//!
//! An erasure removes the rows of an entity, such as one customer, but older files still have them. A *purge*
//! deletes those files. It is identified by the catalog version that *begins* it. Every log entry carries its
//! catalog version, so the entries of lower versions have to go. At first, a node only *seals* its open
//! segment, so that the log continues in a new file. After a grace period, in which subscribers can read on,
//! the purge is *enforced*: the node renews its older snapshots, and deletes the log up to the last segment
//! with such an entry.
//!
//! The manifest, which lists the files, records the age of each file's contents as a catalog version. All
//! work follows from comparing that with the catalog, so a purge needs no record of its progress, and goes on
//! after a restart.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::io;

use embergrid_types::{CatalogVersion, PartitionId, Timestamp};

use super::{File, Storage};

/// Stands for the lowest catalog version of a segment that has no entries. It is above every purge, so none
/// has to delete the segment.
pub(super) const NO_ENTRY: CatalogVersion = CatalogVersion(u64::MAX);
/// Rate limit: the most segments that purges seal within one grace period.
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
    /// No file has data from before the purge.
    Done,
    /// Some files have yet to be replaced or deleted.
    Running,
    /// The purge is unfinished, and a snapshot does not fit on the disk.
    LacksSpace,
    /// The purge is unfinished, and the files of a damaged partition are kept for its repair (rule 45).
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
        if self.manifest.lock().held.is_empty() { PurgeProgress::Running } else { PurgeProgress::Damaged }
    }

    /// Whether no data from before a purge is on the disk, or about to be written to it.
    fn has_purged(&self, purge: CatalogVersion) -> io::Result<bool> {
        let log = self.log.lock();
        let is_saving_old_snapshot =
            log.slots.iter().any(|slot| slot.saving > 0 && slot.saving_purged < purge);
        if log.oldest < purge || is_saving_old_snapshot {
            return Ok(false);
        }
        let open_segment = log.written.segment();
        drop(log);

        // The directory is listed, so that a file which the manifest does not know counts as old.
        let manifest = self.manifest.lock().clone();
        for (file, _) in self.disk.list()? {
            let is_purged = match file {
                File::Segment(number) if number != open_segment => {
                    let sealed = manifest.segments.get(&number).copied().flatten();
                    sealed.is_some_and(|sealed| sealed.oldest >= purge)
                }
                File::Snapshot(partition) => {
                    manifest.snapshots.get(&partition).is_some_and(|saved| saved.purged >= purge)
                }
                _ => true,
            };
            if !is_purged {
                return Ok(false);
            }
        }

        // A loss of power must not bring a deleted file back.
        self.disk.sync_directory()?;
        Ok(true)
    }

    /// Whether to seal the open segment because the purge that has `begun` will delete it. Later entries then
    /// go to a segment that stays, so subscribers do not lose them.
    pub(super) fn seals_for_purge(&self, begun: CatalogVersion, now: Timestamp) -> bool {
        if self.log.lock().oldest >= begun {
            return false;
        }

        let last_sealed = self.manifest.lock().segments.values().flatten().next_back().copied();
        let min_interval_ms = self.options.purge_grace_ms / SEALS_PER_GRACE;
        last_sealed.is_none_or(|sealed| has_passed(min_interval_ms, sealed.at, now))
    }

    /// Moves the end of the purged part of the log, for the last purge that is enforced.
    pub(super) fn advance_horizon(&self, enforced: CatalogVersion, now: Timestamp) -> io::Result<()> {
        // Segments count from 1, so 0 purges none.
        let segment = self.last_segment_to_purge(enforced, now).unwrap_or(0);
        self.log.lock().horizon = Horizon { version: enforced, segment };
        self.amend(|manifest| manifest.enforced = manifest.enforced.max(enforced))
    }

    /// The newest segment that has an entry from before the purge, and whose own grace period is over.
    ///
    /// A segment may get old entries late, as when a new replica receives its primary's log. It then also has
    /// recent entries of other partitions, so its grace period counts from its sealing.
    fn last_segment_to_purge(&self, enforced: CatalogVersion, now: Timestamp) -> Option<u32> {
        let manifest = self.manifest.lock();
        for (number, sealed) in manifest.segments.iter().rev() {
            if let Some(sealed) = sealed
                && sealed.oldest < enforced
                && has_passed(self.options.purge_grace_ms, sealed.at, now)
            {
                return Some(*number);
            }
        }
        None
    }

    /// The partition with the oldest snapshot that lacks a purge which its replica has applied. `applied` has
    /// the last purge of each replica.
    pub(super) fn unpurged_snapshot(
        &self,
        applied: Vec<(PartitionId, CatalogVersion)>,
    ) -> Option<PartitionId> {
        let manifest = self.manifest.lock();
        let outdated = applied.into_iter().filter_map(|(partition, purge)| {
            let saved = manifest.snapshots.get(&partition)?;
            (saved.purged < purge).then_some((saved.cut, partition))
        });
        outdated.min().map(|(_, partition)| partition)
    }
}

/// Whether `duration_ms` have passed since a time. This is also true if the time is unknown or was set back
/// by that much, so that a purge does not wait for the clock.
fn has_passed(duration_ms: u64, since: Timestamp, now: Timestamp) -> bool {
    now == Timestamp::UNKNOWN || now.0.abs_diff(since.0) >= duration_ms
}
