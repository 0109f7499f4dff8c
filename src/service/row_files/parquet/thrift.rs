//! Checks of Thrift metadata (compact protocol) before the library sees it, which trusts sizes and recurses without a limit.

/// The maximum nesting of a schema, and of Thrift values.
const MAX_DEPTH: usize = 32;

const I32: u8 = 5;
const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// The larger of a page's compressed and uncompressed size; `None` if `header` does not begin with a page header.
pub(super) fn page_size(header: &[u8]) -> Option<u64> {
    Cursor(header).max_of(&[2, 3])
}

/// Checks that a footer is well-formed, and that its schema is a tree of limited depth.
pub(super) fn check_footer(footer: &[u8]) -> Option<()> {
    Cursor(footer).fields(&mut |cursor, id, kind| match (id, kind) {
        (2, LIST) => cursor.schema(),
        (2, _) => None,
        _ => cursor.skip(kind, 0),
    })
}

struct Cursor<'a>(&'a [u8]);

impl Cursor<'_> {
    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn advance(&mut self, bytes: u64) -> Option<()> {
        self.0.split_off(..usize::try_from(bytes).ok()?).map(drop)
    }

    fn varint(&mut self) -> Option<u64> {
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
        Some((if head >> 4 == 15 { self.varint()? } else { u64::from(head >> 4) }, head & 15))
    }

    /// Visits the id and type of each field of a struct. The visitor consumes the value.
    fn fields(&mut self, visit: &mut dyn FnMut(&mut Self, u16, u8) -> Option<()>) -> Option<()> {
        let mut id = 0_u16;
        loop {
            let head = self.byte()?;
            id = match (head >> 4, head & 15) {
                (_, 0) => return Some(()),
                (0, _) => self.natural()?.try_into().ok()?,
                (delta, _) => id.checked_add(delta.into())?,
            };
            visit(self, id, head & 15)?;
        }
    }

    /// Reads a struct, and returns the largest of the integer fields `ids`, or 0.
    fn max_of(&mut self, ids: &[u16]) -> Option<u64> {
        let mut max = 0;
        self.fields(&mut |cursor, id, kind| {
            if !ids.contains(&id) {
                return cursor.skip(kind, 0);
            }
            max = max.max(cursor.natural().filter(|_| kind == I32)?);
            Some(())
        })?;
        Some(max)
    }

    /// Reads the elements of a schema, which are in depth-first order and each have their number of children.
    fn schema(&mut self) -> Option<()> {
        let (elements, _) = self.list()?;
        let mut missing_children: Vec<u64> = Vec::new();
        for _ in 0..elements {
            if let Some(missing) = missing_children.last_mut() {
                *missing -= 1;
            }
            missing_children.push(self.max_of(&[5])?);
            if missing_children.len() > MAX_DEPTH {
                return None;
            }
            while missing_children.pop_if(|missing| *missing == 0).is_some() {}
        }
        missing_children.is_empty().then_some(())
    }

    fn skip(&mut self, kind: u8, depth: usize) -> Option<()> {
        match kind {
            _ if depth > MAX_DEPTH => None,
            // A boolean field has its value in its type.
            1 | 2 => Some(()),
            3 => self.advance(1),
            4..=6 => self.varint().map(drop),
            7 => self.advance(8),
            8 => self.varint().and_then(|bytes| self.advance(bytes)),
            LIST => match self.list()? {
                (len, 1 | 2) => self.advance(len),
                (len, kind) => (0..len).try_for_each(|_| self.skip(kind, depth + 1)),
            },
            STRUCT => self.fields(&mut |cursor, _, kind| cursor.skip(kind, depth + 1)),
            _ => None,
        }
    }
}
