//! Fast reads of primitive columns (numbers, bools and timestamps), which lie at fixed offsets in a packed
//! row. [`Cells`] reads from one row, and [`Slot::scan`] reads one column of many rows.
#![deny(clippy::indexing_slicing)]

use embergrid_types::Timestamp;

use super::{
    Kind, Scalar,
    layout::{Layout, Slot, slot_bit},
};

/// The null bitmap and the fixed section of a packed row. A column that is newer than the row lies beyond
/// them, and reads as null.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cells<'a> {
    pub(super) nulls: &'a [u8],
    pub(super) fixed: &'a [u8],
    /// The row's layout, if that is moved: its slots are not those of the schema that reads it.
    pub(super) moved: Option<&'a Layout>,
}

impl Cells<'_> {
    /// The value of a [primitive](Kind::is_primitive) column; `None` for null.
    #[inline(always)]
    pub(super) fn read(self, slot: Slot, kind: Kind) -> Option<Scalar<'static>> {
        match self.moved {
            None => self.read_own(slot, kind),
            Some(layout) => self.read_moved(layout, slot),
        }
    }

    /// Reads a column from where an older layout has it, and widens the value to the column's present type.
    #[cold]
    fn read_moved(self, layout: &Layout, slot: Slot) -> Option<Scalar<'static>> {
        let own = layout.locate(slot)?;
        Some(match (self.read_own(own, own.kind)?, slot.kind) {
            (Scalar::I32(number), Kind::I64) => Scalar::I64(number.into()),
            (Scalar::F32(number), Kind::F64) => Scalar::F64(number.into()),
            (value, _) => value,
        })
    }

    /// Reads a slot of the row's own layout.
    #[inline(always)]
    fn read_own(self, slot: Slot, kind: Kind) -> Option<Scalar<'static>> {
        Some(match kind {
            Kind::Bool => Scalar::Bool(self.own_bytes(slot)? != [0]),
            Kind::I32 => Scalar::I32(i32::from_le_bytes(self.own_bytes(slot)?)),
            Kind::I64 => Scalar::I64(i64::from_le_bytes(self.own_bytes(slot)?)),
            Kind::F32 => Scalar::F32(f32::from_le_bytes(self.own_bytes(slot)?)),
            Kind::F64 => Scalar::F64(f64::from_le_bytes(self.own_bytes(slot)?)),
            Kind::Timestamp => Scalar::Timestamp(Timestamp(i64::from_le_bytes(self.own_bytes(slot)?))),
            Kind::Str | Kind::Bytes | Kind::Vector(_) | Kind::List(_) => return None,
        })
    }

    /// The `N` bytes of a column, for a copy without decoding. `None` if it is null or newer than the row, or
    /// if the layout is moved.
    #[inline(always)]
    pub(super) fn bytes<const N: usize>(self, slot: Slot) -> Option<[u8; N]> {
        if self.moved.is_some() { None } else { self.own_bytes(slot) }
    }

    #[inline(always)]
    fn own_bytes<const N: usize>(self, slot: Slot) -> Option<[u8; N]> {
        let bytes = self.fixed.get(slot.at()..slot.at() + N)?.first_chunk()?;
        (!slot_bit(self.nulls, slot)?).then_some(*bytes)
    }
}

impl Slot {
    /// The type of the column.
    pub fn kind(self) -> Kind {
        self.kind
    }

    /// Calls `visit` with the value of this [primitive](Kind::is_primitive) column in each row, and with the
    /// caller's tag `T` for that row. Each type gets a loop of its own, so an inlined `visit` does not branch
    /// on the type.
    #[inline(always)]
    pub fn scan<'a, T>(
        self,
        rows: impl Iterator<Item = (Cells<'a>, T)>,
        visit: impl FnMut(T, Scalar<'static>),
    ) {
        match self.kind {
            Kind::Bool => self.scan_as(Kind::Bool, rows, visit),
            Kind::I32 => self.scan_as(Kind::I32, rows, visit),
            Kind::I64 => self.scan_as(Kind::I64, rows, visit),
            Kind::F32 => self.scan_as(Kind::F32, rows, visit),
            Kind::F64 => self.scan_as(Kind::F64, rows, visit),
            Kind::Timestamp => self.scan_as(Kind::Timestamp, rows, visit),
            Kind::Str | Kind::Bytes | Kind::Vector(_) | Kind::List(_) => {
                debug_assert!(false, "the column is not primitive")
            }
        }
    }

    #[inline(always)]
    fn scan_as<'a, T>(
        self,
        kind: Kind,
        rows: impl Iterator<Item = (Cells<'a>, T)>,
        mut visit: impl FnMut(T, Scalar<'static>),
    ) {
        for (cells, tag) in rows {
            match cells.read(self, kind) {
                Some(value) => visit(tag, value),
                None => visit(tag, Scalar::Null),
            }
        }
    }
}
