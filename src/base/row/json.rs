//! The JSON form of values and rows.
//!
//! Integers and finite floats are numbers; `NaN`, `Infinity` and `-Infinity` are strings. Bytes are base64,
//! vectors and lists are arrays, and timestamps are RFC 3339 (epoch numbers are accepted on input).
//! JavaScript has no 64-bit integers in JSON, so input may give an integer as a string. A column or a list of
//! integers accepts any integer in that form, and a float column those from 2^53 on.

use std::{borrow::Cow, fmt::Display};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use embergrid_types::{Error, Result};
use schemars::{JsonSchema, SchemaGenerator, json_schema};
use serde::ser::{Serialize, Serializer};
use serde_json::{Map, Value};

use super::{
    Builder, Column, Kind, ListBuf, ListKind, RowRef, Scalar, VectorRef, check_rounding,
    convert::{self, narrow},
    is_big_integer, is_integer,
    text::set_text,
};

/// The only `f32` magnitude whose shortest decimal changes when a reader rounds it twice, to `f64` and then
/// to `f32`.
const DOUBLE_ROUNDED: f32 = 7.038_531e-26;

/// The JSON form. A float is the shortest decimal that reads back as the same bits.
impl Serialize for Scalar<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match *self {
            Scalar::Null => serializer.serialize_none(),
            Scalar::Bool(value) => serializer.serialize_bool(value),
            Scalar::I32(value) => serializer.serialize_i32(value),
            Scalar::I64(value) => serializer.serialize_i64(value),
            Scalar::F32(value) if value.is_finite() && value.abs() != DOUBLE_ROUNDED => {
                serializer.serialize_f32(value)
            }
            Scalar::F32(value) => serialize_f64(value.into(), serializer),
            Scalar::F64(value) => serialize_f64(value, serializer),
            Scalar::Str(text) => serializer.serialize_str(text),
            Scalar::Bytes(bytes) => serializer.serialize_str(&STANDARD.encode(bytes)),
            Scalar::Timestamp(at) => serializer.collect_str(&at),
            Scalar::Vector(vector) => serializer.collect_seq(vector.iter().map(Scalar::F32)),
            Scalar::List(list) => serializer.collect_seq(list.iter()),
        }
    }
}

impl JsonSchema for Scalar<'_> {
    fn schema_name() -> Cow<'static, str> {
        "Value".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> schemars::Schema {
        json_schema!({
            "type": ["null", "boolean", "number", "string", "array"],
            "items": { "type": ["number", "string"] },
            "description": "Bytes are base64, timestamps RFC 3339, vectors and lists arrays. Floats may be \
                `NaN`, `Infinity` or `-Infinity`, as strings.",
        })
    }
}

fn serialize_f64<S: Serializer>(value: f64, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    match value {
        _ if value.is_finite() => serializer.serialize_f64(value),
        f64::INFINITY => serializer.serialize_str("Infinity"),
        f64::NEG_INFINITY => serializer.serialize_str("-Infinity"),
        _ => serializer.serialize_str("NaN"),
    }
}

/// The JSON form: an object of all but the internal columns in schema order, nulls included.
impl Serialize for RowRef<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_map(self.named_values())
    }
}

/// The JSON form of a value as a tree.
pub fn scalar_to_json(value: Scalar<'_>) -> Value {
    // Goes through text because `to_value` would widen the `f32` 0.1 to 0.10000000149011612. Neither step can
    // fail.
    serde_json::to_string(&value).and_then(|text| serde_json::from_str(&text)).unwrap_or_default()
}

/// The JSON form of a row as a tree.
pub fn to_json(row: RowRef<'_>) -> Map<String, Value> {
    row.named_values().map(|(name, value)| (name.to_owned(), scalar_to_json(value))).collect()
}

/// The float that `"NaN"`, `"Infinity"` or `"-Infinity"` stands for.
pub fn special(text: &str) -> Option<f64> {
    match text {
        "NaN" => Some(f64::NAN),
        "Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        _ => None,
    }
}

