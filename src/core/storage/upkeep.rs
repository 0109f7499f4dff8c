//! Bounded disk use: segments are sealed when they are long enough, and deleted when nothing needs them.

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

/// No segment is kept for subscriptions while less than so many reserves are free.
const SCARCE_RESERVES: u64 = 4;

impl Storage {
    /// Seals and deletes segments, and measures what is left. To be called several times a second, by one
    /// thread.
    pub fn upkeep(&self, now: Timestamp, purge: &Purge) -> DiskUse {
        if self.failure().is_some() {
            self.record_failure();
        } else {
            let is_long = self.log.lock().written.offset() >= self.options.segment_bytes;
            if is_long || self.seals_for_purge(purge.begun(), now) {
                self.check(self.rotate(now));
            }
            self.check(self.record_watermark());
            self.check(self.release());
            self.check(self.delete(now));
            self.check(self.advance_horizon(purge.enforced(), now));
        }
        let log = self.log.lock();
        let written = log.written;
        let is_stuck = log.written < log.end();
        drop(log);
        let is_low = self.disk.space().is_ok_and(|space| space.free < self.options.reserve_bytes);
        let manifest = self.manifest.lock();
        let used = manifest.log_bytes(0) + written.offset() + manifest.snapshot_bytes();
        DiskUse { used, is_full: is_low || is_stuck || self.failure().is_some() }
    }

    /// Begins the next segment. Workers go on writing meanwhile.
    pub(super) fn rotate(&self, now: Timestamp) -> io::Result<()> {
        let next = self.log.lock().written.segment() + 1;
        if !self.manifest.lock().segments.contains_key(&next) {
            create_segment(&*self.disk, next, self.options.node)?;
            self.amend(|manifest| {
                manifest.segments.insert(next, None);
            })?;
        }
        let mut log = self.log.lock();
        if log.written < log.end() {
            return Ok(());
        }
        let end = std::mem::replace(&mut log.written, Lsn::new(next, FIRST_OFFSET));
        let oldest = std::mem::replace(&mut log.oldest, NO_ENTRY);
        drop(log);
        self.sync();
        if self.failure().is_some() {
            return Ok(());
        }
        // On a full disk it is saved with the next change.
        let mut manifest = self.manifest.lock();
        manifest.segments.insert(end.segment(), Some(Sealed { bytes: end.offset(), at: now, oldest }));
        manifest.save(&*self.disk)
    }

    /// Records that recovery no longer needs the segments which snapshots have covered.
    fn release(&self) -> io::Result<()> {
        let log = self.log.lock();
        let oldest = log.slots.iter().filter_map(|slot| slot.pin).fold(log.written, Lsn::min);
        let held = held_by(&log.slots);
        drop(log);
        self.amend(|manifest| {
            (manifest.recover_from, manifest.held) = (manifest.recover_from.max(oldest.segment()), held);
        })
    }

    /// Deletes the released segments that are purged or past their retention. It writes nothing, so it works
    /// on a full disk.
    fn delete(&self, now: Timestamp) -> io::Result<()> {
        let purged = self.log.lock().horizon.segment;
        let mut manifest = self.manifest.lock();
        // The retention of a segment that was sealed without cluster time, as at the start, counts from when
        // that is known.
        let sealed = manifest.segments.values_mut().flatten();
        sealed.filter(|sealed| sealed.at == Timestamp::UNKNOWN).for_each(|sealed| sealed.at = now);
        for (oldest, sealed) in manifest.segments_needed(false).collect::<Vec<_>>() {
            let is_retained = sealed
                .is_some_and(|sealed| now.0.saturating_sub(sealed.at.0) < self.options.retain_ms)
                && manifest.log_bytes(oldest) <= self.options.retain_bytes
                && self.disk.space()?.free >= SCARCE_RESERVES * self.options.reserve_bytes;
            if is_retained && oldest > purged {
                break;
            }
            self.disk.remove(File::Segment(oldest))?;
            manifest.segments.remove(&oldest);
            self.log
                .lock()
                .slots
                .iter_mut()
                .flat_map(|slot| &mut slot.chain)
                .for_each(|chain| chain.trim(oldest + 1));
        }
        Ok(())
    }
}
