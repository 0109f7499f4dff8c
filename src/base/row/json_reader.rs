//! Streaming JSON decoder: packs a row while its text is read, without a tree of values.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer as _,
    de::{self, MapAccess, Visitor},
};
use serde_json::{Deserializer, Value};

use super::{Builder, Kind, Schema, WideIntegers, json, shallow::Depth, with_bare_words};
use crate::types::{Error, Result, TimeUnit};

/// Packs the text of a JSON object, by the rules of [`from_json`](super::from_json) and [`parse_json`](super::parse_json).
///
/// A member that is no column is offered to `other` as a [`Shallow`](super::Shallow) value, and refused unless that returns
/// true. It may be offered twice. `time_unit` is that of [`Builder::with_time_unit`].
pub fn read_json(
    schema: &Schema,
    time_unit: Option<TimeUnit>,
    text: &[u8],
    mut other: impl FnMut(&str, Value) -> bool,
) -> Result<Vec<u8>> {
    let builder = || Builder::new(schema).with_time_unit(time_unit);
    with_bare_words(text, |text| read(builder(), text, &mut other, None))
        .map_err(|error| not_an_object(&error))?
}

/// As [`read_json`], and returns the columns that the object names too, by index: a packed row does not tell a null member
/// from a missing one.
pub fn read_partial_json(
    schema: &Schema,
    time_unit: Option<TimeUnit>,
    text: &[u8],
    mut other: impl FnMut(&str, Value) -> bool,
) -> Result<(Vec<u8>, Vec<usize>)> {
    let parsed = with_bare_words(text, |text| {
        let (builder, mut named) = (Builder::new(schema).with_time_unit(time_unit), Vec::new());
        let row = read(builder, text, &mut other, Some(&mut named))?;
        Ok(row.map(|row| (row, named)))
    });
    parsed.map_err(|error| not_an_object(&error))?
}

/// The outer error is one of syntax, the inner one a row that does not fit the schema.
fn read(
    builder: Builder<'_>,
    text: &[u8],
    other: &mut dyn FnMut(&str, Value) -> bool,
    named: Option<&mut Vec<usize>>,
) -> serde_json::Result<Result<Vec<u8>>> {
    // UTF-8 is validated once, not name by name.
    let mut json = Deserializer::from_str(str::from_utf8(text).map_err(de::Error::custom)?);
    let mut reader =
        RowReader { builder, wide: WideIntegers::of(text), other, named, next: 0, refusal: None };
    let read = json.deserialize_any(&mut reader).and_then(|()| json.end());
    match reader.refusal {
        Some(refusal) => Ok(Err(refusal)),
        None => read.map(|()| reader.builder.finish()),
    }
}

fn not_an_object(error: &serde_json::Error) -> Error {
    Error::invalid(format!("the row is not a JSON object: {error}"))
        .hint("write for example {\"amount\": 12.5}")
}

struct RowReader<'a> {
    builder: Builder<'a>,
    wide: WideIntegers<'a>,
    other: &'a mut dyn FnMut(&str, Value) -> bool,
    /// The columns of the members so far, if they are wanted.
    named: Option<&'a mut Vec<usize>>,
    /// The column after the last one. Most clients send them in order, which saves the search.
    next: usize,
    /// Kept here because serde's errors cannot carry a hint.
    refusal: Option<Error>,
}

/// A member's name: borrowed, unless it has escapes.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl RowReader<'_> {
    fn column(&self, name: &str) -> Option<usize> {
        let schema = self.builder.schema();
        let is_next = schema.columns().get(self.next).is_some_and(|column| column.name == name);
        is_next.then_some(self.next).or_else(|| schema.column(name))
    }

    fn set(&mut self, name: &str, column: Option<usize>, value: Value) -> Result<()> {
        let Some(column) = column else {
            let schema = self.builder.schema();
            return if (self.other)(name, value) { Ok(()) } else { schema.require(name).map(drop) };
        };
        self.next = column + 1;
        if let Some(named) = &mut self.named {
            named.push(column);
        }
        self.wide.check(name, &value)?;
        json::set(&mut self.builder, column, &value)
    }
}

impl<'de> Visitor<'de> for &mut RowReader<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    /// Serde's own error would quote all of the string.
    fn visit_str<E: de::Error>(self, _: &str) -> std::result::Result<(), E> {
        Err(E::invalid_type(de::Unexpected::Other("string"), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> std::result::Result<(), A::Error> {
        while let Some(Name(name)) = members.next_key()? {
            let column = self.column(&name);
            let depth = match column.map(|at| self.builder.schema().columns()[at].kind) {
                Some(Kind::Vector(_)) => Depth::Vector,
                _ => Depth::Scalar,
            };
            if let Err(refusal) = self.set(&name, column, members.next_value_seed(depth)?) {
                self.refusal = Some(refusal);
                return Err(de::Error::custom("refused"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{from_json, parse_json, samples};

    #[test]
    fn packs_and_refuses_as_a_tree_of_values_does() {
        let schema = samples::schema();
        for member in [
            r#""big": 9007199254740993"#,
            r#""b\u0069g": 1"#,
            r#""single": NaN"#,
            r#""single": "NaN""#,
            r#""embedding": [1, 2, 3]"#,
            r#""name": "replaced""#,
            r#""nam": 1"#,
            r#""big": 1.5"#,
            r#""note": {}"#,
            r#""score": 0.5"#,
        ] {
            let text = format!(r#"{{{member}, "flag": true, "small": 1, "name": "x", "double": 0.5}}"#);
            let expected = from_json(Builder::new(&schema), &parse_json(text.as_bytes()).unwrap());
            assert_eq!(read_json(&schema, None, text.as_bytes(), |_, _| false), expected, "{member}");
        }
    }

    #[test]
    fn tells_a_null_member_from_a_missing_one() {
        let schema = samples::schema();
        let text = br#"{"flag": true, "id": 7, "note": null, "single": NaN, "small": 1, "name": "x", "double": 0.5}"#;
        let (row, named) = read_partial_json(&schema, None, text, |_, _| true).unwrap();
        assert_eq!(Ok(row), read_json(&schema, None, text, |_, _| true));
        let names = ["flag", "note", "single", "small", "name", "double"];
        assert_eq!(named, names.map(|name| schema.column(name).unwrap()));
    }

    #[test]
    fn refuses_everything_but_one_object() {
        for text in [&b""[..], b"{", b"[1]", b"{} {}", b"{\"name\": \"\xff\"}"] {
            let error = read_json(&samples::schema(), None, text, |_, _| false).unwrap_err();
            assert!(error.message.starts_with("the row is not a JSON object"), "{error}");
        }
    }
}