/// Sets column `i` from a JSON value.
pub fn set(builder: &mut Builder<'_>, i: usize, value: &Value) -> Result<()> {
    // For an index out of range, the builder makes the error.
    let Some(column) = builder.schema().columns().get(i) else { return builder.set(i, Scalar::Null) };
    match (column.kind, value) {
        (_, Value::Null) => builder.set(i, Scalar::Null),
        (_, Value::Bool(value)) => builder.set(i, Scalar::Bool(*value)),
        (_, Value::Number(number)) => builder.set(i, self::number(column, number)?),
        (Kind::I32 | Kind::I64, Value::String(text)) if is_integer(text) => match text.parse() {
            Ok(integer) => builder.set(i, Scalar::I64(integer)),
            Err(_) => Err(mistyped(column, "an integer beyond i64")),
        },
        (Kind::F32 | Kind::F64, Value::String(text)) => match special(text) {
            Some(number) => builder.set(i, Scalar::F64(number)),
            None if is_big_integer(text) => set_text(builder, i, text),
            None => builder.set(i, Scalar::Str(text)),
        },
        (Kind::Bytes, Value::String(text)) => builder.set(i, Scalar::Bytes(&base64(column, text)?)),
        (_, Value::String(text)) => builder.set(i, Scalar::Str(text)),
        (Kind::Vector(_), Value::Array(elements)) => {
            let bytes = vector(column, elements)?;
            builder.set(i, Scalar::Vector(VectorRef::from_le_bytes(&bytes)))
        }
        (Kind::List(kind), Value::Array(elements)) => builder.set(i, list(column, kind, elements)?.scalar()),
        (_, Value::Array(_)) => Err(mistyped(column, "an array")),
        (_, Value::Object(_)) => Err(mistyped(column, "an object")),
    }
}

fn number<'a>(column: &Column, number: &serde_json::Number) -> Result<Scalar<'a>> {
    match (number.as_i64(), number.as_u64(), number.as_f64()) {
        (Some(integer), ..) => Ok(Scalar::I64(integer)),
        (_, Some(large), _) => convert::unsigned(column, large),
        (.., Some(float)) => Ok(Scalar::F64(float)),
        _ => Err(mistyped(column, "a number beyond f64")),
    }
}

pub(super) fn base64(column: &Column, text: &str) -> Result<Vec<u8>> {
    STANDARD
        .decode(text)
        .map_err(|error| Error::invalid(format!("the column `{}` is not base64: {error}", column.name)))
}

/// Packs the elements of a JSON array as little-endian `f32`.
pub(super) fn vector(column: &Column, elements: &[Value]) -> Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(elements.len() * 4);
    for (at, element) in elements.iter().enumerate() {
        let number = match element {
            Value::Number(number) => number.as_f64(),
            Value::String(text) if is_big_integer(text) => {
                text.parse().ok().filter(|number: &f64| number.is_finite())
            }
            Value::String(text) => special(text),
            _ => None,
        };
        let reject =
            |what: &str| Err(Error::invalid(format!("the column `{}[{at}]` {what}: {element}", column.name)));
        let Some(number) = number else { return reject("is not a number") };

        let written: &dyn Display = if let Value::String(text) = element { text } else { element };
        check_rounding(format_args!("{}[{at}]", column.name), column.kind, written, number)?;
        let Some(number) = narrow(number) else { return reject("does not fit a 32-bit float") };
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    Ok(bytes)
}

