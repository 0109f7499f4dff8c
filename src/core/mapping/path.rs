//! The paths that a mapping reads, and the way along them into JSON.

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
    /// The field's index in [`Mapping::inputs`](super::Mapping::inputs), by which a reader can find a column
    /// that it has looked up before.
    pub index: usize,
    /// The field's path without quotes, such as `items[1].sku`. A field of exactly that name comes before a
    /// nested one.
    pub name: String,
    /// The steps from the record to the field.
    pub path: Vec<Step>,
    /// Whether a header, a file or a table must have it: no row can be made without it, or the source names
    /// it.
    pub is_required: bool,
    /// Whether an expression takes it for a number, without a cast.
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

    /// The field of a name in a key or in headers, which are not read by index.
    pub fn named(name: &str) -> Self {
        Input::new(0, vec![Step::Member(name.to_owned())])
    }

    /// The name of each prefix of its path, with the steps after it. The longest comes first.
    pub fn splits(&self) -> impl Iterator<Item = (&str, &[Step])> {
        (1..=self.path.len()).rev().scan(self.name.len(), move |end, len| {
            *end -= self.path.get(len).map_or(0, |step| match step {
                Step::Member(name) => ".".len() + name.len(),
                Step::Element(number) => "[]".len() + number.ilog10() as usize + 1,
            });
            Some((&self.name[..*end], &self.path[len..]))
        })
    }
}

impl Field<'_> {
    /// The value at a path within this one, which may be JSON in a text. The members of null are null.
    #[inline]
    pub fn follow(self, path: &[Step]) -> Result<Option<Self>> {
        match (&self, path) {
            (_, []) | (Field::Unchanged | Field::Scalar(Scalar::Null), _) => Ok(Some(self)),
            (Field::Json(value), _) => in_value(value, path),
            (Field::Text(text), _) => in_text(text, path),
            (Field::Scalar(Scalar::Str(text)), _) => in_text(text, path),
            (Field::Scalar(Scalar::Bytes(bytes)), _) => {
                str::from_utf8(bytes).map_or(Ok(None), |text| in_text(text, path))
            }
            (Field::Scalar(Scalar::Vector(vector)), [Step::Element(number)]) => {
                Ok(vector.iter().nth(number - 1).map(|element| Field::Scalar(Scalar::F32(element))))
            }
            (Field::Scalar(_), _) => Ok(None),
        }
    }
}

fn in_value(value: &Value, path: &[Step]) -> Result<Option<Field<'static>>> {
    let inner = match (value, path.first()) {
        (Value::Null, _) => return Ok(Some(Field::Scalar(Scalar::Null))),
        (_, None) => return Ok(Some(Field::Json(value.clone()))),
        (Value::String(text), _) => return in_text(text, path),
        (Value::Object(members), Some(Step::Member(name))) => members.get(name),
        (Value::Array(elements), Some(Step::Element(number))) => elements.get(number - 1),
        _ => None,
    };
    inner.map_or(Ok(None), |inner| in_value(inner, &path[1..]))
}

/// Follows a path through JSON text. It builds no tree, which could take a hundred times the memory of the
/// text.
pub fn in_text(text: &str, path: &[Step]) -> Result<Option<Field<'static>>> {
    let malformed = |error: serde_json::Error| Error::invalid(format!("a field has malformed JSON: {error}"));
    let text = text.trim();
    match (text.as_bytes(), path) {
        (b"null", _) => Ok(Some(Field::Scalar(Scalar::Null))),
        ([b'{' | b'[', ..], []) => Ok(Some(Field::Text(text.to_owned().into()))),
        ([b'{' | b'[', ..], [step, rest @ ..]) => {
            let inner =
                serde_json::Deserializer::from_str(text).deserialize_any(Pick(step)).map_err(malformed)?;
            inner.map_or(Ok(None), |inner| in_text(inner.get(), rest))
        }
        ([b'"', b'{' | b'[', ..], [_, ..]) => {
            in_text(&serde_json::from_str::<String>(text).map_err(malformed)?, path)
        }
        (_, [_, ..]) => Ok(None),
        (_, []) => Ok(Some(match serde_json::from_str::<Value>(text).map_err(malformed)? {
            // The text has all digits.
            float if float.is_f64() && float.as_f64().and_then(whole).is_none() => {
                Field::Text(text.to_owned().into())
            }
            value => Field::Json(value),
        })),
    }
}

/// A member's name: borrowed, unless it has escapes.
#[derive(Deserialize)]
pub struct Name<'a>(#[serde(borrow)] pub Cow<'a, str>);

/// Finds the text of one member or element.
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

/// The text of a record that begins like a JSON object, without a schema registry's prefix or a byte order
/// mark.
#[inline]
pub fn json_object(record: &[u8]) -> Option<&[u8]> {
    let text = match record {
        [0, _, _, _, _, text @ ..] | [0xef, 0xbb, 0xbf, text @ ..] => text,
        text => text,
    };
    text.trim_ascii_start().starts_with(b"{").then_some(text)
}
