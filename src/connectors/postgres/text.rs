//! Parses and formats PostgreSQL's text forms of values. The source receives every value as text, and the
//! sink sends most of them as text.
//!
//! The forms depend on the settings of a session. Ours always use UTC, ISO dates and hexadecimal `bytea`.

use std::{fmt::Write, iter::Peekable, str::Chars};

use embergrid_base::row::{Scalar, scalar_to_json};
use embergrid_types::Timestamp;
use serde_json::Value;

use crate::decode::tree::infinite_time;

/// The most dimensions of an array in PostgreSQL.
const MAX_DIMENSIONS: usize = 6;

/// Parses a `bytea` in hexadecimal form, such as `\x00ab`.
pub(super) fn parse_bytes(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let pairs = text.strip_prefix("\\x")?.as_bytes().chunks(2);
    pairs.map(|pair| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok()).collect()
}

/// Parses a `timestamptz`, or a `timestamp` or `date` as UTC. `infinity` and `-infinity` become the latest
/// and the earliest time. Returns `None` for years outside 1 to 9999.
pub(super) fn parse_time(text: &str) -> Option<Timestamp> {
    if text.ends_with("+00") {
        return Timestamp::from_rfc3339(text);
    }
    if let Some(time) = infinite_time(text) {
        return Some(time);
    }

    let (date, time) = text.split_once(' ').unwrap_or((text, "00:00:00"));
    Timestamp::from_rfc3339(&[date, "T", time, "Z"].concat())
}

/// Parses an array, such as `{{1,NULL},{"a b",c}}`. `element` converts the text of each element that is not
/// null.
pub(super) fn parse_array(text: &str, element: &dyn Fn(String) -> Value) -> Option<Value> {
    // Bounds precede an array that does not begin at 1: `[0:1]={1,2}`.
    let text = if text.starts_with('[') { text.split_once('=')?.1 } else { text };

    let mut chars = text.chars().peekable();
    let array = parse_dimension(&mut chars, element, MAX_DIMENSIONS)?;
    let is_at_end = chars.next().is_none();
    is_at_end.then_some(array)
}

/// Parses one pair of braces. `depth` bounds the further nesting, so that malformed input cannot overflow the
/// stack.
fn parse_dimension(
    chars: &mut Peekable<Chars<'_>>,
    element: &dyn Fn(String) -> Value,
    depth: usize,
) -> Option<Value> {
    chars.next_if_eq(&'{')?;
    let mut values = Vec::new();
    while chars.next_if_eq(&'}').is_none() {
        if !values.is_empty() {
            chars.next_if_eq(&',')?;
        }
        values.push(match chars.peek()? {
            '{' => parse_dimension(chars, element, depth.checked_sub(1)?)?,
            '"' => element(parse_quoted(chars)?),
            _ => {
                let bare: String =
                    std::iter::from_fn(|| chars.next_if(|next| !matches!(next, ',' | '}'))).collect();
                if bare == "NULL" { Value::Null } else { element(bare) }
            }
        });
    }
    Some(Value::Array(values))
}

/// Parses an element in double quotes, from its opening quote on.
fn parse_quoted(chars: &mut Peekable<Chars<'_>>) -> Option<String> {
    chars.next();
    let mut text = String::new();
    loop {
        match chars.next()? {
            '"' => return Some(text),
            '\\' => text.push(chars.next()?),
            other => text.push(other),
        }
    }
}

/// Formats a value, or returns `None` for null. A vector or a list is written as the array `{1,2}` if
/// `is_array`, and otherwise as `[1,2]`, the form of JSON and of pgvector.
pub(super) fn format(value: Scalar<'_>, is_array: bool) -> Option<String> {
    Some(match value {
        Scalar::Null => return None,
        Scalar::Bool(value) => value.to_string(),
        Scalar::I32(value) => value.to_string(),
        Scalar::I64(value) => value.to_string(),
        Scalar::F32(value) => value.to_string(),
        Scalar::F64(value) => value.to_string(),
        Scalar::Str(text) => text.to_owned(),
        Scalar::Bytes(bytes) => {
            let mut text = String::from("\\x");
            for byte in bytes {
                let _ = write!(text, "{byte:02x}");
            }
            text
        }
        Scalar::Timestamp(time) => time.to_string(),
        Scalar::Vector(vector) => {
            let elements = vector.iter().map(|element| element.to_string()).collect::<Vec<_>>().join(",");
            if is_array { format!("{{{elements}}}") } else { format!("[{elements}]") }
        }
        Scalar::List(list) if is_array => {
            // A text is always quoted: a bare one would lose its spaces, and `NULL` would be a null.
            let quoted = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
            let elements = list.integers().map(|integer| integer.to_string()).chain(list.texts().map(quoted));
            format!("{{{}}}", elements.collect::<Vec<_>>().join(","))
        }
        Scalar::List(_) => scalar_to_json(value).to_string(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn arrays_are_parsed() {
        let parse = |text: &str| parse_array(text, &Value::String);
        assert_eq!(parse(r#"{{a,NULL},{"NULL","b,\"}"}}"#), Some(json!([["a", null], ["NULL", "b,\"}"]])));
        assert_eq!(parse("[0:0]={1}"), Some(json!(["1"])));
        assert_eq!(parse("{}"), Some(json!([])));
        for malformed in ["{1", "{1}}", "{\"a", &"{".repeat(100_000)] {
            assert_eq!(parse(malformed), None);
        }
    }

    #[test]
    fn bytes_and_times_are_parsed() {
        let text = format(Scalar::Bytes(&[0, 171]), false).unwrap();
        assert_eq!((text.as_str(), parse_bytes(&text)), ("\\x00ab", Some(vec![0, 171])));
        assert_eq!(parse_bytes("\\x0"), None);
        assert_eq!(parse_time("1970-01-01 00:00:01.5+00"), Some(Timestamp(1_500)));
        assert_eq!(parse_time("1970-01-01 00:00:02"), Some(Timestamp(2_000)));
        assert_eq!(parse_time("infinity"), Some(Timestamp::LATEST));
        assert_eq!(parse_time("0044-03-15 BC"), None);
    }
}
