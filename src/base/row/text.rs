//! Sets the columns of a row from the cells of a text file, such as CSV. A cell has no type of its own, so it
//! is parsed by the type of its column.

use embergrid_types::{Error, Result};
use serde_json::Value;

use super::{
    Builder, Column, Kind, Scalar, VectorRef, check_rounding, convert::narrow, json, json_text::WideIntegers,
};

/// Sets column `i` from a cell: empty is null; bools are `true`, `false`, `1` or `0`; timestamps RFC 3339 or
/// epoch numbers; bytes base64; vectors and lists JSON arrays.
pub fn set_text(builder: &mut Builder<'_>, i: usize, cell: &str) -> Result<()> {
    // For an index out of range, the builder makes the error.
    let Some(column) = builder.schema().columns().get(i) else { return builder.set(i, Scalar::Null) };
    if cell.is_empty() {
        return builder.set(i, Scalar::Null);
    }

    match column.kind {
        Kind::Str => builder.set(i, Scalar::Str(cell)),
        Kind::Bytes => builder.set(i, Scalar::Bytes(&json::base64(column, cell.trim())?)),
        Kind::Vector(_) | Kind::List(_) => match serde_json::from_str::<Vec<Value>>(cell) {
            Ok(elements) => {
                let array = Value::Array(elements);
                WideIntegers::of(cell.as_bytes()).check(&column.name, column.kind, &array)?;
                json::set(builder, i, &array)
            }
            Err(_) => Err(mistyped(column, cell)),
        },
        kind => {
            let text = cell.trim();
            let value = simple(kind, text).ok_or_else(|| mistyped(column, cell))?;
            if let Scalar::F64(number) = value {
                check_rounding(&column.name, kind, text, number)?;
            }
            builder.set(i, value)
        }
    }
}

/// Sets the vector column `i` from one cell per element. If all cells are empty, the column is null.
pub fn set_elements<'a>(
    builder: &mut Builder<'_>,
    i: usize,
    cells: impl IntoIterator<Item = &'a str>,
) -> Result<()> {
    let Some(column) = builder.schema().columns().get(i) else { return builder.set(i, Scalar::Null) };

    let mut bytes = Vec::new();
    let mut empty = None;
    for (at, cell) in cells.into_iter().map(str::trim).enumerate() {
        if cell.is_empty() {
            empty.get_or_insert(at);
            continue;
        }

        let reject = |what: &str| {
            Err(Error::invalid(format!("the column `{}_{at}` {what}: {}", column.name, Scalar::Str(cell))))
        };
        let Ok(number) = cell.parse::<f64>() else { return reject("is not a number") };
        check_rounding(format_args!("{}_{at}", column.name), column.kind, cell, number)?;
        let number = match narrow(number) {
            Some(narrowed) if !is_beyond(number, cell) => narrowed,
            _ => return reject("does not fit a 32-bit float"),
        };
        bytes.extend_from_slice(&number.to_le_bytes());
    }

    match empty {
        Some(_) if bytes.is_empty() => builder.set(i, Scalar::Null),
        Some(at) => Err(Error::invalid(format!("the column `{}_{at}` is empty", column.name))
            .hint("give every element of the vector, or none")),
        None => builder.set(i, Scalar::Vector(VectorRef::from_le_bytes(&bytes))),
    }
}

/// Parses a cell for a column of bools, numbers or timestamps. The builder converts the result further.
fn simple(kind: Kind, cell: &str) -> Option<Scalar<'_>> {
    match kind {
        Kind::Bool => match cell {
            "1" => Some(Scalar::Bool(true)),
            "0" => Some(Scalar::Bool(false)),
            _ if cell.eq_ignore_ascii_case("true") => Some(Scalar::Bool(true)),
            _ if cell.eq_ignore_ascii_case("false") => Some(Scalar::Bool(false)),
            _ => None,
        },
        Kind::Timestamp => {
            let number = cell.parse().map(Scalar::I64).or_else(|_| cell.parse().map(Scalar::F64));
            Some(number.unwrap_or(Scalar::Str(cell)))
        }
        Kind::F32 | Kind::F64 => {
            cell.parse().ok().filter(|number| !is_beyond(*number, cell)).map(Scalar::F64)
        }
        _ => cell.parse().map(Scalar::I64).or_else(|_| cell.parse().map(Scalar::F64)).ok(),
    }
}

/// Whether a cell holds a finite number that overflowed to infinity when it was parsed.
fn is_beyond(number: f64, cell: &str) -> bool {
    number.is_infinite() && cell.contains(|letter: char| letter.is_ascii_digit())
}

