//! The manifest: the files that there must be, and whether a restart of the machine may have cut the log
//! short.

use std::{collections::BTreeMap, io, ops::Range};

use embergrid_types::{CatalogVersion, NodeId, PartitionId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    Disk, File,
    record::{self, Link, Lsn},
};

/// The format of the files.
pub(super) const FORMAT: u32 = 20;

/// The content of the manifest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) node: NodeId,
    /// The start of the machine during which the unsealed segments were written.
    pub(super) boot: Option<String>,
    /// Nothing was acknowledged before it was synced.
    pub(super) is_synced: bool,
    pub(super) segments: Segments,
    /// Earlier segments are kept for subscriptions only, and may be deleted at any time, unless they are
    /// held.
    pub(super) recover_from: u32,
    /// The segments that damaged partitions would need after a repair.
    pub(super) held: Range<u32>,
    pub(super) snapshots: BTreeMap<PartitionId, Saved>,
    /// The last enforced purge. Bytes that recovery cannot read count as entries of this version, so the next
    /// purge deletes them.
    pub(super) enforced: CatalogVersion,
}

/// The segments by number; none while one may grow.
type Segments = BTreeMap<u32, Option<Sealed>>;

/// A segment that is synced and does not grow any more.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Sealed {
    /// The length of its records. A torn one may follow.
    pub(super) bytes: u64,
    pub(super) at: Timestamp,
    /// The lowest catalog version of its entries.
    pub(super) oldest: CatalogVersion,
}

/// The snapshot of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) bytes: u64,
    /// It has every record before this. A file with an earlier cut is an old copy.
    pub(super) cut: Lsn,
    /// The last purge that it has applied.
    pub(super) purged: CatalogVersion,
}

impl Manifest {
    /// Reads the manifest; none if it is missing or damaged.
    pub(super) fn load(disk: &dyn Disk) -> io::Result<Option<Self>> {
        Ok(record::read(disk, File::Manifest, FIRST_OFFSET)?.map(|(_, manifest)| manifest))
    }

    pub(super) fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut bytes = Vec::new();
        let offset = create(disk, File::NextManifest, self.node)?;
        record::encode(offset, Link::default(), self, &mut bytes)?;
        disk.write(File::NextManifest, offset, &bytes)?;
        disk.sync(File::NextManifest)?;
        disk.rename(File::NextManifest, File::Manifest)?;
        disk.sync_directory()
    }

    /// Whether recovery reads the segment.
    pub(super) fn is_needed(&self, segment: u32) -> bool {
        segment >= self.recover_from || self.held.contains(&segment)
    }

    /// The segments that recovery reads, or the others, oldest first.
    pub(super) fn segments_needed(&self, is_needed: bool) -> impl Iterator<Item = (u32, Option<Sealed>)> {
        let all = self.segments.iter().map(|(number, sealed)| (*number, *sealed));
        all.filter(move |(number, _)| self.is_needed(*number) == is_needed)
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
    link: Link,
}

impl Preamble {
    /// Whether another node has written the file.
    pub(super) fn is_foreign(self, node: NodeId) -> bool {
        !self.link.is_owned_by(node)
    }
}

/// The length of the preamble.
pub(super) const FIRST_OFFSET: u64 = 26;

/// Creates a file, and writes its preamble. Returns the offset after that.
pub(super) fn create(disk: &dyn Disk, file: File, node: NodeId) -> io::Result<u64> {
    let mut bytes = Vec::new();
    record::encode(record::address(file, 0), Link::owner(node), &FORMAT.to_le_bytes(), &mut bytes)?;
    debug_assert_eq!(bytes.len() as u64, FIRST_OFFSET);
    disk.create(file)?;
    disk.write(file, 0, &bytes).map(|()| FIRST_OFFSET)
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