/// Packs the elements of a JSON array as a list.
fn list(column: &Column, kind: ListKind, elements: &[Value]) -> Result<ListBuf> {
    let mut list = ListBuf::new(kind);
    for element in elements {
        let pushed = match element {
            Value::Null => list.push(Scalar::Null),
            Value::Bool(flag) => list.push(Scalar::Bool(*flag)),
            Value::Number(number) if let Some(integer) = number.as_i64() => list.push(Scalar::I64(integer)),
            Value::Number(number) => match number.as_f64() {
                Some(float) if number.is_f64() => list.push(Scalar::F64(float)),
                _ => Err(list.rejection(format_args!("{number} does not fit"))),
            },
            Value::String(text) if kind == ListKind::I64 && is_integer(text) => match text.parse() {
                Ok(integer) => list.push(Scalar::I64(integer)),
                Err(_) => Err(list.rejection(format_args!("{text:.40} does not fit"))),
            },
            Value::String(text) => list.push(Scalar::Str(text)),
            Value::Array(_) | Value::Object(_) => Err(list.rejection("it is a nested value")),
        };
        pushed.map_err(|error| error.within(format_args!("the column `{}`", column.name)))?;
    }
    Ok(list)
}

fn mistyped(column: &Column, what: &str) -> Error {
    Error::invalid(format!("the column `{}` is {}, not {what}", column.name, column.kind))
}