fn mistyped(column: &Column, cell: &str) -> Error {
    Error::invalid(format!("the column `{}` is {}, not {}", column.name, column.kind, Scalar::Str(cell)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{RowRef, samples, to_json};

    fn stored(
        name: &str,
        set: impl FnOnce(&mut Builder<'_>, usize) -> embergrid_types::Result<()>,
    ) -> std::result::Result<String, String> {
        let schema = samples::schema();
        let mut builder = Builder::new(&schema);
        for (name, cell) in [("flag", "1"), ("small", "0"), ("double", "0"), ("name", "x")] {
            set_text(&mut builder, schema.column(name).unwrap(), cell).unwrap();
        }
        set(&mut builder, schema.column(name).unwrap()).map_err(|error| error.message.into_owned())?;
        let bytes = builder.finish().unwrap();
        Ok(to_json(RowRef::new(&schema, &bytes).unwrap())[name].to_string())
    }

    #[test]
    fn reads_cells() {
        for (name, cell, expected) in [
            ("flag", "True", "true"),
            ("flag", "0", "false"),
            ("small", " 42 ", "42"),
            ("small", "3.0", "3"),
            ("big", "-9223372036854775808", "-9223372036854775808"),
            ("big", "", "null"),
            ("single", "0.1", "0.1"),
            ("double", "1e3", "1000.0"),
            ("double", "18446744073709551616", "1.8446744073709552e+19"),
            ("single", "16777217", "16777216.0"),
            ("double", "nan", "\"NaN\""),
            ("name", " kept ", "\" kept \""),
            ("blob", "AP8=", "\"AP8=\""),
            ("at", "1700000000123", "\"2023-11-14T22:13:20.123Z\""),
            ("at", "2023-11-14T22:13:20.123Z", "\"2023-11-14T22:13:20.123Z\""),
            ("embedding", "[1, 2.5, -3]", "[1.0,2.5,-3.0]"),
        ] {
            assert_eq!(
                stored(name, |builder, i| set_text(builder, i, cell)),
                Ok(expected.into()),
                "{name} {cell}"
            );
        }
    }

    #[test]
    fn rejects_cells_that_do_not_fit() {
        for (name, cell, expected) in [
            ("flag", "yes", "the column `flag` is bool, not \"yes\""),
            ("small", "1.5", "the column `small` is i32: 1.5 is not an integer"),
            (
                "big",
                "1e16",
                "the column `big` is i64: 10000000000000000 may have been rounded: it is a float",
            ),
            ("embedding", "[1, 2, 1e39]", "the column `embedding[2]` does not fit a 32-bit float: 1e+39"),
            (
                "single",
                "9007199254740993",
                "the column `single`: 9007199254740993 would be rounded as a float",
            ),
            (
                "double",
                "+9007199254740993",
                "the column `double`: +9007199254740993 would be rounded as a float",
            ),
            (
                "embedding",
                "[1, 2, 18446744073709551617]",
                "the column `embedding`: 18446744073709551617 would be rounded as a float",
            ),
            ("small", "x", "the column `small` is i32, not \"x\""),
            ("small", "101", "the column `small` takes -100 to 100, not 101"),
            ("double", "1,5", "the column `double` is f64, not \"1,5\""),
            ("double", "1e400", "the column `double` is f64, not \"1e400\""),
            ("name", "", "the column `name` is missing"),
            ("at", "May", "the column `at` is timestamp: \"May\" is not a time in RFC 3339"),
            ("embedding", "1;2;3", "the column `embedding` is vector<f32,3>, not \"1;2;3\""),
            ("score", "0.5", "the column `score` is a score, which clients cannot write"),
        ] {
            assert_eq!(stored(name, |builder, i| set_text(builder, i, cell)), Err(expected.into()));
        }
    }

    #[test]
    fn reads_a_vector_spread_over_cells() {
        let spread =
            |cells: [&'static str; 3]| stored("embedding", |builder, i| set_elements(builder, i, cells));
        assert_eq!(spread(["1", " 2 ", "0.1"]), Ok("[1.0,2.0,0.1]".into()));
        assert_eq!(spread(["", "", ""]), Ok("null".into()));
        assert_eq!(spread(["1", "", "2"]), Err("the column `embedding_1` is empty".into()));
        assert_eq!(spread(["1", "x", "2"]), Err("the column `embedding_1` is not a number: \"x\"".into()));
        assert_eq!(spread(["inf", "-Infinity", "nan"]), Ok("[\"Infinity\",\"-Infinity\",\"NaN\"]".into()));
        assert!(
            spread(["1", "-9007199254740993", "2"])
                .unwrap_err()
                .contains("`embedding_1`: -9007199254740993 would be rounded")
        );
        for beyond in ["4e38", "-1e400"] {
            let rejection = format!("the column `embedding_0` does not fit a 32-bit float: {beyond:?}");
            assert_eq!(spread([beyond, "2", "3"]), Err(rejection));
        }
    }
}
