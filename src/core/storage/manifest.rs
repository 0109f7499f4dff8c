//! The manifest: the files that there must be, and whether a restart of the machine may have cut the log short.

use std::{collections::BTreeMap, io};

use embergrid_base::types::{NodeId, PartitionId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    Disk, File,
    record::{self, Link},
};

/// The format of the files. Each begins with a record that holds nothing else.
pub(super) const FORMAT: u32 = 1;

/// The content of the manifest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) node: NodeId,
    /// The start of the machine during which the unsealed segments were written.
    pub(super) boot: Option<String>,
    /// Nothing was acknowledged before it was synced.
    pub(super) is_synced: bool,
    /// By number; none while it may grow.
    pub(super) segments: BTreeMap<u32, Option<Sealed>>,
    /// Earlier segments are kept for subscriptions only, and may be deleted at any time.
    pub(super) replay_from: u32,
    /// The partitions that have a snapshot, and about how long it is.
    pub(super) snapshots: BTreeMap<PartitionId, u64>,
}

/// A segment that is synced and does not grow any more.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Sealed {
    /// The length of its records. A torn one may follow.
    pub(super) bytes: u64,
    pub(super) at: Timestamp,
}

impl Manifest {
    pub(super) fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut bytes = Vec::new();
        let offset = create(disk, File::NextManifest)?;
        record::encode(offset, Link::default(), self, &mut bytes)?;
        disk.write(File::NextManifest, offset, &bytes)?;
        disk.sync(File::NextManifest)?;
        disk.rename(File::NextManifest, File::Manifest)?;
        disk.sync_folder()
    }

    /// The bytes of the sealed segments from this one on.
    pub(super) fn log_bytes(&self, from: u32) -> u64 {
        self.segments.range(from..).filter_map(|(_, sealed)| *sealed).map(|sealed| sealed.bytes).sum()
    }

    pub(super) fn snapshot_bytes(&self) -> u64 {
        self.snapshots.values().sum()
    }
}

/// The length of the record with the format.
pub(super) const FIRST_OFFSET: u64 = 26;

/// Creates a file, and writes its format. Returns the offset after that.
pub(super) fn create(disk: &dyn Disk, file: File) -> io::Result<u64> {
    let mut bytes = Vec::new();
    record::encode(record::address(file, 0), Link::default(), &FORMAT.to_le_bytes(), &mut bytes)?;
    debug_assert_eq!(bytes.len() as u64, FIRST_OFFSET);
    disk.create(file)?;
    disk.write(file, 0, &bytes).map(|()| FIRST_OFFSET)
}

/// Creates a segment that is still there after a loss of power.
pub(super) fn create_segment(disk: &dyn Disk, number: u32) -> io::Result<()> {
    create(disk, File::Segment(number))?;
    disk.sync(File::Segment(number))?;
    disk.sync_folder()
}

/// The format of a file, if it can be read.
pub(super) fn format_of(disk: &dyn Disk, file: File) -> io::Result<Option<u32>> {
    Ok(record::read(disk, file, 0)?.map(|(_, format)| u32::from_le_bytes(format)))
}