/// The derived columns of a row (see [`RowRef::features`]) as a JSON object.
pub fn features_to_json(row: RowRef<'_>) -> Value {
    row.features().map(|(name, value)| (name, scalar_to_json(value))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::row::{Schema, parse_lossless, read_json, samples};

    fn pack(schema: &Schema, object: &Map<String, Value>) -> Result<Vec<u8>> {
        read_json(schema, None, &serde_json::to_vec(object).unwrap(), |_, _| false)
    }

    fn base() -> Map<String, Value> {
        let Value::Object(object) = json!({"flag": true, "small": 1, "double": 0.5, "name": "x"}) else {
            unreachable!("an object was written")
        };
        object
    }

    /// Stores a JSON value in the column and reads it back.
    fn stored(name: &str, value: Value) -> std::result::Result<Value, String> {
        let schema = samples::schema();
        let mut object = base();
        object.insert(name.into(), value);
        let bytes = pack(&schema, &object).map_err(|error| error.to_string())?;
        let row = RowRef::new(&schema, &bytes).unwrap();
        Ok(to_json(row).remove(name).unwrap())
    }

    #[test]
    fn values_read_back_as_written() {
        for (name, value) in [
            ("flag", json!(false)),
            ("small", json!(-3)),
            ("big", json!(i64::MIN)),
            ("big", json!(9_007_199_254_740_993i64)),
            ("single", json!(0.1)),
            ("single", json!(f64::from(-DOUBLE_ROUNDED))),
            ("single", json!("NaN")),
            ("double", json!("Infinity")),
            ("single", json!("-Infinity")),
            ("blob", json!("AP8=")),
            ("at", json!("2024-02-29T12:00:00.25Z")),
            ("embedding", json!([1.5, "NaN", -0.1])),
            ("note", json!(null)),
        ] {
            assert_eq!(stored(name, value.clone()), Ok(value), "{name}");
        }
        assert_eq!(stored("at", json!(1_709_208_000_250i64)), Ok(json!("2024-02-29T12:00:00.25Z")));
        assert_eq!(stored("at", json!("2024-02-29T13:00:00.25+01:00")), Ok(json!("2024-02-29T12:00:00.25Z")));
        assert_eq!(stored("big", json!(3.0)), Ok(json!(3)));
        assert_eq!(stored("big", json!(-9e15)), Ok(json!(-9_000_000_000_000_000_i64)));
        assert!(
            stored("embedding", json!([1, 9_007_199_254_740_993_i64, 2]))
                .unwrap_err()
                .contains("`embedding[1]`: 9007199254740993")
        );
    }

    #[test]
    fn only_the_exact_text_of_an_integer_is_taken() {
        for integer in [i64::MIN, 0, i64::MAX] {
            assert_eq!(stored("big", json!(integer.to_string())), Ok(json!(integer)));
        }
        assert_eq!(stored("small", json!("-7")), Ok(json!(-7)));
        for text in ["", "-", "-0", "+1", "007", " 1", "1.0", "1e3", "9223372036854775808"] {
            assert!(stored("big", json!(text)).is_err(), "{text}");
        }
        for (name, text) in [("double", "1"), ("double", "9007199254740993"), ("at", "20240229120000")] {
            assert!(stored(name, json!(text)).is_err(), "{name} {text}");
        }
    }

    #[test]
    fn an_integer_beyond_64_bits_is_judged_by_its_column() {
        let stored = |name, text| stored(name, parse_lossless(text).unwrap());
        assert_eq!(stored("double", "100000000000000000000"), Ok(json!(1e20)));
        assert!(stored("embedding", "[1, 2, 18446744073709551616]").is_ok());
        for (name, text) in
            [("single", "100000000000000000000"), ("embedding", "[1, 2, 18446744073709551617]")]
        {
            assert!(stored(name, text).unwrap_err().contains("would be rounded"), "{name}");
        }
    }

    #[test]
    fn rejections_name_the_column() {
        for (name, value, expected) in [
            ("nam", json!("x"), "there is no column `nam` (did you mean `name`?)"),
            ("small", json!("one"), "the column `small` is i32: \"one\" is of another type"),
            ("small", json!(1i64 << 40), "the column `small` is i32: 1099511627776 does not fit"),
            ("big", json!(u64::MAX), "the column `big` is i64: 18446744073709551615 does not fit"),
            ("big", json!(1.5), "the column `big` is i64: 1.5 is not an integer"),
            // 2^53 + 1, which no 64-bit float is.
            (
                "big",
                serde_json::from_str("9007199254740993.0").unwrap(),
                "the column `big` is i64: 9007199254740992 may have been rounded: it is a float \
                 (write large integers without a decimal point or an exponent)",
            ),
            // One below the least integer of 64 bits.
            (
                "big",
                serde_json::from_str("-9223372036854775809").unwrap(),
                "the column `big` is i64: -9223372036854776000 may have been rounded: it is a float \
                 (write large integers without a decimal point or an exponent)",
            ),
            (
                "double",
                json!(u64::MAX),
                "the column `double` is f64: 18446744073709551615 would be rounded as a float (keep it in a \
                 column of i64 or str; if it may be rounded, write it as a float, with a decimal point)",
            ),
            ("double", json!(-1), "the column `double` takes at least 0, not -1"),
            ("name", json!(null), "the column `name` is missing (it is str and not nullable)"),
            ("name", json!(7), "the column `name` is str: 7 is of another type"),
            ("name", json!(["x"]), "the column `name` is str, not an array"),
            ("name", json!({"a": 1}), "the column `name` is str, not an object"),
            ("blob", json!("*"), "the column `blob` is not base64: Invalid symbol 42, offset 0."),
            (
                "embedding",
                json!([1, 2]),
                "the column `embedding` is vector<f32,3>: a vector of 2 has another length",
            ),
            ("embedding", json!([1, "a", 2]), "the column `embedding[1]` is not a number: \"a\""),
            (
                "embedding",
                json!([1, 2, -1e39]),
                "the column `embedding[2]` does not fit a 32-bit float: -1e+39",
            ),
        ] {
            assert_eq!(stored(name, value), Err(expected.into()));
        }
        let schema = samples::schema();
        let mut object = base();
        object.remove("double");
        assert_eq!(pack(&schema, &object).unwrap_err().message, "the column `double` is missing");
        object.insert("score".into(), json!(0.5));
        assert!(pack(&schema, &object).unwrap_err().message.contains("clients cannot write"));
    }

    #[test]
    fn serializes_in_the_order_of_the_columns() {
        let schema = samples::schema();
        let bytes = samples::row(&schema);
        let row = RowRef::new(&schema, &bytes).unwrap();
        assert_eq!(
            serde_json::to_string(&row).unwrap(),
            r#"{"flag":true,"small":-7,"big":null,"single":null,"double":2.5,"name":"ann","blob":null,"note":"zwölf","at":"2023-11-14T22:13:20.123Z","embedding":null,"score":null,"label":null}"#
        );
    }
}
