//! A borrowed record, which the store can take without an allocation.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    Malformed, Record, packed,
    record::{VERSION_BYTES, read_head},
};

/// The bytes of a valid record, and its handle if it has one.
#[derive(Clone, Copy)]
pub struct RecordRef<'a> {
    bytes: &'a [u8],
    handle: Option<&'a Record>,
}

impl<'a> RecordRef<'a> {
    /// Checks packed bytes from another node.
    pub fn new(bytes: &'a [u8]) -> Result<Self, Malformed> {
        packed::check(bytes).map(|()| RecordRef { bytes, handle: None })
    }

    /// The key in the bytes of a record that is not checked yet.
    #[inline]
    pub(crate) fn key_in(bytes: &[u8]) -> Option<&[u8]> {
        let head @ [flags, ..] = *bytes.first_chunk::<3>()?;
        let (len, version) = read_head(head);
        let start = version + usize::from(flags & VERSION_BYTES) + 1;
        bytes.get(start..start + len)
    }

    /// The packed key.
    #[inline]
    pub fn key(&self) -> &'a [u8] {
        RecordRef::key_in(self.bytes).unwrap_or_default()
    }

    pub(super) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    pub(super) fn digest(&self, seed: u64) -> u64 {
        match self.bytes.split_first_chunk::<128>() {
            // At these lengths, two of XXH3's short hashes take fewer instructions than one of all bytes.
            Some((head, rest)) if rest.len() <= 128 => xxh3_64_with_seed(rest, xxh3_64_with_seed(head, seed)),
            // A long hash with a seed would first derive a secret of 192 bytes from it.
            Some(_) => xxh3_64_with_seed(&xxh3_64(self.bytes).to_le_bytes(), seed),
            None => xxh3_64_with_seed(self.bytes, seed),
        }
    }

    /// Whether others hold it too. A copy in the store would then take its memory a second time.
    pub(super) fn is_shared(&self) -> bool {
        self.handle.is_some_and(|handle| !handle.is_unique())
    }

    pub(super) fn to_record(self) -> Record {
        self.handle.map_or_else(|| Record::copy_of(&self), Record::clone)
    }
}

impl<'a> From<&'a Record> for RecordRef<'a> {
    #[inline]
    fn from(record: &'a Record) -> Self {
        RecordRef { bytes: record.bytes(), handle: Some(record) }
    }
}
