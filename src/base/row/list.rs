//! The values of `list<i64>` and `list<str>` columns, and their packed form.
//!
//! ```text
//! kind (1)   0 for i64, 1 for str
//! elements   an i64 is 8 bytes; a text is its length in bytes as a u32, and its UTF-8; all little-endian
//! ```
//!
//! The form is the same in rows, in the results of queries and in expressions. It is canonical, so two lists
//! are equal exactly when their bytes are. No element is null.

#![deny(clippy::indexing_slicing)]

use std::fmt;

use embergrid_types::{Error, Result};
use serde::{Deserialize, Serialize};

use super::{Kind, MAX_ROW_BYTES, MAX_VECTOR, Scalar, convert};

/// The most elements of a list.
pub const MAX_LIST: usize = MAX_VECTOR as usize;

/// The type of the elements of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ListKind {
    /// 64-bit signed integers.
    I64 = 0,
    /// UTF-8 texts.
    Str = 1,
}

impl ListKind {
    /// The type of one element.
    pub fn element(self) -> Kind {
        match self {
            ListKind::I64 => Kind::I64,
            ListKind::Str => Kind::Str,
        }
    }
}

/// A list, borrowed in its packed form.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ListRef<'a>(&'a [u8]);

impl<'a> ListRef<'a> {
    /// Takes bytes from outside. `None` unless they are a list in its canonical form.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        let list = ListRef(bytes);
        if bytes.first() != Some(&(list.kind() as u8)) || list.len() > MAX_LIST {
            return None;
        }

        // Reading stops at a malformed element, so the elements that can be read must fill all the bytes.
        let read_bytes = match list.kind() {
            ListKind::I64 => size_of::<i64>() * list.len(),
            ListKind::Str => list.texts().map(|text| size_of::<u32>() + text.len()).sum(),
        };
        (read_bytes == list.elements_of(list.kind()).len()).then_some(list)
    }

    /// Takes bytes that [`ListRef::new`] has validated, or a [`ListBuf`] has made. Any other bytes read as a
    /// shorter list, never out of bounds.
    pub fn trusted(bytes: &'a [u8]) -> Self {
        ListRef(bytes)
    }

    /// The list without elements.
    pub fn empty(kind: ListKind) -> ListRef<'static> {
        match kind {
            ListKind::I64 => ListRef(&[ListKind::I64 as u8]),
            ListKind::Str => ListRef(&[ListKind::Str as u8]),
        }
    }

    /// The type of its elements.
    pub fn kind(self) -> ListKind {
        if self.0.first() == Some(&(ListKind::Str as u8)) { ListKind::Str } else { ListKind::I64 }
    }

    /// The number of elements. Texts have to be counted one by one.
    pub fn len(self) -> usize {
        match self.kind() {
            ListKind::I64 => self.integers().len(),
            ListKind::Str => self.text_bytes().count(),
        }
    }

    /// Whether it has no elements.
    pub fn is_empty(self) -> bool {
        self.0.len() <= 1
    }

    /// The elements in order, each a [`Scalar::I64`] or a [`Scalar::Str`].
    pub fn iter(self) -> impl Iterator<Item = Scalar<'a>> {
        self.integers().map(Scalar::I64).chain(self.texts().map(Scalar::Str))
    }

    /// The elements of a `list<i64>`. A list of texts has none.
    pub fn integers(self) -> impl ExactSizeIterator<Item = i64> + 'a {
        self.elements_of(ListKind::I64).as_chunks().0.iter().map(|raw| i64::from_le_bytes(*raw))
    }

    /// The elements of a `list<str>`. A list of integers has none.
    pub fn texts(self) -> impl Iterator<Item = &'a str> {
        self.text_bytes().map_while(|bytes| str::from_utf8(bytes).ok())
    }

    /// The element with this index, from 0.
    pub fn get(self, index: usize) -> Option<Scalar<'a>> {
        match self.kind() {
            ListKind::I64 => {
                let raw = self.elements_of(ListKind::I64).as_chunks().0.get(index)?;
                Some(Scalar::I64(i64::from_le_bytes(*raw)))
            }
            ListKind::Str => str::from_utf8(self.text_bytes().nth(index)?).ok().map(Scalar::Str),
        }
    }

    /// Whether `value` is an element. It must be of the type in which [`iter`](Self::iter) gives them.
    pub fn contains(self, value: Scalar<'_>) -> bool {
        match value {
            // Without an early exit, the compiler compares several elements at once.
            Scalar::I64(number) => self.integers().fold(false, |found, element| found | (element == number)),
            Scalar::Str(text) => self.text_bytes().any(|element| element == text.as_bytes()),
            _ => false,
        }
    }

    /// The packed form.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// The bytes of all elements, if they are of this kind.
    fn elements_of(self, kind: ListKind) -> &'a [u8] {
        if self.kind() == kind { self.0.get(1..).unwrap_or_default() } else { &[] }
    }

    /// The bytes of each text, which are not checked for UTF-8.
    fn text_bytes(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.elements_of(ListKind::Str);
        std::iter::from_fn(move || {
            let (len, after_len) = rest.split_first_chunk()?;
            let (text, after_text) = after_len.split_at_checked(u32::from_le_bytes(*len) as usize)?;
            rest = after_text;
            Some(text)
        })
    }
}

