//! The storage of a running node: how far the log is written and synced, and what a failure does.

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use embergrid_catalog::Durability;
use embergrid_types::{Error, Timestamp};
use parking_lot::Mutex;

use super::{
    Disk, File, Options,
    disk::{is_out_of_space, unusable},
    log::Log,
    manifest::{Manifest, Sealed},
    record::Lsn,
    repair::SegmentWatch,
    watermark,
};

/// The log and the snapshots of a node.
pub struct Storage {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) options: Options,
    /// Never held during a sync: workers wait for it.
    pub(super) log: Mutex<Log>,
    pub(super) manifest: Mutex<Manifest>,
    /// The device has the log before this. One sync at a time, because the system reports a failure only
    /// once.
    synced: Mutex<Lsn>,
    /// The same, for threads that must not wait for a sync.
    watermark: AtomicU64,
    /// The last watermark that was written.
    recorded: AtomicU64,
    /// The records before this may be acknowledged.
    durable: AtomicU64,
    failure: OnceLock<Error>,
    pub(super) watch: Mutex<SegmentWatch>,
}

impl Storage {
    pub(super) fn new(disk: Arc<dyn Disk>, options: Options, log: Log, manifest: Manifest) -> Self {
        let synced = Mutex::new(log.written);
        let durable = AtomicU64::new(log.written.0);
        Storage {
            disk,
            options,
            log: Mutex::new(log),
            manifest: Mutex::new(manifest),
            synced,
            watermark: AtomicU64::new(0),
            recorded: AtomicU64::new(0),
            durable,
            failure: OnceLock::new(),
            watch: Mutex::default(),
        }
    }

    pub(super) fn durable(&self) -> Lsn {
        Lsn(self.durable.load(Ordering::Acquire))
    }

    /// The error that took the disk out of use, if it has failed.
    pub fn failure(&self) -> Option<&Error> {
        self.failure.get()
    }

    /// The bytes that were written to the log since the start.
    pub fn logged_bytes(&self) -> u64 {
        self.log.lock().total_bytes
    }

    pub(super) fn flush(&self, log: &mut Log) -> io::Result<()> {
        log.is_closed |= self.failure().is_some();
        log.flush(&*self.disk)?;
        if self.options.durability != Durability::Sync {
            self.durable.store(log.written.0, Ordering::Release);
        }
        Ok(())
    }

    /// Group commit: syncs all that was appended. False if the disk is full or has failed. Afterwards,
    /// [`Journal`](super::Journal)s may have receipts.
    pub fn sync(&self) -> bool {
        let mut synced = self.synced.lock();
        let mut log = self.log.lock();
        self.check(self.flush(&mut log));
        let written = log.written;
        let end = log.end();
        drop(log);
        if *synced < written && self.failure().is_none() {
            let mut segments = (synced.segment()..=written.segment()).map(File::Segment);
            match segments.try_for_each(|segment| self.disk.sync(segment)) {
                Ok(()) => *synced = written,
                Err(error) => self.fail(&error),
            }
            self.durable.fetch_max(synced.0, Ordering::Release);
            self.watermark.store(synced.0, Ordering::Release);
        }
        *synced == end && self.failure().is_none()
    }

    /// Writes the watermark, if the log was synced since the last time.
    pub(super) fn record_watermark(&self) -> io::Result<()> {
        let synced = self.watermark.load(Ordering::Acquire);
        if self.recorded.load(Ordering::Relaxed) < synced {
            watermark::write(&*self.disk, self.options.node, Lsn(synced))?;
            self.recorded.store(synced, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Takes the result of a write. Any error but a full disk is final.
    pub(super) fn check<T>(&self, result: io::Result<T>) -> Option<T> {
        result
            .inspect_err(|error| {
                if !is_out_of_space(error) {
                    self.fail(error)
                }
            })
            .ok()
    }

    fn fail(&self, error: &io::Error) {
        self.failure.get_or_init(|| unusable(&*self.disk, error));
    }

    /// Changes the manifest, on disk first.
    pub(super) fn amend(&self, change: impl FnOnce(&mut Manifest)) -> io::Result<()> {
        let mut manifest = self.manifest.lock();
        let mut next = manifest.clone();
        change(&mut next);
        if next != *manifest {
            next.save(&*self.disk)?;
            *manifest = next;
        }
        Ok(())
    }

    /// After a failure the system may have dropped what was not synced. The next start takes that for a loss
    /// of power.
    pub(super) fn record_failure(&self) {
        self.check(self.amend(|manifest| manifest.boot = None));
    }

    /// Ends the log in good order: after this, a restart of the machine loses nothing. No other thread may
    /// wait for the disk.
    pub fn close(&self, now: Timestamp) {
        self.log.lock().is_closed = true;
        self.sync();
        if self.failure().is_some() {
            return self.record_failure();
        }
        let end = *self.synced.lock();
        let oldest = self.log.lock().oldest;
        self.check(self.amend(|manifest| {
            manifest.segments.insert(end.segment(), Some(Sealed { bytes: end.offset(), at: now, oldest }));
            manifest.is_synced = true;
        }));
        self.check(self.record_watermark());
    }
}
