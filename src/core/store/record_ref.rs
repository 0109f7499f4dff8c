//! A borrowed record, which the store can take without an allocation.
//!
//! A [`Record`] owns a reference-counted allocation. A backup, however, gets its rows as bytes inside the
//! primary's messages. With a [`RecordRef`], the store can copy those bytes directly over the row that they
//! replace, and allocates only if that is not possible.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    Malformed, Record, packed,
    record::{VERSION_BYTES, read_head},
};

/// The packed bytes of a valid record.
#[derive(Clone, Copy)]
pub struct RecordRef<'a> {
    bytes: &'a [u8],
    /// The record that owns the bytes, if any. The store can then clone the handle instead of copying them.
    handle: Option<&'a Record>,
}

impl<'a> RecordRef<'a> {
    /// Validates packed bytes from another node, and borrows them.
    pub fn new(bytes: &'a [u8]) -> Result<Self, Malformed> {
        packed::check(bytes)?;
        Ok(RecordRef { bytes, handle: None })
    }

    /// Finds the key in the bytes of a record that need not be valid. Returns `None` if they are too short.
    #[inline]
    pub(crate) fn key_in(bytes: &[u8]) -> Option<&[u8]> {
        let head @ [flags, ..] = *bytes.first_chunk::<3>()?;
        let (key_len, version_offset) = read_head(head);
        let key_offset = version_offset + usize::from(flags & VERSION_BYTES) + 1;
        bytes.get(key_offset..key_offset + key_len)
    }

    /// The packed key.
    #[inline]
    pub fn key(&self) -> &'a [u8] {
        RecordRef::key_in(self.bytes).unwrap_or_default()
    }

    pub(super) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// A hash of all bytes, from which the checksums that compare replicas are summed up.
    pub(super) fn digest(&self, seed: u64) -> u64 {
        match self.bytes.split_first_chunk::<128>() {
            // From 128 to 256 bytes, two of XXH3's short hashes take fewer instructions than one of all
            // bytes.
            Some((head, rest)) if rest.len() <= 128 => xxh3_64_with_seed(rest, xxh3_64_with_seed(head, seed)),
            // For a long input, XXH3 would first derive a secret of 192 bytes from the seed. So the seed is
            // mixed in afterwards.
            Some(_) => xxh3_64_with_seed(&xxh3_64(self.bytes).to_le_bytes(), seed),
            None => xxh3_64_with_seed(self.bytes, seed),
        }
    }

    /// Whether the record has other handles than the borrowed one. The store should then share it too,
    /// because a copy would take the memory a second time.
    pub(super) fn is_shared(&self) -> bool {
        self.handle.is_some_and(|handle| !handle.is_unique())
    }

    /// Returns an owned record: another handle if there is one, and otherwise a copy of the bytes.
    pub(super) fn to_record(self) -> Record {
        match self.handle {
            Some(handle) => handle.clone(),
            None => Record::copy_of(&self),
        }
    }
}

impl<'a> From<&'a Record> for RecordRef<'a> {
    #[inline]
    fn from(record: &'a Record) -> Self {
        RecordRef { bytes: record.bytes(), handle: Some(record) }
    }
}