impl fmt::Debug for ListRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.integers()).entries(self.texts()).finish()
    }
}

/// An owned list, which is built element by element.
#[derive(Clone, PartialEq, Eq)]
pub struct ListBuf {
    bytes: Vec<u8>,
    len: usize,
}

impl ListBuf {
    /// An empty list.
    pub fn new(kind: ListKind) -> Self {
        ListBuf { bytes: vec![kind as u8], len: 0 }
    }

    /// The list of these elements. The errors are those of [`push`](Self::push).
    pub fn of<'e>(kind: ListKind, elements: impl IntoIterator<Item = Scalar<'e>>) -> Result<Self> {
        let mut list = ListBuf::new(kind);
        for element in elements {
            list.push(element)?;
        }
        Ok(list)
    }

    /// Appends an element. It is converted as for a column of the elements' type, so `3.0` is an integer.
    ///
    /// # Errors
    /// `invalid` for null, for a value that the type cannot hold, and if the list would have more than
    /// [`MAX_LIST`] elements or be longer than a row. The message names the element, but no column.
    pub fn push(&mut self, element: Scalar<'_>) -> Result<()> {
        if self.len == MAX_LIST {
            return Err(Error::invalid(format!("the list has more than {MAX_LIST} elements")));
        }

        match convert::element(self.view().kind(), self.len + 1, element)? {
            Scalar::I64(number) => self.bytes.extend(number.to_le_bytes()),
            Scalar::Str(text) if self.bytes.len() + text.len() <= MAX_ROW_BYTES => {
                self.bytes.extend((text.len() as u32).to_le_bytes());
                self.bytes.extend_from_slice(text.as_bytes());
            }
            _ => {
                return Err(Error::invalid(format!(
                    "the list is longer than a row may be, {MAX_ROW_BYTES} bytes"
                )));
            }
        }
        self.len += 1;
        Ok(())
    }

    /// The rejection of the next element, for one that is no [`Scalar`]. `why` is a clause about it.
    pub(super) fn rejection(&self, why: impl fmt::Display) -> Error {
        Error::invalid(format!("element {} of the {}: {why}", self.len + 1, Kind::List(self.view().kind())))
    }

    /// The list, borrowed.
    pub fn view(&self) -> ListRef<'_> {
        ListRef(&self.bytes)
    }

    /// The list as the value of a column.
    pub fn scalar(&self) -> Scalar<'_> {
        Scalar::List(self.view())
    }

    /// The packed form.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

impl From<ListRef<'_>> for ListBuf {
    fn from(list: ListRef<'_>) -> Self {
        ListBuf { bytes: list.0.to_vec(), len: list.len() }
    }
}

