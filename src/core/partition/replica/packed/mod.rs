//! The packed form of a log entry: one byte format for the network, the disk and the *retained log*, which
//! keeps the latest committed entries in memory.
//!
//! Because the format is shared, a backup can log and retain the bytes that it has received without unpacking
//! them. `write` packs entries, and `read` unpacks them. The common case, a put with a plain answer, is
//! encoded by hand; rare changes and answers go into a *section*, which is a length followed by bincode.
//!
//! ```text
//! position       generation, epoch, seq
//! view           the catalog version; in front, because the storage reads it for purges
//! changes        their count; for each its kind (1 byte), then its map and rows, or a section
//! time           partition time
//! flags          1 byte that describes the answer; 0 if there is none
//! request        only with ANSWERED: session, number, and number - acknowledged_below
//! details        only with DETAILS: the answer as a section; then, for each of its two rows,
//!                the byte 0, or the byte 1 and the row
//! replaced row   only if the first change is a REPLACING_PUT, and the receiver does not take
//!                the row from its own store
//! ```
//!
//! Numbers are LEB128. A row is twice its length, followed by its bytes. In the retained log, an odd number
//! `2 * i + 1` stands for the [`Handle`] with the index `i` instead.
//!
//! The rows in an answer are mostly those of the first change. Then a flag says so, and the row is packed
//! only once and shared when it is unpacked.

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

/// The byte that begins a change. Unless it is `OTHER`, the map follows, and then one or two rows.
mod kind {
    /// A put under a new key: the new row.
    pub(super) const INSERT: u8 = 0;
    /// A put that replaces a row, as the first change: the new row. The old one is at the end of the entry,
    /// where it can be left out.
    pub(super) const REPLACING_PUT: u8 = 1;

    // These have the new row, and then the old one.
    pub(super) const PUT: u8 = 2;
    pub(super) const SCORED: u8 = 3;
    pub(super) const TTL: u8 = 4;

    // These have one record: the row that is removed, or the events for a window state.
    pub(super) const REMOVE: u8 = 5;
    pub(super) const EXPIRE: u8 = 6;
    pub(super) const EVENT: u8 = 7;
    pub(super) const EVENTS: u8 = 8;
    pub(super) const EVICT: u8 = 9;

    /// A row that comes back from the archive: that row.
    pub(super) const RECALL: u8 = 10;

    /// Any other change, as a section.
    pub(super) const OTHER: u8 = 11;
}

/// The bits of the flags byte. For most answers, they are all that has to be stored.
mod flag {
    /// The entry answers a request.
    pub(super) const ANSWERED: u8 = 1;
    /// The value of `Outcome::applied`.
    pub(super) const APPLIED: u8 = 1 << 1;
    /// The version in the answer is the entry's seq.
    pub(super) const NEW_VERSION: u8 = 1 << 2;
    /// The value of `Outcome::overwrote`.
    pub(super) const OVERWROTE: u8 = 1 << 3;
    /// The answer has the row before the first change.
    pub(super) const SHOWS_OLD: u8 = 1 << 4;
    /// The answer has the row after the first change.
    pub(super) const SHOWS_NEW: u8 = 1 << 5;
    /// The flags cannot express the answer, so it follows in full.
    pub(super) const DETAILS: u8 = 1 << 6;
}

/// The section that follows the flag `DETAILS`: the fingerprint and the map of a request with an idempotency
/// key, and the answer without its rows.
type Details = (Fingerprint, Option<MapId>, Answer);

/// A reference to a row that the retained log shares instead of copying it.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) row: Record,
    pub(crate) map: MapId,
    /// Whether the row counts against the log's limit. A row that an entry writes does not: it counts for the
    /// store while it is current, and afterwards for the entry that has replaced it.
    pub(crate) is_charged: bool,
}

/// The bytes of one entry, without handles. Only its position has been checked, so the rest may be malformed.
#[derive(Clone, Debug)]
pub struct PackedEntry {
    position: Position,
    bytes: Bytes,
}

impl PackedEntry {
    /// Returns `None` if the bytes do not begin with a position.
    pub(crate) fn new(bytes: Bytes) -> Option<Self> {
        let position = EntryRef::new(&bytes, &[]).position()?;
        Some(PackedEntry { position, bytes })
    }

    /// Borrows the bytes for reading.
    pub(crate) fn as_entry_ref(&self) -> EntryRef<'_> {
        EntryRef::new(&self.bytes, &[])
    }

    /// The catalog version in effect after the entry.
    pub(crate) fn catalog(&self) -> CatalogVersion {
        self.as_entry_ref().head().map(|(_, view)| view).unwrap_or_default()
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
        let bytes = Bytes::deserialize(deserializer)?;

        // There is no store here to supply a replaced row, so an entry that lacks it is malformed.
        let mut lacks_replaced_row = false;
        let entry = EntryRef::new(&bytes, &[]).unpack_over(|_, _| {
            lacks_replaced_row = true;
            None
        });
        match entry {
            Some(entry) if !lacks_replaced_row => Ok(entry),
            _ => Err(D::Error::custom("the packed entry is malformed")),
        }
    }
}
