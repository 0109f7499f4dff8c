//! The newest labels of a ledger, which it keeps one by one. A *ledger* holds the labels of one entity, so
//! that rolling features can aggregate them, and it summarises the older ones.
//!
//! A label, such as a chargeback, is true for a row during an interval of time. Its entry is *open* while the
//! label is true, and *closed* once it has been taken back. The entries form a sorted array with a fixed
//! stride, which is searched and changed without being unpacked.
//!
//! ```text
//! stride (2)       the length of each entry, which the longest sample decides
//! for each entry   until (8), from (8), row (8), the length of the sample (LEB128), the sample, padding
//! ```

use std::ops::Range;

use super::take;
use crate::rolling::timeline::{push_section, take_section};

/// The end of the interval of a label that is still true.
pub(super) const OPEN: i64 = i64::MAX;

/// One interval in which the label of a row is true.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    /// The time at which the label was taken back, or [`OPEN`].
    pub(super) until: i64,
    /// The time at which the label turned true.
    pub(super) from: i64,
    /// The hash of the row's key.
    pub(super) row: u64,
    /// The packed value that the series aggregates.
    pub(super) sample: &'a [u8],
}

impl<'a> Entry<'a> {
    /// The entry's place among events. The row breaks ties, so the order of delivery does not matter.
    pub(super) fn rank(self) -> (i64, u64) {
        (self.from, self.row)
    }

    /// Closed entries come first, in the order in which they are dropped. Open ones follow in the order in
    /// which they are moved into the ledger's summaries.
    fn sort_key(self) -> (i64, (i64, u64)) {
        (self.until, self.rank())
    }

    fn unpack(mut bytes: &'a [u8]) -> Option<Self> {
        Some(Entry {
            until: i64::from_le_bytes(take(&mut bytes)?),
            from: i64::from_le_bytes(take(&mut bytes)?),
            row: u64::from_le_bytes(take(&mut bytes)?),
            sample: take_section(&mut bytes),
        })
    }

    fn pack(self, stride: usize, out: &mut Vec<u8>) {
        let end = out.len() + stride;
        out.extend_from_slice(
            [self.until.to_le_bytes(), self.from.to_le_bytes(), self.row.to_le_bytes()].as_flattened(),
        );
        push_section(out, |out| out.extend_from_slice(self.sample));
        out.resize(end, 0);
    }
}

/// The length of an entry with a sample of `sample` bytes: three fields, the sample's LEB128 length, and the
/// sample.
pub(super) fn stride(sample: usize) -> usize {
    let length_bytes = if sample < 0x80 { 1 } else { 2 };
    3 * size_of::<i64>() + length_bytes + sample
}

/// Packed entries.
#[derive(Clone, Copy)]
pub(super) struct Entries<'a> {
    stride: usize,
    bytes: &'a [u8],
}

impl<'a> Entries<'a> {
    pub(super) fn unpack(mut bytes: &'a [u8]) -> Self {
        // An empty array has no header. Its stride must still not be 0, because `len` divides by it.
        let packed_stride = take(&mut bytes).map_or(0, u16::from_le_bytes);
        Entries { stride: stride(0).max(packed_stride.into()), bytes }
    }

    pub(super) fn len(self) -> usize {
        self.bytes.len() / self.stride
    }

    /// The number of entries that were taken back.
    pub(super) fn closed(self) -> usize {
        self.partition_point(|entry| entry.until != OPEN)
    }

    fn get(self, index: usize) -> Option<Entry<'a>> {
        Entry::unpack(self.bytes.get(index * self.stride..(index + 1) * self.stride)?)
    }

    pub(super) fn range(self, indexes: Range<usize>) -> impl DoubleEndedIterator<Item = Entry<'a>> {
        indexes.filter_map(move |index| self.get(index))
    }

    /// Binary search for the number of leading entries that satisfy a condition.
    pub(super) fn partition_point(self, is_before: impl Fn(Entry<'a>) -> bool) -> usize {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle).is_some_and(&is_before) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The index at which an entry is, or would be inserted.
    fn position(self, entry: Entry<'_>) -> usize {
        self.partition_point(|other| other.sort_key() < entry.sort_key())
    }

    /// Copies the entries with each sample replaced. `map` must not return a longer sample, because the
    /// stride stays.
    pub(super) fn map_samples(self, mut map: impl FnMut(&'a [u8]) -> &'a [u8]) -> Editor {
        let mut bytes = Vec::with_capacity(self.bytes.len());
        for entry in self.range(0..self.len()) {
            let mapped = Entry { sample: map(entry.sample), ..entry };
            mapped.pack(self.stride, &mut bytes);
        }
        Editor { stride: self.stride, bytes }
    }

    /// Copies the entries for editing, with capacity for one more.
    pub(super) fn edit(self) -> Editor {
        let mut bytes = Vec::with_capacity(self.bytes.len() + self.stride);
        bytes.extend_from_slice(self.bytes);
        Editor { stride: self.stride, bytes }
    }
}

/// [`Entries`] that are being changed.
pub(super) struct Editor {
    stride: usize,
    bytes: Vec<u8>,
}

impl Editor {
    pub(super) fn view(&self) -> Entries<'_> {
        Entries { stride: self.stride, bytes: &self.bytes }
    }

    pub(super) fn insert(&mut self, entry: Entry<'_>) {
        let entries = self.view();
        let stride = stride(entry.sample.len());
        let index = entries.position(entry);

        // A sample that is longer than all others widens every entry.
        if stride > self.stride {
            let mut bytes = Vec::with_capacity((entries.len() + 1) * stride);
            for stored in entries.range(0..entries.len()) {
                stored.pack(stride, &mut bytes);
            }
            *self = Editor { stride, bytes };
        }

        // Append the entry, and rotate it into its place.
        entry.pack(self.stride, &mut self.bytes);
        self.bytes[index * self.stride..].rotate_right(self.stride);
    }

    /// Removes the entry with the same row and interval, and returns its sample.
    pub(super) fn remove(&mut self, entry: Entry<'_>) -> Option<Vec<u8>> {
        let index = self.view().position(entry);
        let found = self.view().get(index)?;
        if found.sort_key() != entry.sort_key() {
            return None;
        }

        let sample = found.sample.to_vec();
        self.drain(index..index + 1);
        Some(sample)
    }

    pub(super) fn drain(&mut self, indexes: Range<usize>) {
        self.bytes.drain(indexes.start * self.stride..indexes.end * self.stride);
    }

    /// Appends the stride and the entries; nothing if there are no entries.
    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        if !self.bytes.is_empty() {
            out.extend_from_slice(&(self.stride as u16).to_le_bytes());
            out.extend_from_slice(&self.bytes);
        }
    }
}
