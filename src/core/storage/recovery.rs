//! The start (protocol rule 39): what the files have, and how far they can be trusted. Nothing is changed
//! until the control group has recorded that, so a crash during a recovery leads to the same one again.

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

/// Recovery reads a segment in so many pieces, which bounds its memory.
const READS_OF_A_SEGMENT: u64 = 32;

/// The files of a node that starts: [open](Recovery::open) them, [read](Recovery::read) them, have the
/// [inventory](Recovery::inventory) recorded, and [finish](Recovery::finish).
pub struct Recovery {
    pub(super) disk: Arc<dyn Disk>,
    options: Options,
    /// With their lengths.
    pub(super) files: BTreeMap<File, u64>,
    /// Those that another node has written. They count as damaged, and are not read.
    pub(super) foreign: BTreeSet<File>,
    /// With all segments sealed that are there.
    pub(super) manifest: Manifest,
    /// The best that a replica can be; none if the directory is new.
    pub(super) integrity: Option<Integrity>,
}

impl Recovery {
    /// Reads the manifest, and finds the end of the log.
    ///
    /// # Errors If the directory cannot be read or written, or its files are of another node or a later release. Damage
    /// is no error.
    pub fn open(disk: Arc<dyn Disk>, options: Options, now: Timestamp) -> Result<Self> {
        let failed = |error| unusable(&*disk, &error);
        // Check that the disk is writable before the cluster relies on this node.
        disk.create(File::NextSnapshot).and_then(|()| disk.remove(File::NextSnapshot)).map_err(failed)?;
        let files: BTreeMap<File, u64> = disk.list().map_err(failed)?.into_iter().collect();
        let foreign = check_preambles(&*disk, &files, &options)?;
        let found = Manifest::load(&*disk).map_err(failed)?;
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
            None => (
                rebuilt(&files, &options),
                files.values().any(|bytes| *bytes > FIRST_OFFSET).then_some(Integrity::Damaged),
            ),
        };
        let mut recovery = Recovery { disk: disk.clone(), options, files, foreign, manifest, integrity };
        recovery.complete_manifest(is_same_boot, now).map_err(failed)?;
        Ok(recovery)
    }

    /// Adds what was written after the manifest. It is synced now, because from here on it counts as logged.
    fn complete_manifest(&mut self, is_same_boot: bool, now: Timestamp) -> io::Result<()> {
        let synced = watermark::read(&*self.disk, self.options.node)?.filter(|_| self.integrity.is_some());
        self.list_segments(synced);
        for (file, length) in self.files.clone() {
            match file {
                File::Snapshot(partition) => {
                    self.manifest.snapshots.entry(partition).or_default().bytes = length
                }
                File::Segment(number) if self.manifest.segments.get(&number).is_none_or(Option::is_none) => {
                    self.disk.sync(file)?;
                    let found = self.reader(number, length).untorn_length(is_same_boot)?;
                    let at_least = synced.filter(|synced| synced.segment() == number).map_or(0, Lsn::offset);
                    let oldest = match Mutant::PurgeSkipsRecoveredSegment.is_on() {
                        true => NO_ENTRY,
                        false => self.reader(number, length).oldest_entry()?.min(self.manifest.enforced),
                    };
                    let sealed = Sealed { bytes: found.max(at_least), at: now, oldest };
                    self.manifest.segments.insert(number, Some(sealed));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Forgets the segments that were deleted in good order, and lists those that must have followed the
    /// manifest's last one.
    fn list_segments(&mut self, synced: Option<Lsn>) {
        let manifest = &mut self.manifest;
        let listed = manifest.segments.keys().next_back().copied();
        for (number, _) in manifest.segments_needed(false).collect::<Vec<_>>() {
            if !self.files.contains_key(&File::Segment(number)) {
                manifest.segments.remove(&number);
            }
        }
        let written = self
            .files
            .iter()
            .filter(|(file, length)| **length > FIRST_OFFSET && !self.foreign.contains(file));
        let last = written.filter_map(|(file, _)| file.segment()).chain(synced.map(Lsn::segment)).max();
        if let Some((listed, last)) = listed.zip(last).filter(|(listed, last)| listed < last) {
            // One that is missing at either end stands for all in between.
            let found = self.files.keys().filter_map(|file| file.segment());
            let after = found
                .chain([listed])
                .filter(|number| (listed..last).contains(number))
                .map(|number| number + 1);
            manifest.segments.extend(after.chain([last]).map(|number| (number, None)));
        }
    }

    /// A reader of a segment's first bytes.
    pub(super) fn reader(&self, number: u32, length: u64) -> SegmentReader<'_> {
        SegmentReader::new(&*self.disk, number, length, self.options.segment_bytes / READS_OF_A_SEGMENT)
    }

    /// On a full disk, deletes the segments that are kept for subscriptions only.
    fn free_space(&self) -> io::Result<()> {
        for (number, _) in self.manifest.segments_needed(false) {
            if self.disk.space()?.free < self.options.reserve_bytes {
                self.disk.remove(File::Segment(number))?;
            }
        }
        Ok(())
    }

    /// The bytes that recovery reads.
    pub fn bytes(&self) -> u64 {
        let sealed = self.manifest.segments_needed(true).filter_map(|(_, sealed)| sealed);
        self.manifest.snapshot_bytes() + sealed.map(|sealed| sealed.bytes).sum::<u64>()
    }

    /// The inventory that the node reports when it starts; none if the directory is new.
    pub fn inventory(&self, on_disk: &RecoveredState) -> Option<Inventory> {
        let intact = self.integrity?;
        let integrity = |is_damaged| if is_damaged { Integrity::Damaged } else { intact };
        let replicas = on_disk.replicas.iter().map(|(partition, replica)| {
            let end = replica.state.as_ref().map(Dormant::end);
            let generation = end.map(|end| end.generation);
            (*partition, FoundReplica { generation, end, integrity: integrity(replica.damage.is_some()) })
        });
        let states = on_disk.replicas.values().flat_map(|replica| &replica.state);
        let catalog = states.map(Dormant::catalog).max().unwrap_or_default();
        Some(Inventory { replicas: replicas.collect(), others: integrity(on_disk.damage.is_some()), catalog })
    }

    /// Begins a new segment, once the inventory is recorded in a cluster of so many partitions.
    pub fn finish(self, on_disk: &mut RecoveredState, partitions: u16) -> Result<Storage> {
        let Recovery { disk, options, manifest, .. } = &self;
        // Without a manifest, snapshots may know of later segments than there are.
        let cuts = on_disk.replicas.values().map(|replica| replica.complete_before.segment());
        let segment = manifest.segments.keys().copied().chain(cuts).max().unwrap_or(0) + 1;
        let first = manifest.segments_needed(true).next().map_or(segment, |(number, _)| number);
        on_disk.hold_damaged(partitions, first..segment);
        let mut log = Log::new(segment);
        let mut manifest = manifest.clone();
        for (partition, replica) in &on_disk.replicas {
            log.slot(*partition).clone_from(&replica.slot);
            log.slot(*partition).purged = replica.state.as_ref().map(Dormant::purged).unwrap_or_default();
            manifest.snapshots.entry(*partition).and_modify(|saved| saved.cut = saved.cut.max(replica.cut));
        }
        // A repaired partition holds its segments until a snapshot has their records. That is urgent: nothing
        // watches them.
        for slot in &mut log.slots {
            if let Some(first) = slot.pin.map(Lsn::segment).filter(|first| *first < manifest.recover_from) {
                (slot.held, slot.is_due) = (Some(first..manifest.held.end), true);
            }
        }
        manifest.segments.insert(segment, None);
        manifest.held = held_by(&log.slots);
        (manifest.boot, manifest.is_synced) = (options.boot.clone(), options.durability == Durability::Sync);
        self.free_space()
            .and_then(|()| create_segment(&**disk, segment, options.node))
            .and_then(|()| manifest.save(&**disk))
            .and_then(|()| disk.create(File::Watermark))
            .and_then(|()| watermark::write(&**disk, options.node, log.written))
            .map_err(|error| unusable(&**disk, &error))?;
        Ok(Storage::new(self.disk, self.options, log, manifest))
    }
}

/// Refuses the files of a later release, and returns those of other nodes.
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
                file.on(disk),
                preamble.format
            ))
            .hint("start the release that has written it"));
        }
        foreign.extend(preamble.is_foreign(options.node).then_some(*file));
    }
    Ok(foreign)
}

/// Rebuilds an unreadable manifest from the list of files.
fn rebuilt(files: &BTreeMap<File, u64>, options: &Options) -> Manifest {
    let recover_from = files.keys().find_map(|file| file.segment()).unwrap_or(1);
    Manifest { node: options.node, recover_from, ..Manifest::default() }
}
