//! The manifest, and the preamble with which the files of the storage begin.
//!
//! The manifest lists the log segments and snapshots that must exist, so that recovery notices a file that is
//! missing, truncated or an old copy. It also tells whether a restart of the machine may have cut the log
//! short. It is replaced as a whole, by renaming.
//!
//! The preamble names the format of a file, and the node that has written it.

use std::{collections::BTreeMap, io, ops::Range};

use embergrid_types::{CatalogVersion, NodeId, PartitionId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    Disk, File,
    record::{self, ChainLink, Lsn},
};

/// The version of the file format. Files of any other version are rejected.
pub(super) const FORMAT: u32 = 24;

/// The content of the manifest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) node: NodeId,
    /// The id of the machine's boot during which the unsealed segments were written. As long as it is the
    /// same, the operating system still has the unsynced writes.
    pub(super) boot: Option<String>,
    /// Whether every acknowledged entry is synced, because of the durability mode or a clean stop.
    pub(super) is_synced: bool,
    pub(super) segments: Segments,
    /// The first segment that recovery needs. Earlier ones are kept for subscriptions only, and may be
    /// deleted at any time, unless they are in `held`.
    pub(super) recover_from: u32,
    /// The segments that damaged partitions would need after a repair.
    pub(super) held: Range<u32>,
    pub(super) snapshots: BTreeMap<PartitionId, Saved>,
    /// The last *purge* that was enforced. A purge removes erased data, by deleting the files with entries
    /// from before some catalog version. Bytes that recovery cannot read count as entries of this version, so
    /// the next purge deletes them.
    pub(super) enforced: CatalogVersion,
}

/// The segments by number. The value is `None` while a segment may still grow.
type Segments = BTreeMap<u32, Option<Sealed>>;

/// A segment that is synced and does not grow any more.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Sealed {
    /// The length of its records. A torn one may follow.
    pub(super) bytes: u64,
    /// The cluster time at which it was sealed.
    pub(super) at: Timestamp,
    /// The lowest catalog version of its entries.
    pub(super) oldest: CatalogVersion,
}

/// The snapshot of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) bytes: u64,
    /// The end of the log when the snapshot was taken: it covers every record before this. A file with an
    /// earlier cut is an old copy.
    pub(super) cut: Lsn,
    /// The last purge that it has applied.
    pub(super) purged: CatalogVersion,
}

impl Manifest {
    /// Reads the manifest. Returns `None` if it is missing or damaged.
    pub(super) fn load(disk: &dyn Disk) -> io::Result<Option<Self>> {
        Ok(record::read(disk, File::Manifest, FIRST_OFFSET)?.map(|(_, manifest)| manifest))
    }

    /// Replaces the manifest on disk, atomically and durably.
    pub(super) fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut bytes = Vec::new();
        let offset = create(disk, File::NextManifest, self.node)?;
        record::encode(offset, ChainLink::default(), self, &mut bytes)?;
        disk.write(File::NextManifest, offset, &bytes)?;

        disk.sync(File::NextManifest)?;
        disk.rename(File::NextManifest, File::Manifest)?;
        disk.sync_directory()
    }

    /// Whether recovery reads the segment.
    pub(super) fn is_needed(&self, segment: u32) -> bool {
        segment >= self.recover_from || self.held.contains(&segment)
    }

    /// The segments that recovery reads, oldest first.
    pub(super) fn needed_segments(&self) -> impl Iterator<Item = (u32, Option<Sealed>)> {
        self.all_segments().filter(move |(number, _)| self.is_needed(*number))
    }

    /// The segments that are kept for subscriptions only, oldest first.
    pub(super) fn released_segments(&self) -> impl Iterator<Item = (u32, Option<Sealed>)> {
        self.all_segments().filter(move |(number, _)| !self.is_needed(*number))
    }

    fn all_segments(&self) -> impl Iterator<Item = (u32, Option<Sealed>)> {
        self.segments.iter().map(|(number, sealed)| (*number, *sealed))
    }

    /// The bytes of the sealed segments from this one on.
    pub(super) fn log_bytes(&self, from: u32) -> u64 {
        self.segments.range(from..).filter_map(|(_, sealed)| *sealed).map(|sealed| sealed.bytes).sum()
    }

    pub(super) fn snapshot_bytes(&self) -> u64 {
        self.snapshots.values().map(|saved| saved.bytes).sum()
    }
}

/// The first record of every file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Preamble {
    pub(super) format: u32,
    /// The link of this record, which names the owning node in place of a predecessor.
    link: ChainLink,
}

impl Preamble {
    /// Whether another node has written the file.
    pub(super) fn is_foreign(self, node: NodeId) -> bool {
        !self.link.is_owned_by(node)
    }
}

/// The length of the preamble in bytes, and so the offset of the record that follows it.
pub(super) const FIRST_OFFSET: u64 = 26;

/// Creates a file, and writes its preamble. Returns the offset after that.
pub(super) fn create(disk: &dyn Disk, file: File, node: NodeId) -> io::Result<u64> {
    let mut bytes = Vec::new();
    record::encode(record::address(file, 0), ChainLink::owner(node), &FORMAT.to_le_bytes(), &mut bytes)?;
    debug_assert_eq!(bytes.len() as u64, FIRST_OFFSET);

    disk.create(file)?;
    disk.write(file, 0, &bytes)?;
    Ok(FIRST_OFFSET)
}

/// Creates a segment that is still there after a loss of power.
pub(super) fn create_segment(disk: &dyn Disk, number: u32, node: NodeId) -> io::Result<()> {
    create(disk, File::Segment(number), node)?;
    disk.sync(File::Segment(number))?;
    disk.sync_directory()
}

/// The preamble of a file, if it can be read.
pub(super) fn preamble(disk: &dyn Disk, file: File) -> io::Result<Option<Preamble>> {
    let first = record::read(disk, file, 0)?;
    Ok(first.map(|(header, format)| Preamble { format: u32::from_le_bytes(format), link: header.link }))
}
