//! The paths by which a source names the fields of a record, such as `items[1].sku`.
//!
//! A decoder follows a path as far as its own format has structure, for example to a cell of a CSV record.
//! [`Field::follow`] takes the remaining steps, into the JSON that such a value may contain.

use std::{borrow::Cow, fmt};

use embergrid_base::row::Scalar;
use embergrid_types::{Error, Result};
use serde::{
    Deserialize,
    de::{Deserializer, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

use super::{Field, Step, field::whole};

/// A field that a [`Mapping`](super::Mapping) reads.
#[derive(Debug)]
pub struct Input {
    /// The field's index in [`Mapping::inputs`](super::Mapping::inputs). A decoder locates each input once,
    /// and then finds it in every record by this index.
    pub index: usize,
    /// The field's path without quotes, such as `items[1].sku`. If a record has a top-level field of exactly
    /// that name, it takes precedence over the nested one.
    pub name: String,
    /// The steps from the record to the field.
    pub path: Vec<Step>,
    /// Whether a header, a file or a table must have the field, because no row can be made without it or
    /// because the source's spec names it.
    pub is_required: bool,
    /// Whether an expression uses the field as a number, without a cast.
    pub is_number: bool,
}

impl Input {
    /// An optional field of any type.
    pub fn new(index: usize, path: Vec<Step>) -> Self {
        let name: String = path.iter().map(Step::to_string).collect();
        Input {
            index,
            name: name.strip_prefix('.').unwrap_or(&name).to_owned(),
            path,
            is_required: false,
            is_number: false,
        }
    }

    /// A top-level field of a record's key or headers. Those are found by their path, so the index is unused.
    pub fn named(name: &str) -> Self {
        Input::new(0, vec![Step::Member(name.to_owned())])
    }

    /// All ways to split the path into the name of a top-level field and the steps within that field, from
    /// the longest name to the shortest. For `a.b[1]`, the names are `a.b[1]`, `a.b` and `a`.
    pub fn splits(&self) -> impl Iterator<Item = (&str, &[Step])> {
        let mut name_len = self.name.len();
        (1..=self.path.len()).rev().map(move |steps_in_name| {
            let rest = &self.path[steps_in_name..];
            if let Some(step) = rest.first() {
                name_len -= spelled_len(step);
            }
            (&self.name[..name_len], rest)
        })
    }
}

/// The number of bytes that a step after the first one takes in [`Input::name`].
fn spelled_len(step: &Step) -> usize {
    match step {
        Step::Member(name) => ".".len() + name.len(),
        // `ilog10() + 1` is the number of digits. Elements are numbered from 1, so the logarithm exists.
        Step::Element(number) => "[]".len() + number.ilog10() as usize + 1,
    }
}

impl Field<'_> {
    /// The value at `path` within this one, or `None` if there is none. Text and bytes are parsed as JSON.
    /// Any member of a null is null, and any member of an unchanged value is unchanged.
    #[inline]
    pub fn follow(self, path: &[Step]) -> Result<Option<Self>> {
        match (&self, path) {
            (_, []) | (Field::Unchanged | Field::Scalar(Scalar::Null), _) => Ok(Some(self)),
            (Field::Json(value), _) => in_value(value, path),
            (Field::Text(text), _) => in_text(text, path),
            (Field::Scalar(Scalar::Str(text)), _) => in_text(text, path),
            (Field::Scalar(Scalar::Bytes(bytes)), _) => match str::from_utf8(bytes) {
                Ok(text) => in_text(text, path),
                Err(_) => Ok(None),
            },
            (Field::Scalar(Scalar::Vector(vector)), [Step::Element(number)]) => {
                Ok(vector.iter().nth(number - 1).map(|element| Field::Scalar(Scalar::F32(element))))
            }
            (Field::Scalar(_), _) => Ok(None),
        }
    }
}

/// Follows a path through parsed JSON. Elements are numbered from 1.
fn in_value(value: &Value, path: &[Step]) -> Result<Option<Field<'static>>> {
    let inner = match (value, path.first()) {
        (Value::Null, _) => return Ok(Some(Field::Scalar(Scalar::Null))),
        (_, None) => return Ok(Some(Field::Json(value.clone()))),
        (Value::String(text), _) => return in_text(text, path),
        (Value::Object(members), Some(Step::Member(name))) => members.get(name),
        (Value::Array(elements), Some(Step::Element(number))) => elements.get(number - 1),
        _ => None,
    };

    match inner {
        Some(inner) => in_value(inner, &path[1..]),
        None => Ok(None),
    }
}

/// Follows a path through JSON text. It builds no tree, which could take a hundred times the memory of the
/// text.
pub fn in_text(text: &str, path: &[Step]) -> Result<Option<Field<'static>>> {
    let malformed = |error: serde_json::Error| Error::invalid(format!("a field has malformed JSON: {error}"));

    let text = text.trim();
    match (text.as_bytes(), path) {
        (b"null", _) => Ok(Some(Field::Scalar(Scalar::Null))),
        // The path ends at an object or an array, which stays as it is written.
        ([b'{' | b'[', ..], []) => Ok(Some(Field::Text(text.to_owned().into()))),
        ([b'{' | b'[', ..], [step, rest @ ..]) => {
            let mut json = serde_json::Deserializer::from_str(text);
            match json.deserialize_any(Pick(step)).map_err(malformed)? {
                Some(inner) => in_text(inner.get(), rest),
                None => Ok(None),
            }
        }
        // The path goes on into a string that itself contains JSON, such as `"{\"id\": 7}"`.
        ([b'"', b'{' | b'[', ..], [_, ..]) => {
            let embedded: String = serde_json::from_str(text).map_err(malformed)?;
            in_text(&embedded, path)
        }
        (_, [_, ..]) => Ok(None),
        (_, []) => {
            let value: Value = serde_json::from_str(text).map_err(malformed)?;

            // Parsing may have rounded a float, whereas the text has all its digits.
            let may_be_rounded = value.is_f64() && value.as_f64().and_then(whole).is_none();
            let field = if may_be_rounded { Field::Text(text.to_owned().into()) } else { Field::Json(value) };
            Ok(Some(field))
        }
    }
}

/// The name of a member of a JSON object. It is borrowed from the text, unless it has escapes.
#[derive(Deserialize)]
pub struct Name<'a>(#[serde(borrow)] pub Cow<'a, str>);

/// A visitor that returns the unparsed text of one member or element. It reads on to the end of the object or
/// array, as serde requires, so the last of several members with one name counts.
struct Pick<'s>(&'s Step);

impl<'de> Visitor<'de> for Pick<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> std::result::Result<Self::Value, A::Error> {
        let mut found = None;
        let mut number = 0;
        while let Some(element) = elements.next_element()? {
            number += 1;
            if *self.0 == Step::Element(number) {
                found = Some(element);
            }
        }
        Ok(found)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> std::result::Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((Name(name), member)) = members.next_entry()? {
            if matches!(self.0, Step::Member(wanted) if *wanted == name) {
                found = Some(member);
            }
        }
        Ok(found)
    }
}

/// The JSON text of a record that begins like an object, or `None` for any other record. Strips the prefix of
/// a schema registry (a zero byte and a 4-byte schema id), or a UTF-8 byte order mark.
#[inline]
pub fn json_object(record: &[u8]) -> Option<&[u8]> {
    let text = match record {
        [0, _, _, _, _, text @ ..] | [0xef, 0xbb, 0xbf, text @ ..] => text,
        text => text,
    };
    text.trim_ascii_start().starts_with(b"{").then_some(text)
}
