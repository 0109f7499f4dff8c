//! The start (protocol rule 39): what the files have, and how far they can be trusted. Nothing is changed until the control group
//! has recorded that, so a crash during a recovery leads to the same one again.

use std::{collections::BTreeMap, io, sync::Arc};

use embergrid_base::types::{Error, Result, Timestamp};

use super::{
    Disk, File, Options, Replayed, Storage,
    disk::unusable,
    log::Log,
    manifest::{FIRST_OFFSET, FORMAT, Manifest, Sealed, create_segment, format_of},
    record::{self, HEADER_BYTES, Header, Lsn},
};
use crate::catalog::{Durability, FoundReplica, Integrity, Inventory};

/// Devices write at least so many bytes atomically.
const SECTOR_BYTES: usize = 512;

/// The files of a node that starts: [open](Recovery::open) them, [replay](Recovery::replay) them, have the
/// [inventory](Recovery::inventory) recorded, and [finish](Recovery::finish).
pub struct Recovery {
    pub(super) disk: Arc<dyn Disk>,
    options: Options,
    /// With their lengths.
    pub(super) files: BTreeMap<File, u64>,
    /// With all segments sealed that are there.
    pub(super) manifest: Manifest,
    /// The best that a replica can be; none if the folder is new.
    pub(super) integrity: Option<Integrity>,
}

impl Recovery {
    /// Reads the manifest, and finds the end of the log.
    ///
    /// # Errors
    /// If the folder cannot be read or written, or its files are of another node or a later release. Damage is no error.
    pub fn open(disk: Arc<dyn Disk>, options: Options, now: Timestamp) -> Result<Self> {
        let failed = |error| unusable(&*disk, &error);
        // Whether it can be written has to be known before the cluster counts on this node.
        disk.create(File::NextSnapshot).and_then(|()| disk.remove(File::NextSnapshot)).map_err(failed)?;
        let files: BTreeMap<File, u64> = disk.list().map_err(failed)?.into_iter().collect();
        files.keys().try_for_each(|file| check_format(&*disk, *file))?;
        let found: Option<(_, Manifest)> =
            record::read(&*disk, File::Manifest, FIRST_OFFSET).map_err(failed)?;
        let is_same_boot =
            found.as_ref().is_some_and(|(_, found)| found.boot.is_some() && found.boot == options.boot);
        let (manifest, integrity) = match found {
            Some((_, found)) if found.node != options.node => {
                return Err(Error::invalid(format!(
                    "the folder `{}` has the rows of another node, {}",
                    disk.path(),
                    found.node
                ))
                .hint("put it back into that node's data folder, or remove it to give the rows up"));
            }
            Some((_, found)) if found.is_synced || is_same_boot => (found, Some(Integrity::Complete)),
            Some((_, found)) => (found, Some(Integrity::Unsynced)),
            None => (
                rebuilt(&files, &options),
                files.values().any(|bytes| *bytes > FIRST_OFFSET).then_some(Integrity::Damaged),
            ),
        };
        let mut recovery = Recovery { disk: disk.clone(), options, files, manifest, integrity };
        recovery.complete_manifest(is_same_boot, now).map_err(failed)?;
        Ok(recovery)
    }