impl fmt::Debug for ListBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::SchemaId;
    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};

    use super::*;
    use crate::row::{
        Builder, Column, RowRef, Schema, from_row, read_json, text::set_text, to_json, to_row, tuple,
    };

    fn schema() -> Schema {
        let columns = vec![
            Column::new("ids", Kind::List(ListKind::I64)).nullable(),
            Column::new("tags", Kind::List(ListKind::Str)).nullable(),
        ];
        Schema::new(SchemaId(1), columns).unwrap()
    }

    /// Stores a JSON object and reads it back.
    fn stored(object: &Value) -> std::result::Result<Value, String> {
        let schema = schema();
        let row = read_json(&schema, None, object.to_string().as_bytes(), |_, _| false);
        let row = row.map_err(|error| error.message.into_owned())?;
        Ok(to_json(RowRef::new(&schema, &row).unwrap()).into())
    }

    #[test]
    fn lists_do_not_enlarge_kinds_or_values() {
        assert_eq!((size_of::<Kind>(), size_of::<Scalar<'_>>()), (8, 24));
    }

    #[test]
    fn json_keeps_every_digit_and_tells_empty_from_null() {
        for object in [
            json!({"ids": [108_775_015, i64::MIN, i64::MAX], "tags": ["", "zwölf", "7"]}),
            json!({"ids": [], "tags": null}),
            json!({"ids": null, "tags": []}),
        ] {
            assert_eq!(stored(&object).as_ref(), Ok(&object));
        }

        // As in a column of integers, JavaScript may write one as a string or a whole float.
        let read = stored(&json!({"ids": ["9007199254740993", 3.0]})).unwrap();
        assert_eq!(read, json!({"ids": [9_007_199_254_740_993_i64, 3], "tags": null}));
    }

    #[test]
    fn rejections_name_the_column_and_the_element() {
        for (object, expected) in [
            (json!({"ids": [1, null]}), "the column `ids`: element 2 of the list is null"),
            (json!({"ids": [0.5]}), "the column `ids`: element 1 of the list<i64>: 0.5 is not an integer"),
            (json!({"ids": [true]}), "element 1 of the list<i64>: true is of another type"),
            (json!({"ids": [u64::MAX]}), "does not fit"),
            (json!({"ids": [1e17]}), "may have been rounded"),
            (json!({"ids": [[1]]}), "element 1 of the list<i64>: it is a nested value"),
            (json!({"ids": 1}), "the column `ids` is list<i64>: 1 is of another type"),
            (json!({"tags": ["a", 7]}), "element 2 of the list<str>: 7 is of another type"),
            (json!({"ids": vec![0; MAX_LIST + 1]}), "more than 65536 elements"),
        ] {
            let from_text = stored(&object).unwrap_err();
            assert!(from_text.contains(expected), "{from_text}");
            assert!(to_row(&schema(), &object).is_err(), "{expected}");
        }
    }

    #[test]
    fn structs_cells_and_tuples_come_back() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct User {
            ids: Vec<i64>,
            tags: Option<Vec<String>>,
        }
        #[derive(Debug, PartialEq, Deserialize)]
        struct Rounding {
            ids: Vec<f32>,
        }

        let schema = schema();
        let user = User { ids: vec![108_775_015, -1], tags: Some(vec!["a,b".into(), String::new()]) };
        let bytes = to_row(&schema, &user).unwrap();
        let row = RowRef::new(&schema, &bytes).unwrap();
        assert_eq!(from_row::<User>(row).unwrap(), user);
        assert!(from_row::<Rounding>(row).unwrap_err().message.contains("would be rounded"));

        let mut builder = Builder::new(&schema);
        set_text(&mut builder, 1, r#"["a,b", ""]"#).unwrap();
        set_text(&mut builder, 0, "[108775015, -1]").unwrap();
        assert_eq!(builder.finish().unwrap(), bytes);

        let mut result = Vec::new();
        row.values().for_each(|value| tuple::push(&mut result, value));
        assert!(row.values().eq(tuple::values(&result).unwrap()));
    }

    #[test]
    fn malformed_bytes_are_no_list() {
        let too_many = [&[1][..], &vec![0; 4 * (MAX_LIST + 1)]].concat();
        for bytes in
            [&[][..], &[2], &[0, 7], &[1, 0], &[1, 2, 0, 0, 0, b'a'], &[1, 1, 0, 0, 0, 0xff], &too_many]
        {
            assert_eq!(ListRef::new(bytes), None);
        }

        // The row ends with the byte for the kind of `tags`, and is all ASCII.
        let schema = schema();
        let mut row = to_row(&schema, &json!({"tags": []})).unwrap();
        row.pop();
        row.push(ListKind::I64 as u8);
        let error = RowRef::new(&schema, &row).unwrap_err();
        assert_eq!(error.message, "the bytes are not a row: the column `tags` is not a valid list<str>");
    }
}
