//! Streaming JSON decoder: packs a row while its text is read, without a tree of values.

use std::{borrow::Cow, fmt};

use embergrid_types::{Error, Result, TimeUnit};
use serde::{
    Deserialize, Deserializer as _,
    de::{self, IgnoredAny, MapAccess, Visitor},
};
use serde_json::{Deserializer, Value};

use super::{
    Builder, Kind, Scalar, Schema, json,
    json_text::{MIN_WIDE, WideIntegers},
    shallow::Depth,
    with_bare_words,
};

/// Packs the text of a JSON object. A column that is left out is null. Bare `NaN` and `Infinity` are read as
/// by [`parse_json`](super::parse_json).
///
/// A member that is not a column is offered to `other` as a [`Shallow`](super::Shallow) value. Unless `other`
/// returns true, the row is rejected, with the nearest column name as a hint. A text with bare words is
/// parsed twice, so `other` may see a member twice. `time_unit` is that of [`Builder::with_time_unit`].
pub fn read_json(
    schema: &Schema,
    time_unit: Option<TimeUnit>,
    text: &[u8],
    other: impl FnMut(&str, Value) -> bool,
) -> Result<Vec<u8>> {
    read_json_into(|| Builder::new(schema).with_time_unit(time_unit), text, other)
}

/// As [`read_json`], with the settings of a builder. `builder` must return an empty row; it may be called
/// twice.
pub fn read_json_into<'s>(
    builder: impl Fn() -> Builder<'s>,
    text: &[u8],
    mut other: impl FnMut(&str, Value) -> bool,
) -> Result<Vec<u8>> {
    with_bare_words(text, |text| read(builder(), text, &mut other, None, None))
        .map_err(|error| not_an_object(&error))?
}

/// As [`read_json`], but skips the members for which `is_skipped` returns true, even if they are columns.
/// `builder` must return an empty row; it may be called twice.
pub fn read_json_except<'s>(
    builder: impl Fn() -> Builder<'s>,
    text: &[u8],
    is_skipped: &dyn Fn(&str) -> bool,
) -> Result<Vec<u8>> {
    with_bare_words(text, |text| read(builder(), text, &mut |_, _| false, Some(is_skipped), None))
        .map_err(|error| not_an_object(&error))?
}

/// As [`read_json`], and returns the columns that the object names too, by index: a packed row does not tell
/// a null member from a missing one.
pub fn read_partial_json(
    schema: &Schema,
    time_unit: Option<TimeUnit>,
    text: &[u8],
    mut other: impl FnMut(&str, Value) -> bool,
) -> Result<(Vec<u8>, Vec<usize>)> {
    let parsed = with_bare_words(text, |text| {
        let builder = Builder::new(schema).with_time_unit(time_unit);
        let mut named = Vec::new();
        let row = read(builder, text, &mut other, None, Some(&mut named))?;
        Ok(row.map(|row| (row, named)))
    });
    parsed.map_err(|error| not_an_object(&error))?
}

/// Parses the text once. Members for which `is_skipped` is true are ignored, and `named` collects the columns
/// that the object names. The outer error is one of syntax, and the inner one a row that does not fit the
/// schema.
fn read(
    builder: Builder<'_>,
    text: &[u8],
    other: &mut dyn FnMut(&str, Value) -> bool,
    is_skipped: Option<&dyn Fn(&str) -> bool>,
    named: Option<&mut Vec<usize>>,
) -> serde_json::Result<Result<Vec<u8>>> {
    // UTF-8 is validated once, not name by name.
    let mut json = Deserializer::from_str(str::from_utf8(text).map_err(de::Error::custom)?);
    let mut reader = RowReader {
        builder,
        wide: WideIntegers::of(text),
        other,
        is_skipped,
        named,
        next: 0,
        rejection: None,
    };

    let read = json.deserialize_any(&mut reader).and_then(|()| json.end());
    match reader.rejection {
        Some(rejection) => Ok(Err(rejection)),
        None => read.map(|()| reader.builder.finish()),
    }
}

fn not_an_object(error: &serde_json::Error) -> Error {
    Error::invalid(format!("the row is not a JSON object: {error}"))
        .hint("write for example {\"amount\": 12.5}")
}

