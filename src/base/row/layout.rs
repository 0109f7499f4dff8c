//! The byte layout of a packed row.
//!
//! ```text
//! schema id (u32 LE)
//! null bitmap      one bit per column, in slot order, set = null; bits beyond the last column are 0
//! fixed section    in slot order, little-endian, unaligned; a null's bytes are 0
//! offsets          a u32 LE per element of the variable section: its end, from that section's start
//! variable section the bytes of `str`, `bytes` and list columns in slot order; a null takes none
//! missing flags    one bit per column, in slot order, without trailing zero bytes; most rows have none
//! ```
//!
//! A *missing flag* says that the value of a column is [missing](super::RowRef::is_missing), or in a score
//! column, that it is [stale](super::RowRef::is_stale). A missing value should be there but could not be had,
//! and a stale score was kept although its inputs have changed.
//!
//! A column's *slot* is its rank by (schema that introduced it, index in the schema). A schema that adds
//! columns only appends slots, so the sections of an older row are prefixes of the newer layout's: a row is
//! read with nothing but the [`Layout`] of the schema id that it carries, and what it lacks reads as null.
//!
//! A schema that drops or widens a column moves the slots after it, so that new rows waste no bytes. The
//! layouts of the older rows are *moved* then: each has a table that says where those rows hold each column.
//!
//! The form is canonical: two rows of one schema are equal exactly when their bytes are (NaN payloads
//! included).

use embergrid_types::SchemaId;

use super::{Column, Kind};

pub(super) const HEADER_BYTES: usize = 4;

/// The sections of rows written under one schema id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    pub(super) schema: SchemaId,
    /// The number of slots.
    pub(super) slots: usize,
    /// The offset of the fixed section.
    pub(super) fixed_at: usize,
    /// The offset of the table of offsets.
    pub(super) offsets_at: usize,
    /// The offset of the variable section, which is also the length of a row in which that section is
    /// empty.
    pub(super) variable_at: usize,
    /// Set if a later schema has dropped or widened one of its columns. For each rank of the schema that
    /// reads the rows, it has the slot in these rows, unless they predate the column.
    pub(super) moved: Option<Box<[Option<Slot>]>>,
}

impl Layout {
    /// The layout of the schema `id`, whose columns are given in slot order, and the slot of each.
    pub(super) fn of<'a>(id: SchemaId, columns: impl Iterator<Item = &'a Column>) -> (Layout, Vec<Slot>) {
        let mut fixed_bytes = 0;
        let mut variables = 0;
        let mut slots = Vec::new();
        for (rank, column) in columns.enumerate() {
            let kind = column.kind_at(id);
            let (end, len) = match kind.fixed_bytes() {
                Some(len) => (&mut fixed_bytes, len),
                None => (&mut variables, 1),
            };
            let is_unconstrained =
                column.is_generated() && column.nullable && column.min.or(column.max).is_none();

            // A history has at most 4,096 columns of at most 256 KiB each, so neither cast truncates.
            slots.push(Slot { kind, rank: rank as u16, is_unconstrained, at: *end as u32 });
            *end += len;
        }

        let fixed_at = HEADER_BYTES + slots.len().div_ceil(8);
        let offsets_at = fixed_at + fixed_bytes;
        let variable_at = offsets_at + 4 * variables;
        (Layout { schema: id, slots: slots.len(), fixed_at, offsets_at, variable_at, moved: None }, slots)
    }

    /// Translates a slot of the schema that reads a row into the slot in a row of this layout. For a column
    /// that is newer than the row, the result is `None` or a slot beyond the row's last.
    #[inline(always)]
    pub(super) fn locate(&self, slot: Slot) -> Option<Slot> {
        match &self.moved {
            None => Some(slot),
            Some(moved) => *moved.get(slot.rank())?,
        }
    }

    /// The number of elements of the variable section. Each has an offset of 4 bytes.
    pub(super) fn variables(&self) -> usize {
        (self.variable_at - self.offsets_at) / 4
    }
}

/// The location of one column, valid in every layout that is not moved. Kept small, because reading a row
/// touches only slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    pub(super) kind: Kind,
    /// The column's place in slot order.
    rank: u16,
    /// Whether the grid fills the column, and it takes null and every value of its type. Writing it then
    /// needs no check.
    pub(super) is_unconstrained: bool,
    /// The offset in the fixed section, or the index in the variable section.
    at: u32,
}

/// The location of a column's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    /// At this distance from the start of the fixed section.
    Fixed { at: usize, len: usize },
    /// The element of the variable section with this index.
    Variable { index: usize },
}

impl Slot {
    /// Its bit in the null bitmap.
    pub fn rank(self) -> usize {
        usize::from(self.rank)
    }

    /// The offset in the fixed section, or the index in the variable section.
    #[inline]
    pub(super) fn at(self) -> usize {
        self.at as usize
    }

    #[inline]
    pub(super) fn span(self) -> Span {
        match self.kind.fixed_bytes() {
            Some(len) => Span::Fixed { at: self.at(), len },
            None => Span::Variable { index: self.at() },
        }
    }
}

/// A set of slots, laid out like a null bitmap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SlotSet(Box<[u8]>);

impl SlotSet {
    pub(super) fn of(slots: usize, members: impl Iterator<Item = usize>) -> Self {
        let mut bits = vec![0u8; slots.div_ceil(8)];
        for rank in members {
            bits[rank / 8] |= 1 << (rank % 8);
        }
        SlotSet(bits.into())
    }

    pub(super) fn bitmap(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn into_bitmap(self) -> Vec<u8> {
        self.0.into()
    }

    /// Whether the bitmap has the bit of one of the slots set.
    pub(super) fn meets(&self, bitmap: &[u8]) -> bool {
        self.0.iter().zip(bitmap).any(|(member, bit)| member & bit != 0)
    }

    /// Whether the bitmap has the bits of all the slots set.
    pub(super) fn is_within(&self, bitmap: &[u8]) -> bool {
        self.0.iter().zip(bitmap).all(|(member, bit)| member & !bit == 0)
    }
}

/// The bit of a slot; none if the bitmap ends before it.
#[inline]
pub(super) fn slot_bit(bitmap: &[u8], slot: Slot) -> Option<bool> {
    bitmap.get(slot.rank() / 8).map(|byte| byte & 1 << (slot.rank() % 8) != 0)
}

/// The index of the first bit at or after `from` that equals `value`; the end of the bitmap if there is none.
#[inline]
pub(super) fn next_bit(bitmap: &[u8], mut from: usize, value: bool) -> usize {
    while let Some(&byte) = bitmap.get(from / 8) {
        match (if value { byte } else { !byte }) >> (from % 8) {
            // The rest of this byte has no such bit: go on at the start of the next byte.
            0 => from = (from | 7) + 1,
            bits => return from + bits.trailing_zeros() as usize,
        }
    }
    from
}

/// The slots whose bits are set.
#[inline]
pub(super) fn set_bits(bitmap: &[u8]) -> impl Iterator<Item = usize> + '_ {
    let next = |from| Some(next_bit(bitmap, from, true)).filter(|rank| *rank < 8 * bitmap.len());
    std::iter::successors(next(0), move |rank| next(rank + 1))
}
