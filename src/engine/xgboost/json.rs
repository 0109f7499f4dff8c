//! Parses an XGBoost model file in JSON.
//!
//! XGBoost extends JSON with the literals `NaN`, `Infinity` and `-Infinity`, which `serde_json` rejects. A
//! first pass over the bytes replaces them by strings, which the schema's number type converts back. The file
//! is untrusted, so the same pass checks its nesting and its numbers of strings and values.

use std::borrow::Cow;

use super::{
    super::{Error, Limits, budget},
    document::Document,
    unreadable,
};

/// The maximum nesting of arrays and objects. XGBoost's files have eight levels.
pub(super) const DEPTH: usize = 32;

/// The maximum size of a decoded array element in bytes.
pub(super) const VALUE: usize = 8;

/// XGBoost's literals, the JSON strings that replace them, and their values. A replacement has the same
/// length as its literal, so that errors report the right positions.
const WORDS: [(&str, &str, f32); 3] = [
    ("NaN", "\"N\"", f32::NAN),
    ("Infinity", "\"+Infin\"", f32::INFINITY),
    ("-Infinity", "\"-Infini\"", f32::NEG_INFINITY),
];

/// The value of a replacement string from [`WORDS`].
pub(super) fn number(quoted: &str) -> Option<f32> {
    let found = WORDS.iter().find(|(_, json, _)| json.trim_matches('"') == quoted);
    found.map(|(_, _, number)| *number)
}

pub(super) fn read(bytes: &[u8], limits: &Limits) -> Result<Document, Error> {
    let text = plain(bytes, limits)?;
    serde_json::from_slice(&text).map_err(|error| unreadable(error.to_string()))
}

/// Replaces XGBoost's literals to make the file standard JSON, and checks the limits before anything is
/// parsed.
fn plain<'a>(bytes: &'a [u8], limits: &Limits) -> Result<Cow<'a, [u8]>, Error> {
    let mut text = Cow::Borrowed(bytes);
    let mut depth = 0_usize;
    let mut values = 0;
    let mut strings = 0;
    let mut at = 0;

    while let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
        // Each arm yields the number of bytes that it has consumed.
        at += match rest[0] {
            b'"' => {
                strings += 1;
                Error::limit("the number of strings", strings, limits.texts)?;
                let length = quoted(rest);
                Error::limit("the length of a string in bytes", length, limits.text)?;
                length
            }
            b'[' | b'{' => {
                depth += 1;
                if depth > DEPTH {
                    return Err(unreadable(format!("it is nested deeper than {DEPTH} levels at byte {at}")));
                }
                1
            }
            b']' | b'}' => {
                depth = depth.saturating_sub(1);
                1
            }
            b',' => {
                values += 1;
                Error::limit("the number of values", values, limits.parameters)?;
                1
            }
            _ => match WORDS.iter().find(|(word, ..)| rest.starts_with(word.as_bytes())) {
                Some((word, json, _)) => {
                    text.to_mut()[at..at + word.len()].copy_from_slice(json.as_bytes());
                    word.len()
                }
                None => 1,
            },
        };
    }

    budget::hold(values * VALUE).map_err(unreadable)?;
    Ok(text)
}

/// The length of the JSON string at the start of `bytes`, including its quotes.
fn quoted(bytes: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plainly(text: &str) -> String {
        let plain = plain(text.as_bytes(), &Limits::default()).expect("within limits");
        String::from_utf8(plain.into_owned()).expect("text")
    }

    #[test]
    fn words_are_replaced_outside_of_strings_and_keep_their_length() {
        let text = r#"{"NaN":[NaN,-Infinity,Infinity,-1],"a\"Infinity":"\\"}"#;
        let expected = r#"{"NaN":["N","-Infini","+Infin",-1],"a\"Infinity":"\\"}"#;
        assert_eq!(plainly(text), expected);
        assert_eq!(text.len(), expected.len());
        assert!(matches!(plain(b"{\"NaN\":1}", &Limits::default()), Ok(Cow::Borrowed(_))));
        assert_eq!(number("-Infini"), Some(f32::NEG_INFINITY));
        assert_eq!(number("NaN"), None);
    }

    #[test]
    fn strings_that_do_not_end_are_taken_to_the_end() {
        for text in ["\"", "\"\\", "[\"a\\\"", "\"\\\""] {
            assert_eq!(plainly(text), text);
        }
    }
}
