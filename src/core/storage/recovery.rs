//! Crash recovery: finds out which files a starting node has, and how far they can be trusted (protocol rule
//! 39).
//!
//! A replica may stay in its partition's in-sync set only if its disk has every entry that it has
//! acknowledged. So recovery also yields an [`Integrity`] for each replica: it is complete, may lack unsynced
//! entries after a loss of power, or is damaged. The evidence is the *manifest*, which lists the log segments
//! and snapshots that must exist, and the *watermark*, a file that records how far the log was synced.
//!
//! No file is changed until the control group (the Raft group that keeps the cluster's metadata) has recorded
//! the result, so a crash during a recovery leads to the same recovery again. The records themselves are
//! applied in `redo.rs`.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{Durability, FoundReplica, Integrity, Inventory};
use embergrid_types::{Error, Result, Timestamp};

use super::{
    Disk, File, Options, RecoveredState, Storage,
    chain::held_by,
    disk::unusable,
    log::Log,
    manifest::{FIRST_OFFSET, FORMAT, Manifest, Sealed, create_segment, preamble},
    purge::NO_ENTRY,
    record::Lsn,
    segment::SegmentReader,
    watermark,
};
use crate::partition::Dormant;

/// Recovery reads a full segment in this many pieces, which bounds its memory.
const READS_PER_SEGMENT: u64 = 32;

/// The files of a node that starts: [open](Recovery::open) them, [read](Recovery::read) them, have the
/// [inventory](Recovery::inventory) recorded, and [finish](Recovery::finish).
pub struct Recovery {
    pub(super) disk: Arc<dyn Disk>,
    options: Options,
    /// The files in the directory, with their lengths in bytes.
    pub(super) files: BTreeMap<File, u64>,
    /// The files that another node has written. They count as damaged, and are not read.
    pub(super) foreign: BTreeSet<File>,
    /// The manifest, brought up to date in memory: every segment that exists is *sealed* in it, which gives
    /// it a final length.
    pub(super) manifest: Manifest,
    /// The integrity of the replicas in which no damage is found; `None` if the directory is new.
    pub(super) integrity: Option<Integrity>,
}

impl Recovery {
    /// Reads the manifest, and finds the end of the log.
    ///
    /// # Errors
    /// If the directory cannot be read or written, or its files are of another node or a later release.
    /// Damage is not an error.
    pub fn open(disk: Arc<dyn Disk>, options: Options, now: Timestamp) -> Result<Self> {
        let failed = |error: io::Error| unusable(&*disk, &error);

        // Check that the disk is writable before the cluster relies on this node.
        disk.create(File::NextSnapshot).map_err(failed)?;
        disk.remove(File::NextSnapshot).map_err(failed)?;

        let files: BTreeMap<File, u64> = disk.list().map_err(failed)?.into_iter().collect();
        let foreign = check_preambles(&*disk, &files, &options)?;
        let found = Manifest::load(&*disk).map_err(failed)?;

        // If only the process has restarted, the operating system still has the writes that were not synced.
        let is_same_boot =
            found.as_ref().is_some_and(|found| found.boot.is_some() && found.boot == options.boot);
        let (manifest, integrity) = match found {
            Some(found) if found.node != options.node => {
                return Err(Error::invalid(format!(
                    "the directory `{}` has the rows of another node, {}",
                    disk.path(),
                    found.node
                ))
                .hint("move it back to that node's data directory, or remove it to discard the rows"));
            }
            Some(found) if found.is_synced || is_same_boot => (found, Some(Integrity::Complete)),
            Some(found) => (found, Some(Integrity::Unsynced)),
            None => {
                // Without a manifest, the directory is new unless a file has more than its preamble.
                let has_data = files.values().any(|length| *length > FIRST_OFFSET);
                (rebuild_manifest(&files, &options), has_data.then_some(Integrity::Damaged))
            }
        };

        let mut recovery = Recovery { disk: disk.clone(), options, files, foreign, manifest, integrity };
        recovery.complete_manifest(is_same_boot, now).map_err(failed)?;
        Ok(recovery)
    }

