//! The durable record of a file, as the catalog keeps it for open splits and finished files.

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use bytes::{Buf, BufMut};
use embergrid_types::Offset;

use super::listing::{File, tag};

/// The extent to which a version of a file was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    Unread,
    /// Up to a last record that lacks its line break.
    Tail,
    Read,
    /// The file repeats another file, and is not read.
    Copy,
}

/// A [`File`] as it was last seen, and the position in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) head: u64,
    pub(super) inode: u32,
    /// The [`tag`] of its path.
    pub(super) path: u32,
    pub(super) version: u64,
    /// The offset of the last record that was read.
    pub(super) end: Offset,
    pub(super) extent: Extent,
    pub(super) is_active: bool,
    /// Whether the file has left the listings.
    pub(super) is_absent: bool,
}

impl Mark {
    pub(super) fn new(file: &File, end: Offset, extent: Extent) -> Self {
        let File { head, inode, version, is_active, .. } = *file;
        Mark { head, inode, path: tag(&file.path), version, end, extent, is_active, is_absent: false }
    }

    /// Compact text: one command must hold the marks of all files that `start = "latest"` skips.
    pub(super) fn encode(&self) -> String {
        let mut bytes = Vec::new();
        bytes.put_u64(self.head);
        bytes.put_u32(self.inode);
        bytes.put_u32(self.path);
        bytes.put_u64(self.version);
        bytes.put_u64(self.end.major);
        bytes.put_u32(self.end.minor as u32);
        bytes.put_u8(self.extent as u8);
        bytes.put_u8(self.is_active.into());
        bytes.put_u8(self.is_absent.into());
        STANDARD_NO_PAD.encode(bytes)
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        let bytes = STANDARD_NO_PAD.decode(text).ok()?;
        let mut bytes = &bytes[..];
        let extents = [Extent::Unread, Extent::Tail, Extent::Read, Extent::Copy];
        Some(Mark {
            head: bytes.try_get_u64().ok()?,
            inode: bytes.try_get_u32().ok()?,
            path: bytes.try_get_u32().ok()?,
            version: bytes.try_get_u64().ok()?,
            end: Offset { major: bytes.try_get_u64().ok()?, minor: bytes.try_get_u32().ok()?.into() },
            extent: *extents.get(usize::from(bytes.try_get_u8().ok()?))?,
            is_active: bytes.try_get_u8().ok()? != 0,
            is_absent: bytes.try_get_u8().ok()? != 0,
        })
    }
}
