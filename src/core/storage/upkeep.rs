//! Bounds the disk space of the write-ahead log, by taking its segments through their life cycle.
//!
//! The log is a sequence of files, its *segments*. The open segment is *sealed* when it is long enough, and
//! the log continues in the next one. A sealed segment is *released* once snapshots cover all its records, so
//! that recovery no longer reads it. It is then still kept for subscribers that are behind, and *deleted*
//! when its retention ends, space gets scarce, or a *purge* has to remove erased data that it may contain.

use std::io;

use embergrid_catalog::{Purge, supervisor::DiskUse};
use embergrid_types::Timestamp;

use super::{
    File, Storage,
    chain::held_by,
    manifest::{FIRST_OFFSET, Sealed, create_segment},
    purge::NO_ENTRY,
    record::Lsn,
};

/// No segment is kept for subscriptions while the free space is below this multiple of `reserve_bytes`.
const SCARCE_RESERVES: u64 = 4;

impl Storage {
    /// Seals, releases and deletes segments, and returns the use of the disk. To be called several times a
    /// second, by one thread.
    pub fn upkeep(&self, now: Timestamp, purge: &Purge) -> DiskUse {
        if self.failure().is_some() {
            self.record_failure();
            return self.disk_use();
        }

        // Each step runs even if an earlier one has found the disk full, because a later one may free space.
        let is_long = self.log.lock().written.offset() >= self.options.segment_bytes;
        if is_long || self.seals_for_purge(purge.begun(), now) {
            self.check(self.rotate(now));
        }
        self.check(self.record_watermark());
        self.check(self.release_segments());
        self.check(self.delete_segments(now));
        self.check(self.advance_horizon(purge.enforced(), now));

        self.disk_use()
    }

    /// The bytes of the log and the snapshots, and whether the disk can take no more rows.
    fn disk_use(&self) -> DiskUse {
        let log = self.log.lock();
        let written = log.written;
        let has_unwritten_records = log.written < log.end();
        drop(log);

        let is_low = self.disk.space().is_ok_and(|space| space.free < self.options.reserve_bytes);
        let manifest = self.manifest.lock();
        let used = manifest.log_bytes(0) + written.offset() + manifest.snapshot_bytes();
        DiskUse { used, is_full: is_low || has_unwritten_records || self.failure().is_some() }
    }

    /// Seals the open segment, and begins the next one. Workers go on writing meanwhile.
    pub(super) fn rotate(&self, now: Timestamp) -> io::Result<()> {
        // The next segment exists and is in the manifest before it gets a record. An earlier call may have
        // come that far.
        let next = self.log.lock().written.segment() + 1;
        if !self.manifest.lock().segments.contains_key(&next) {
            create_segment(&*self.disk, next, self.options.node)?;
            self.amend(|manifest| {
                manifest.segments.insert(next, None);
            })?;
        }

        // Records that a full disk has left in the buffer already have their addresses in the open segment.
        let mut log = self.log.lock();
        if log.written < log.end() {
            return Ok(());
        }
        let end = std::mem::replace(&mut log.written, Lsn::new(next, FIRST_OFFSET));
        let oldest = std::mem::replace(&mut log.oldest, NO_ENTRY);
        drop(log);

        // Only a synced segment counts as sealed.
        self.sync();
        if self.failure().is_some() {
            return Ok(());
        }

        // Unlike `amend`, this keeps the change in memory if the disk is full. It is then saved with the next
        // one.
        let mut manifest = self.manifest.lock();
        manifest.segments.insert(end.segment(), Some(Sealed { bytes: end.offset(), at: now, oldest }));
        manifest.save(&*self.disk)
    }

    /// Records that recovery no longer needs the segments which snapshots have covered.
    fn release_segments(&self) -> io::Result<()> {
        let log = self.log.lock();
        // A partition's pin is the first record that its recovery needs. Damaged partitions hold further
        // segments, for their repair.
        let oldest_needed = log.slots.iter().filter_map(|slot| slot.pin).fold(log.written, Lsn::min);
        let held = held_by(&log.slots);
        drop(log);

        self.amend(|manifest| {
            manifest.recover_from = manifest.recover_from.max(oldest_needed.segment());
            manifest.held = held;
        })
    }

    /// Deletes the released segments that are purged or past their retention, oldest first. It writes
    /// nothing, so it works on a full disk.
    fn delete_segments(&self, now: Timestamp) -> io::Result<()> {
        let last_purged = self.log.lock().horizon.segment;
        let mut manifest = self.manifest.lock();

        // A node that has just started does not know cluster time yet. The retention of the segments that it
        // seals meanwhile counts from when it does.
        for sealed in manifest.segments.values_mut().flatten() {
            if sealed.at == Timestamp::UNKNOWN {
                sealed.at = now;
            }
        }

        let released: Vec<_> = manifest.released_segments().collect();
        for (number, sealed) in released {
            let is_recent =
                sealed.is_some_and(|sealed| now.0.saturating_sub(sealed.at.0) < self.options.retain_ms);
            let is_retained = is_recent
                && manifest.log_bytes(number) <= self.options.retain_bytes
                && self.disk.space()?.free >= SCARCE_RESERVES * self.options.reserve_bytes;
            if is_retained && number > last_purged {
                break;
            }

            self.disk.remove(File::Segment(number))?;
            manifest.segments.remove(&number);
            for slot in &mut self.log.lock().slots {
                if let Some(chain) = &mut slot.chain {
                    chain.trim(number + 1);
                }
            }
        }
        Ok(())
    }
}
