//! The watermark (protocol rule 45): the synced end of the log, recorded outside of it. A log that ends
//! earlier is damaged.
//!
//! It is overwritten in place, and no write waits for it: a watermark that is old, torn or missing only
//! proves less.

use std::io;

use embergrid_base::mutant::Mutant;
use embergrid_types::NodeId;

use super::{
    Disk, File,
    record::{self, Link, Lsn},
};

/// Records that the log is synced up to here.
pub(super) fn write(disk: &dyn Disk, node: NodeId, synced: Lsn) -> io::Result<()> {
    let mut bytes = Vec::new();
    record::encode(0, Link::owner(node), &synced.0.to_le_bytes(), &mut bytes)?;
    disk.write(File::Watermark, 0, &bytes)?;
    disk.sync(File::Watermark)
}

/// The watermark of this node, if it can be read.
pub(super) fn read(disk: &dyn Disk, node: NodeId) -> io::Result<Option<Lsn>> {
    let found = record::read(disk, File::Watermark, 0)?.filter(|_| !Mutant::IgnoresWatermark.is_on());
    let own = found.filter(|(header, _)| header.link.is_owned_by(node));
    Ok(own.map(|(_, synced)| Lsn(u64::from_le_bytes(synced))))
}
