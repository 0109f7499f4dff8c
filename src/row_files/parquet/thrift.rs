//! Checks the footer and the page headers of a Parquet file before the `parquet` crate ("the library") sees
//! them.
//!
//! Both are encoded in Thrift's compact protocol. The library trusts their sizes and recurses without a
//! limit, so a hostile file could exhaust memory or the stack. The checks walk the same bytes without
//! building the values, and return `None` for anything malformed or too large.

use Shape::{Binary, Bool, Byte, Int, Size, Struct, Unread};

/// The maximum size of the paths of all columns together. For each column, the library copies the names of
/// all groups that enclose it.
const MAX_PATHS_BYTES: u64 = 64 << 20;
/// The maximum nesting of a schema, and of Thrift values.
const MAX_DEPTH: usize = 32;

// Type codes of the compact protocol.
const I32: u8 = 5;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// The type of a field in `parquet.thrift`. The library reads a field as that type whatever the file
/// declares, so a field of another type could hide bytes from these checks. The fields of a struct are listed
/// by id, from 1.
#[derive(Clone, Copy)]
enum Shape {
    Bool,
    Byte,
    Int,
    /// An integer that is not negative.
    Size,
    Binary,
    Struct(&'static [Shape]),
    /// The library skips it.
    Unread,
}

// The shapes of the structs in `parquet.thrift` that the checks look into.
const EMPTY: Shape = Struct(&[]);
const TIME: Shape = Struct(&[Bool, Struct(&[EMPTY; 3])]);
#[rustfmt::skip]
const LOGICAL_TYPE: Shape = Struct(&[
    EMPTY, EMPTY, EMPTY, EMPTY, Struct(&[Int, Int]), EMPTY, TIME, TIME, Unread, Struct(&[Byte, Bool]),
    EMPTY, EMPTY, EMPTY, EMPTY, EMPTY, Struct(&[Byte]), Struct(&[Binary]), Struct(&[Binary, Int]), EMPTY,
]);
const SCHEMA_ELEMENT: &[Shape] = &[Int, Int, Int, Binary, Size, Int, Int, Int, Int, LOGICAL_TYPE];
const DATA_PAGE_V2: Shape = Struct(&[Int, Int, Int, Int, Int, Int, Bool]);
const PAGE_HEADER: &[Shape] =
    &[Int, Size, Size, Int, Struct(&[Int; 4]), EMPTY, Struct(&[Int, Int, Bool]), DATA_PAGE_V2];

/// The larger of a page's compressed and uncompressed size; `None` if `header` does not begin with a page
/// header.
pub(super) fn page_size(header: &[u8]) -> Option<u64> {
    let mut max = 0;
    Cursor(header).typed(PAGE_HEADER, &mut |_, size| max = max.max(size))?;
    Some(max)
}

/// Checks that a footer is well-formed, and that its schema is a tree of limited depth and size.
pub(super) fn check_footer(footer: &[u8]) -> Option<()> {
    // Field 2 of the footer is the schema.
    Cursor(footer).fields(&mut |cursor, id, kind| match (id, kind) {
        (2, LIST) => cursor.schema(),
        (2, _) => None,
        _ => cursor.skip(kind, 0),
    })
}

/// The bytes that are not read yet.
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl Cursor<'_> {
    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn advance(&mut self, bytes: u64) -> Option<()> {
        self.0.split_off(..usize::try_from(bytes).ok()?).map(drop)
    }

    pub(super) fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// A zigzag integer that is not negative.
    fn natural(&mut self) -> Option<u64> {
        self.varint().filter(|value| value & 1 == 0).map(|value| value >> 1)
    }

    /// The length of a list, and the type of its elements.
    fn list(&mut self) -> Option<(u64, u8)> {
        let head = self.byte()?;
        // The high four bits are the length, unless they are 15: then the length follows as a varint.
        Some((if head >> 4 == 15 { self.varint()? } else { u64::from(head >> 4) }, head & 15))
    }

    /// Visits the id and type of each field of a struct. The visitor consumes the value.
    fn fields(&mut self, visit: &mut dyn FnMut(&mut Self, u16, u8) -> Option<()>) -> Option<()> {
        let mut id = 0_u16;
        loop {
            let head = self.byte()?;
            // The low four bits are the type, and 0 ends the struct. The high four bits are the difference
            // from the previous id, and 0 means that the id follows in full.
            id = match (head >> 4, head & 15) {
                (_, 0) => return Some(()),
                (0, _) => self.natural()?.try_into().ok()?,
                (delta, _) => id.checked_add(delta.into())?,
            };
            visit(self, id, head & 15)?;
        }
    }

    /// Reads a struct whose known fields must have their declared types. Visits the id and value of each
    /// size, and the id and length of each binary.
    fn typed(&mut self, known: &[Shape], visit: &mut dyn FnMut(u16, u64)) -> Option<()> {
        self.fields(&mut |cursor, id, kind| {
            match (usize::from(id).checked_sub(1).and_then(|at| known.get(at)), kind) {
                (None | Some(Unread), _) | (Some(Bool), 1 | 2) | (Some(Byte), 3) => cursor.skip(kind, 0)?,
                (Some(Int), I32) => drop(cursor.varint()?),
                (Some(Size), I32) => visit(id, cursor.natural().filter(|size| *size <= i32::MAX as u64)?),
                (Some(Binary), BINARY) => {
                    let len = cursor.varint()?;
                    cursor.advance(len)?;
                    visit(id, len);
                }
                (Some(Struct(known)), STRUCT) => cursor.typed(known, &mut |_, _| {})?,
                _ => return None,
            }
            Some(())
        })
    }

    /// Reads the elements of a schema, which are in depth-first order and each have their number of children.
    fn schema(&mut self) -> Option<()> {
        let (elements, _) = self.list()?;
        // For each open group: the children that have not come yet, and the size of its path.
        let mut groups: Vec<(u64, u64)> = Vec::new();
        let mut paths_bytes = 0;
        for _ in 0..elements {
            let mut children = 0;
            let mut path_bytes = size_of::<String>() as u64;
            // Field 4 of an element is its name, and field 5 its number of children.
            self.typed(SCHEMA_ELEMENT, &mut |id, value| match id {
                4 => path_bytes += value,
                5 => children = value,
                _ => {}
            })?;

            if let Some((missing, parent_bytes)) = groups.last_mut() {
                *missing -= 1;
                path_bytes += *parent_bytes;
            }
            groups.push((children, path_bytes));
            paths_bytes += path_bytes;
            if groups.len() > MAX_DEPTH || paths_bytes > MAX_PATHS_BYTES {
                return None;
            }

            while groups.pop_if(|(missing, _)| *missing == 0).is_some() {}
        }
        groups.is_empty().then_some(())
    }

    /// Skips a value of the type code `kind`. The codes 1 and 2 are booleans, 3 is a byte, 4 to 6 are
    /// integers, and 7 is a double.
    fn skip(&mut self, kind: u8, depth: usize) -> Option<()> {
        match kind {
            _ if depth > MAX_DEPTH => None,
            // A boolean field has its value in its type.
            1 | 2 => Some(()),
            3 => self.advance(1),
            4..=6 => self.varint().map(drop),
            7 => self.advance(8),
            BINARY => self.varint().and_then(|bytes| self.advance(bytes)),
            LIST => match self.list()? {
                (len, 1 | 2) => self.advance(len),
                (len, kind) => (0..len).try_for_each(|_| self.skip(kind, depth + 1)),
            },
            STRUCT => self.fields(&mut |cursor, _, kind| cursor.skip(kind, depth + 1)),
            _ => None,
        }
    }
}
