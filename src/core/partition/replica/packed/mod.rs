//! Entries as bytes: one format for links, frames, the disk and the retained log.
//!
//! ```text
//! position       generation, epoch, seq
//! view           the catalog version; in front, because the storage reads it for purges
//! changes        their count; for each its kind (1), then its map and rows, or a section of bincode
//! time
//! flags (1)
//! request        only with ANSWERED: session, number, and its distance from the watermark
//! details        only with DETAILS: the answer as a section of bincode; then, for each of its two rows, 0, or 1 and the row
//! replaced row   only if the first change is a REPLACING_PUT, and the receiver does not take it from its own store
//! ```
//!
//! Numbers are LEB128. A row is twice its length, and then its bytes. In the retained log, an odd number
//! stands for a [`Handle`] instead. The rows in an answer are mostly those of the first change: they are
//! packed once, and unpacked as one.

#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod read;
#[cfg(test)]
mod tests;
mod write;

use bytes::Bytes;
use embergrid_types::{CatalogVersion, Fingerprint, MapId, Position};
pub(crate) use read::{EntryRef, PutRef};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
pub(crate) use write::Packer;

use super::entry::{Answer, Entry};
use crate::store::Record;

/// The longest row that the retained log copies. For a longer one, a handle takes less memory.
pub(crate) const MAX_INLINE_BYTES: usize = 168;

/// The longest LEB128 encoding of 64 bits.
const MAX_NUMBER_BYTES: usize = 10;

/// The kinds of changes. Those up to `TTL` have the old row after the new one, except for the first two.
mod kind {
    pub(super) const INSERT: u8 = 0;
    pub(super) const REPLACING_PUT: u8 = 1;
    pub(super) const PUT: u8 = 2;
    pub(super) const SCORED: u8 = 3;
    pub(super) const TTL: u8 = 4;
    pub(super) const REMOVE: u8 = 5;
    pub(super) const EXPIRE: u8 = 6;
    pub(super) const EVENT: u8 = 7;
    pub(super) const EVENTS: u8 = 8;
    pub(super) const EVICT: u8 = 9;
    pub(super) const OTHER: u8 = 10;
}

/// The flags of an answer.
mod flag {
    pub(super) const ANSWERED: u8 = 1;
    pub(super) const APPLIED: u8 = 1 << 1;
    /// The row's version is the entry's seq.
    pub(super) const NEW_VERSION: u8 = 1 << 2;
    pub(super) const OVERWROTE: u8 = 1 << 3;
    /// The answer has the row before the first change.
    pub(super) const SHOWS_OLD: u8 = 1 << 4;
    /// The answer has the row after the first change.
    pub(super) const SHOWS_NEW: u8 = 1 << 5;
    pub(super) const DETAILS: u8 = 1 << 6;
}

type Details = (Fingerprint, Option<MapId>, Answer);

/// A long row beside the bytes of the retained log.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) row: Record,
    pub(crate) map: MapId,
    /// Whether it counts against the log's limit. A row that an entry writes counts for the store, or for the
    /// entry that replaces it.
    pub(crate) is_charged: bool,
}

/// The bytes of one entry. Only its position has been checked.
#[derive(Clone, Debug)]
pub struct PackedEntry {
    position: Position,
    bytes: Bytes,
}

impl PackedEntry {
    /// None if the bytes do not begin with a position.
    pub(crate) fn new(bytes: Bytes) -> Option<Self> {
        Some(PackedEntry { position: EntryRef::new(&bytes, &[]).position()?, bytes })
    }

    pub(crate) fn view(&self) -> EntryRef<'_> {
        EntryRef::new(&self.bytes, &[])
    }

    /// The catalog version in effect after the entry.
    pub(crate) fn catalog(&self) -> CatalogVersion {
        self.view().head().map(|(_, view)| view).unwrap_or_default()
    }

    /// The entry's position in the log.
    pub fn position(&self) -> Position {
        self.position
    }
}

impl From<&Entry> for PackedEntry {
    fn from(entry: &Entry) -> Self {
        let mut bytes = Vec::with_capacity(entry.payload());
        Packer::new(&mut bytes).entry(entry);
        PackedEntry { position: entry.position, bytes: bytes.into() }
    }
}

impl Serialize for PackedEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.bytes)
    }
}

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        PackedEntry::from(self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut is_whole = true;
        let entry = EntryRef::new(&Bytes::deserialize(deserializer)?, &[]).unpack_over(|_, _| {
            is_whole = false;
            None
        });
        entry.filter(|_| is_whole).ok_or_else(|| D::Error::custom("the packed entry is malformed"))
    }
}
