//! The watermark: a small file that records how far the write-ahead log is synced (protocol rule 45).
//!
//! A truncated log, or an old copy of it, is well-formed and does not show that records are missing. So its
//! synced end is recorded outside of its directory, and recovery reports a log that ends earlier as damaged.
//!
//! The file is overwritten in place, and no write of a row waits for it. That is safe, because a watermark
//! that is old, torn or missing only proves less.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::io;

use embergrid_base::mutant::Mutant;
use embergrid_types::NodeId;

use super::{
    Disk, File,
    record::{self, ChainLink, Lsn},
};

/// Records that the log is synced up to `synced`.
pub(super) fn write(disk: &dyn Disk, node: NodeId, synced: Lsn) -> io::Result<()> {
    let mut bytes = Vec::new();
    record::encode(0, ChainLink::owner(node), &synced.0.to_le_bytes(), &mut bytes)?;
    disk.write(File::Watermark, 0, &bytes)?;
    disk.sync(File::Watermark)
}

/// The watermark of this node, if it can be read.
pub(super) fn read(disk: &dyn Disk, node: NodeId) -> io::Result<Option<Lsn>> {
    let Some((header, synced)) = record::read::<[u8; 8]>(disk, File::Watermark, 0)? else { return Ok(None) };
    if Mutant::IgnoresWatermark.is_on() || !header.link.is_owned_by(node) {
        return Ok(None);
    }
    Ok(Some(Lsn(u64::from_le_bytes(synced))))
}