    /// Adds what was written after the manifest. It is synced now, because from here on it counts as logged.
    fn complete_manifest(&mut self, is_same_boot: bool, now: Timestamp) -> io::Result<()> {
        let Manifest { segments, replay_from, snapshots, .. } = &mut self.manifest;
        segments
            .retain(|number, _| number >= replay_from || self.files.contains_key(&File::Segment(*number)));
        for (&file, &length) in &self.files {
            match file {
                File::Snapshot(partition) => drop(snapshots.insert(partition, length)),
                File::Segment(number) if segments.get(&number).is_none_or(Option::is_none) => {
                    self.disk.sync(file)?;
                    let bytes =
                        untorn(number, &self.disk.read(file, 0, length as usize)?, is_same_boot) as u64;
                    segments.insert(number, Some(Sealed { bytes, at: now }));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// On a full disk, deletes the segments that are kept for subscriptions only.
    fn make_room(&self) -> io::Result<()> {
        for number in self.manifest.segments.keys().take_while(|number| **number < self.manifest.replay_from)
        {
            if self.disk.space()?.free < self.options.reserve_bytes {
                self.disk.remove(File::Segment(*number))?;
            }
        }
        Ok(())
    }

    /// The bytes that a replay reads.
    pub fn bytes(&self) -> u64 {
        self.manifest.snapshot_bytes() + self.manifest.log_bytes(self.manifest.replay_from)
    }

    /// What the node reports when it starts; none if the folder is new.
    pub fn inventory(&self, replayed: &Replayed) -> Option<Inventory> {
        let intact = self.integrity?;
        let integrity = |is_damaged| if is_damaged { Integrity::Damaged } else { intact };
        let replicas = replayed.replicas.iter().map(|(partition, replica)| {
            let generation = replica.state.as_ref().map(|state| state.end().generation);
            (*partition, FoundReplica { generation, integrity: integrity(replica.damage.is_some()) })
        });
        Some(Inventory { replicas: replicas.collect(), others: integrity(replayed.damage.is_some()) })
    }

    /// Begins a new segment, once the inventory is recorded in a cluster of so many partitions.
    pub fn finish(self, replayed: &mut Replayed, partitions: u16) -> Result<Storage> {
        replayed.pin_damaged(partitions, Lsn::new(self.manifest.replay_from, 0));
        self.make_room().map_err(|error| unusable(&*self.disk, &error))?;
        let Recovery { disk, options, mut manifest, .. } = self;
        // Without a manifest, snapshots may know of later segments than there are.
        let cuts = replayed.replicas.values().map(|replica| replica.complete_before.segment());
        let segment = manifest.segments.keys().copied().chain(cuts).max().unwrap_or(0) + 1;
        manifest.segments.insert(segment, None);
        (manifest.boot, manifest.is_synced) = (options.boot.clone(), options.durability == Durability::Sync);
        create_segment(&*disk, segment)
            .and_then(|()| manifest.save(&*disk))
            .map_err(|error| unusable(&*disk, &error))?;
        let mut log = Log::new(segment);
        for (partition, replica) in &replayed.replicas {
            log.slot(*partition).clone_from(&replica.slot);
        }
        Ok(Storage::new(disk, options, log, manifest))
    }
}

fn check_format(disk: &dyn Disk, file: File) -> Result<()> {
    match format_of(disk, file).map_err(|error| unusable(disk, &error))? {
        Some(format) if format > FORMAT => Err(Error::invalid(format!(
            "{} has format {format}, and this release reads up to {FORMAT}",
            file.on(disk)
        ))
        .hint("start the release that has written it")),
        _ => Ok(()),
    }
}

/// In place of a manifest that cannot be read.
fn rebuilt(files: &BTreeMap<File, u64>, options: &Options) -> Manifest {
    let first =
        files.keys().find_map(|file| if let File::Segment(number) = file { Some(*number) } else { None });
    let (segments, snapshots) = (BTreeMap::new(), BTreeMap::new());
    Manifest {
        node: options.node,
        boot: None,
        is_synced: false,
        segments,
        replay_from: first.unwrap_or(1),
        snapshots,
    }
}

/// The length of a segment without its torn end. A record is torn if the file ends in it or, after a restart of the machine, if it
/// has a sector of zeros (as in etcd's `isTornEntry`). Anything else that is wrong is damage, and stays for the replay to find.
fn untorn(segment: u32, bytes: &[u8], is_same_boot: bool) -> usize {
    let mut at = bytes.len().min(FIRST_OFFSET as usize);
    loop {
        let header = Header::parse(Lsn::new(segment, at as u64).0, &bytes[at..]);
        let end = at + header.map_or(HEADER_BYTES, |header| header.length);
        let is_valid = header.is_some_and(|header| header.body(&bytes[at..]).is_some());
        if end > bytes.len() || (!is_valid && !is_same_boot && has_empty_sector(bytes, at, end)) {
            return at;
        }
        if header.is_none() {
            return bytes.len();
        }
        at = end;
    }
}

fn has_empty_sector(bytes: &[u8], start: usize, end: usize) -> bool {
    let piece = |sector: usize| {
        &bytes[(sector * SECTOR_BYTES).max(start)..((sector + 1) * SECTOR_BYTES).min(bytes.len())]
    };
    (start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES))
        .any(|sector| piece(sector).iter().all(|byte| *byte == 0))
}