    /// Adds to the manifest in memory what was written after it was last saved.
    fn complete_manifest(&mut self, is_same_boot: bool, now: Timestamp) -> io::Result<()> {
        // The watermark lies outside the directory, so beside a new directory it is a leftover of a removed
        // one.
        let recorded = watermark::read(&*self.disk, self.options.node)?;
        let synced = if self.integrity.is_some() { recorded } else { None };
        self.list_segments(synced);

        for (file, length) in self.files.clone() {
            match file {
                File::Snapshot(partition) => {
                    self.manifest.snapshots.entry(partition).or_default().bytes = length
                }
                File::Segment(number) => {
                    let is_sealed = matches!(self.manifest.segments.get(&number), Some(Some(_)));
                    if is_sealed {
                        continue;
                    }

                    // The segment is synced now, because from here on its records count as logged.
                    self.disk.sync(file)?;

                    // A segment that ends before the watermark has lost synced records. It is sealed at the
                    // length that it should have, so that reading it reports the damage.
                    let untorn_bytes = self.reader(number, length).untorn_length(is_same_boot)?;
                    let synced_bytes = match synced {
                        Some(synced) if synced.segment() == number => synced.offset(),
                        _ => 0,
                    };

                    // A purge deletes the segments with entries from before an erasure of data. Unreadable
                    // bytes may hide such entries. They count as entries of the last enforced purge, so that
                    // the next purge deletes the segment.
                    let oldest = if Mutant::PurgeSkipsRecoveredSegment.is_on() {
                        NO_ENTRY
                    } else {
                        self.reader(number, length).oldest_entry()?.min(self.manifest.enforced)
                    };

                    let sealed = Sealed { bytes: untorn_bytes.max(synced_bytes), at: now, oldest };
                    self.manifest.segments.insert(number, Some(sealed));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Corrects the manifest's list of segments. `synced` is the watermark.
    fn list_segments(&mut self, synced: Option<Lsn>) {
        let manifest = &mut self.manifest;
        let last_listed = manifest.segments.keys().next_back().copied();

        // Segments that recovery does not need are deleted without saving the manifest, so their absence is
        // no damage.
        let released: Vec<_> = manifest.released_segments().collect();
        for (number, _) in released {
            if !self.files.contains_key(&File::Segment(number)) {
                manifest.segments.remove(&number);
            }
        }

        // The log reaches at least to the last segment with records, and to the watermark.
        let written = self
            .files
            .iter()
            .filter(|(file, length)| **length > FIRST_OFFSET && !self.foreign.contains(file));
        let last_written = written.filter_map(|(file, _)| file.segment()).max();
        let Some(last) = last_written.max(synced.map(Lsn::segment)) else { return };
        let Some(last_listed) = last_listed else { return };
        if last <= last_listed {
            return;
        }

        // The manifest is older than the log, so all segments up to `last` must exist. A gap is listed only
        // by its first segment, and by `last` if it ends there: with 3 listed, 4 on disk and the watermark in
        // 9, this adds 4, 5 and 9.
        manifest.segments.insert(last_listed + 1, None);
        for number in self.files.keys().filter_map(|file| file.segment()) {
            if (last_listed..last).contains(&number) {
                manifest.segments.insert(number + 1, None);
            }
        }
        manifest.segments.insert(last, None);
    }

    /// A reader of the first `length` bytes of a segment.
    pub(super) fn reader(&self, number: u32, length: u64) -> SegmentReader<'_> {
        SegmentReader::new(&*self.disk, number, length, self.options.segment_bytes / READS_PER_SEGMENT)
    }

    /// On a full disk, deletes the segments that are kept for subscriptions only.
    fn free_space(&self) -> io::Result<()> {
        for (number, _) in self.manifest.released_segments() {
            if self.disk.space()?.free < self.options.reserve_bytes {
                self.disk.remove(File::Segment(number))?;
            }
        }
        Ok(())
    }

    /// The bytes that recovery reads.
    pub fn bytes(&self) -> u64 {
        let sealed = self.manifest.needed_segments().filter_map(|(_, sealed)| sealed);
        self.manifest.snapshot_bytes() + sealed.map(|sealed| sealed.bytes).sum::<u64>()
    }

    /// The replicas that were found, as the node reports them to the control group; `None` if the directory
    /// is new.
    pub fn inventory(&self, on_disk: &RecoveredState) -> Option<Inventory> {
        let undamaged = self.integrity?;

        let mut replicas = BTreeMap::new();
        for (partition, replica) in &on_disk.replicas {
            let end = replica.state.as_ref().map(Dormant::end);
            let generation = end.map(|end| end.generation);
            let integrity = if replica.damage.is_some() { Integrity::Damaged } else { undamaged };
            replicas.insert(*partition, FoundReplica { generation, end, integrity });
        }

        // A partition without a trace may have been in a part of the log that cannot be read.
        let others = if on_disk.damage.is_some() { Integrity::Damaged } else { undamaged };
        let states = on_disk.replicas.values().flat_map(|replica| &replica.state);
        let catalog = states.map(Dormant::catalog).max().unwrap_or_default();
        Some(Inventory { replicas, others, catalog })
    }

    /// Ends the recovery, and continues the log in a new segment. Call it once the control group has recorded
    /// the inventory. `partitions` is the number of partitions in the cluster.
    pub fn finish(self, on_disk: &mut RecoveredState, partitions: u16) -> Result<Storage> {
        // The new segment follows all known ones. A snapshot covers the log up to an address, its *cut*.
        // Without a manifest, a cut may lie in a later segment than the directory has, and the next recovery
        // would skip the new records before it.
        let cuts = on_disk.replicas.values().map(|replica| replica.complete_before.segment());
        let new_segment = self.manifest.segments.keys().copied().chain(cuts).max().unwrap_or(0) + 1;
        let first_needed = self.manifest.needed_segments().next().map_or(new_segment, |(number, _)| number);
        on_disk.hold_damaged(partitions, first_needed..new_segment);

        let mut log = Log::new(new_segment);
        let mut manifest = self.manifest.clone();
        for (partition, replica) in &on_disk.replicas {
            let slot = log.slot(*partition);
            slot.clone_from(&replica.slot);
            slot.purged = replica.state.as_ref().map(Dormant::purged).unwrap_or_default();

            // A snapshot is renamed before the manifest is saved, so it may be newer than the manifest says.
            if let Some(saved) = manifest.snapshots.get_mut(partition) {
                saved.cut = saved.cut.max(replica.cut);
            }
        }

        // A partition whose damage has been repaired needs segments before `recover_from`, and holds them
        // until a snapshot has their records. That snapshot is urgent, because a running node does not check
        // that these segments exist.
        for slot in &mut log.slots {
            if let Some(pin) = slot.pin
                && pin.segment() < manifest.recover_from
            {
                slot.held = Some(pin.segment()..manifest.held.end);
                slot.is_due = true;
            }
        }

        manifest.segments.insert(new_segment, None);
        manifest.held = held_by(&log.slots);
        manifest.boot = self.options.boot.clone();
        manifest.is_synced = self.options.durability == Durability::Sync;

        self.create_files(&manifest, log.written).map_err(|error| unusable(&*self.disk, &error))?;
        Ok(Storage::new(self.disk, self.options, log, manifest))
    }

    /// Creates the segment in which the log continues at `start`, then the manifest and the watermark that
    /// name it.
    fn create_files(&self, manifest: &Manifest, start: Lsn) -> io::Result<()> {
        self.free_space()?;
        create_segment(&*self.disk, start.segment(), self.options.node)?;
        manifest.save(&*self.disk)?;
        self.disk.create(File::Watermark)?;
        watermark::write(&*self.disk, self.options.node, start)
    }
}

/// Reads the first record of every file. Fails if one has the format of another release, and returns those
/// that another node has written.
fn check_preambles(
    disk: &dyn Disk,
    files: &BTreeMap<File, u64>,
    options: &Options,
) -> Result<BTreeSet<File>> {
    let mut foreign = BTreeSet::new();
    for file in files.keys() {
        let Some(preamble) = preamble(disk, *file).map_err(|error| unusable(disk, &error))? else { continue };
        if preamble.format != FORMAT {
            return Err(Error::invalid(format!(
                "{} has format {}, and this release reads {FORMAT}",
                file.describe(disk),
                preamble.format
            ))
            .hint("start the release that has written it"));
        }
        if preamble.is_foreign(options.node) {
            foreign.insert(*file);
        }
    }
    Ok(foreign)
}

/// A substitute for a missing or unreadable manifest, by which recovery reads all segments that exist.
fn rebuild_manifest(files: &BTreeMap<File, u64>, options: &Options) -> Manifest {
    let recover_from = files.keys().find_map(|file| file.segment()).unwrap_or(1);
    Manifest { node: options.node, recover_from, ..Manifest::default() }
}
