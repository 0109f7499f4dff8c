//! The checkpoint of a file: what identifies the file, and how far it was read.
//!
//! The catalog, the cluster's replicated metadata, keeps one as text for each file that a source is reading
//! or has finished. From these, a new task on any node recognizes the files and goes on where the last one
//! stopped.

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use bytes::{Buf, BufMut};
use embergrid_types::Offset;

use super::listing::{File, tag};

/// The extent to which a version of a file was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// The file may have records that were not read yet.
    Unread,
    /// The file was read up to a last record that lacks its line break.
    Tail,
    /// The file was read to its end.
    Read,
    /// The file repeats another file, and is not read.
    Copy,
}

/// The checkpoint of a [`File`]: the file as it was last seen, and the position in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileCheckpoint {
    /// The file's [fingerprint](File::fingerprint): the hash of a log's first record, or else of the path.
    pub(super) fingerprint: u64,
    pub(super) inode: u32,
    /// The [`tag`], a 32-bit hash, of its path.
    pub(super) path: u32,
    pub(super) version: u64,
    /// The offset of the last record that was read. For text, that is the length and the CRC-32 of the
    /// content so far.
    pub(super) end: Offset,
    pub(super) extent: Extent,
    /// Whether the file was a log that could still get further lines.
    pub(super) is_active: bool,
    /// Whether the file has left the listings.
    pub(super) is_absent: bool,
}

impl FileCheckpoint {
    pub(super) fn new(file: &File, end: Offset, extent: Extent) -> Self {
        let File { fingerprint, inode, version, is_active, .. } = *file;
        FileCheckpoint {
            fingerprint,
            inode,
            path: tag(&file.path),
            version,
            end,
            extent,
            is_active,
            is_absent: false,
        }
    }

    /// Encodes the checkpoint as text. It must be compact, because one command of the catalog holds the
    /// checkpoints of all files that `start = "latest"` skips.
    pub(super) fn encode(&self) -> String {
        let mut bytes = Vec::new();
        bytes.put_u64(self.fingerprint);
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

    /// The inverse of [`encode`](Self::encode). Returns `None` if the text is malformed.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let bytes = STANDARD_NO_PAD.decode(text).ok()?;
        let mut bytes = &bytes[..];
        let extents = [Extent::Unread, Extent::Tail, Extent::Read, Extent::Copy];
        Some(FileCheckpoint {
            fingerprint: bytes.try_get_u64().ok()?,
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