/// A serde visitor that sets a column for each member of a JSON object.
struct RowReader<'a> {
    builder: Builder<'a>,
    /// Detects integers beyond 64 bits that the parser has rounded to floats.
    wide: WideIntegers<'a>,
    other: &'a mut dyn FnMut(&str, Value) -> bool,
    is_skipped: Option<&'a dyn Fn(&str) -> bool>,
    /// The columns of the members so far, if they are wanted.
    named: Option<&'a mut Vec<usize>>,
    /// The column after the last one. Most clients send them in order, which saves the search.
    next: usize,
    /// The error that has stopped the parser. It is kept here because serde's errors cannot carry a hint.
    rejection: Option<Error>,
}

/// A member's name: borrowed, unless it has escapes.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl RowReader<'_> {
    fn column(&self, name: &str) -> Option<usize> {
        let schema = self.builder.schema();
        let is_next = schema.columns().get(self.next).is_some_and(|column| column.name == name);
        if is_next { Some(self.next) } else { schema.column(name) }
    }

    #[inline(always)]
    fn set(&mut self, name: &str, column: Option<usize>, value: Value) -> Result<()> {
        let Some(column) = column else {
            let schema = self.builder.schema();
            return if (self.other)(name, value) { Ok(()) } else { schema.require(name).map(drop) };
        };

        self.next = column + 1;
        if let Some(named) = &mut self.named {
            named.push(column);
        }

        // Bools and ordinary numbers take the builder's fast path. A very large float does not: it may be an
        // integer that the parser has rounded.
        let is_set = match &value {
            Value::Bool(flag) => self.builder.try_set(column, Scalar::Bool(*flag)),
            Value::Number(number) if let Some(integer) = number.as_i64() => {
                self.builder.try_set(column, Scalar::I64(integer))
            }
            Value::Number(number) if let Some(float) = number.as_f64() => {
                float.abs() < MIN_WIDE && self.builder.try_set(column, Scalar::F64(float))
            }
            _ => false,
        };
        if is_set {
            return Ok(());
        }

        self.wide.check(name, self.builder.schema().columns()[column].kind, &value)?;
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
            if self.is_skipped.is_some_and(|is_skipped| is_skipped(&name)) {
                members.next_value::<IgnoredAny>()?;
                continue;
            }

            let column = self.column(&name);
            let depth = match column.map(|at| self.builder.schema().columns()[at].kind) {
                Some(Kind::Vector(_) | Kind::List(_)) => Depth::Array,
                _ => Depth::Scalar,
            };
            if let Err(rejection) = self.set(&name, column, members.next_value_seed(depth)?) {
                self.rejection = Some(rejection);
                return Err(de::Error::custom("rejected"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{RowRef, Scalar, samples};

    fn with_required_columns(members: &str) -> String {
        format!(r#"{{"flag": true, "small": 1, "name": "x", "double": 0.5, {members}}}"#)
    }

    #[test]
    fn reads_escaped_names_repeated_members_and_bare_words() {
        let schema = samples::schema();
        for (member, column, expected) in [
            (r#""b\u0069g": 1"#, "big", Scalar::I64(1)),
            (r#""name": "replaced""#, "name", Scalar::Str("replaced")),
            (r#""single": NaN"#, "single", Scalar::Null),
            (r#""single": Infinity"#, "single", Scalar::F32(f32::INFINITY)),
        ] {
            let row =
                read_json(&schema, None, with_required_columns(member).as_bytes(), |_, _| false).unwrap();
            assert_eq!(RowRef::new(&schema, &row).unwrap().value(schema.column(column).unwrap()), expected);
        }
    }

    #[test]
    fn a_skipped_member_is_neither_stored_nor_checked() {
        let schema = samples::schema();
        let text = with_required_columns(r#""big": 1, "score": 0.5, "extra": [NaN]"#);
        let read = |skipped: &[&str]| {
            read_json_except(|| Builder::new(&schema), text.as_bytes(), &|name| skipped.contains(&name))
        };
        let row = read(&["big", "score", "extra"]).unwrap();
        assert!(RowRef::new(&schema, &row).unwrap().is_null(schema.column("big").unwrap()));
        assert!(read(&["score"]).is_err() && read(&["extra"]).is_err());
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
    fn rejects_everything_but_one_object() {
        for text in [&b""[..], b"{", b"[1]", b"{} {}", b"{\"name\": \"\xff\"}"] {
            let error = read_json(&samples::schema(), None, text, |_, _| false).unwrap_err();
            assert!(error.message.starts_with("the row is not a JSON object"), "{error}");
        }
    }
}
