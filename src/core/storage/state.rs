//! The storage of a running node, which its workers and its disk threads share.
//!
//! A record of the write-ahead log is first buffered, then *written* to the operating system, and then
//! *synced* to the device. It is *durable*, and may be acknowledged, once it is synced; or once it is
//! written, if the node's durability mode is not `sync`. This file tracks these positions.
//!
//! A full disk is temporary, and the write is tried again. Any other I/O error is final: the storage records
//! it, and acknowledges nothing more.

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
    /// Workers wait for this lock, so it is never held during a sync.
    pub(super) log: Mutex<Log>,
    pub(super) manifest: Mutex<Manifest>,
    /// The device has the log before this address. The lock allows one sync at a time, because the operating
    /// system reports a failure only once.
    synced: Mutex<Lsn>,
    /// A copy of `synced`, for threads that must not wait for a sync.
    watermark: AtomicU64,
    /// The last value of `watermark` that was written to its file.
    recorded: AtomicU64,
    /// The records before this address may be acknowledged.
    durable: AtomicU64,
    /// The first I/O error other than a full disk.
    failure: OnceLock<Error>,
    /// Detects a truncation of the open segment.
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

    /// The address before which records may be acknowledged.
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

    /// Writes the buffered records, unless the disk has failed.
    pub(super) fn flush(&self, log: &mut Log) -> io::Result<()> {
        if self.failure().is_some() {
            log.is_closed = true;
        }
        log.flush(&*self.disk)?;

        if self.options.durability != Durability::Sync {
            self.durable.store(log.written.0, Ordering::Release);
        }
        Ok(())
    }

    /// Group commit: syncs all that was appended. Returns false if the disk is full or has failed.
    /// Afterwards, [`Journal`](super::Journal)s may have receipts to hand out.
    pub fn sync(&self) -> bool {
        let mut synced = self.synced.lock();

        // On a full disk, records stay in the buffer, and `written` is before `end`.
        let mut log = self.log.lock();
        self.check(self.flush(&mut log));
        let written = log.written;
        let end = log.end();
        drop(log);

        if *synced < written && self.failure().is_none() {
            // The log may have moved on to another segment since the last sync.
            let mut segments = (synced.segment()..=written.segment()).map(File::Segment);
            match segments.try_for_each(|segment| self.disk.sync(segment)) {
                Ok(()) => *synced = written,
                // Even a lack of space is final here: the operating system may have dropped the pages.
                Err(error) => self.fail(&error),
            }
            self.durable.fetch_max(synced.0, Ordering::Release);
            self.watermark.store(synced.0, Ordering::Release);
        }

        *synced == end && self.failure().is_none()
    }

    /// Writes the watermark file, which tells recovery how far the log must reach, if the log was synced
    /// since the last call.
    pub(super) fn record_watermark(&self) -> io::Result<()> {
        let synced = self.watermark.load(Ordering::Acquire);
        if self.recorded.load(Ordering::Relaxed) < synced {
            watermark::write(&*self.disk, self.options.node, Lsn(synced))?;
            self.recorded.store(synced, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Takes the result of an I/O operation, and returns its value. Any error but a full disk takes the disk
    /// out of use.
    pub(super) fn check<T>(&self, result: io::Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) if is_out_of_space(&error) => None,
            Err(error) => {
                self.fail(&error);
                None
            }
        }
    }

    fn fail(&self, error: &io::Error) {
        self.failure.get_or_init(|| unusable(&*self.disk, error));
    }

    /// Changes the manifest, on disk first: if it cannot be saved, the one in memory stays as it was.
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

    /// Tries to record a failure of the disk in the manifest. The operating system may have dropped unsynced
    /// writes, so the boot id is cleared, and the next start assumes a loss of power.
    pub(super) fn record_failure(&self) {
        self.check(self.amend(|manifest| manifest.boot = None));
    }

    /// Closes the log cleanly: after this, a restart of the machine loses nothing. No other thread may be
    /// using the disk.
    pub fn close(&self, now: Timestamp) {
        self.log.lock().is_closed = true;
        self.sync();
        if self.failure().is_some() {
            self.record_failure();
            return;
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
