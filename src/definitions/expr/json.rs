//! Fields of JSON in texts.
//!
//! A document is validated and skipped over, but never built: serde_json does both without recursion, so its
//! depth takes no stack.

use std::{borrow::Cow, fmt, ops::Range, sync::Arc};

use serde::de::{Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Deserializer, value::RawValue};

use super::{eval::Fault, scope::Source, text::slice, value::Value};

const MALFORMED: Fault = Fault::Argument(&("a text is not JSON", "TRY(..) makes the result null instead"));
const NO_ARRAY: Fault = Fault::Argument(&(
    "a JSON value is not an array",
    "give the path of an array, or make the result null with TRY(..)",
));
/// The steps of one pass over a value, beside those for each of its bytes and children.
const PASS_STEPS: usize = 50;
const BYTE_STEPS: usize = 2;
const CHILD_STEPS: usize = 30;

/// The result of a function of JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    /// The value, as it is written in the document.
    Json,
    /// The same, but a string is unquoted, and JSON's null is null.
    Text,
    /// The number of elements of an array.
    Length,
}

/// A step into a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Selector {
    Member(String),
    /// Counted from 0, or from the end if it is negative.
    Element(i64),
}

/// A function that reads the value at a constant path.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Extraction {
    pub(super) path: Arc<[Selector]>,
    pub(super) output: Output,
}

/// Parses a path such as `$.a[0]."b c"`, without its `$`; `None` if it is malformed or has a wildcard.
pub(super) fn parse_path(mut rest: &str) -> Option<Vec<Selector>> {
    let mut path = Vec::new();
    while !rest.is_empty() {
        let (selector, after) = if let Some(quoted) = rest.strip_prefix(".\"") {
            let (name, after) = quoted.split_once('"').filter(|(name, _)| !name.contains('\\'))?;
            (Selector::Member(name.to_owned()), after)
        } else if let Some(bare) = rest.strip_prefix('.') {
            let (name, after) = bare.split_at(bare.find(['.', '[']).unwrap_or(bare.len()));
            (Selector::Member((!name.is_empty() && !name.contains('*')).then(|| name.to_owned())?), after)
        } else {
            let (index, after) = rest.strip_prefix('[')?.split_once(']')?;
            let index = index.strip_prefix('#').filter(|index| index.starts_with('-')).unwrap_or(index);
            (Selector::Element(index.parse().ok()?), after)
        };
        path.push(selector);
        rest = after;
    }
    Some(path)
}

impl Extraction {
    /// The result for a document; null if the document lacks the path.
    pub(super) fn call<'v>(&self, document: &Cow<'v, str>, source: &Source<'_>) -> Result<Value<'v>, Fault> {
        let Some(found) = self.find(document, source)? else { return Ok(Value::Null) };
        match (self.output, found.as_bytes()) {
            (Output::Length, [b'[', ..]) => length(found, source).map(Value::Int),
            (Output::Length, _) => Err(NO_ARRAY),
            (Output::Text, b"null") => Ok(Value::Null),
            (Output::Text, [b'"', ..]) => {
                pass(found, source)?;
                serde_json::from_str::<String>(found)
                    .map(|text| Value::Str(text.into()))
                    .map_err(|_| MALFORMED)
            }
            (Output::Json | Output::Text, _) => Ok(slice(document, range_of(found, document))),
        }
    }

    fn find<'d>(&self, document: &'d str, source: &Source<'_>) -> Result<Option<&'d str>, Fault> {
        pass(document, source)?;
        let mut value = serde_json::from_str::<&RawValue>(document).map_err(|_| MALFORMED)?.get();
        for selector in self.path.iter() {
            let Some(inner) = select(value, selector, source)? else { return Ok(None) };
            value = inner;
        }
        Ok(Some(value))
    }
}

/// A child of a value. Of members with one name it is the last, as in PostgreSQL.
fn select<'d>(value: &'d str, selector: &Selector, source: &Source<'_>) -> Result<Option<&'d str>, Fault> {
    let mut found = None;
    match (selector, value.as_bytes()) {
        (Selector::Member(wanted), [b'{', ..]) => each_child(value, source, |name, child| {
            if name == Some(wanted) {
                found = Some(child);
            }
        })?,
        (&Selector::Element(index), [b'[', ..]) => {
            let wanted = if index < 0 { index + length(value, source)? } else { index };
            let mut at = 0;
            each_child(value, source, |_, child| {
                if at == wanted {
                    found = Some(child);
                }
                at += 1;
            })?;
        }
        _ => {}
    }
    Ok(found)
}

fn length(array: &str, source: &Source<'_>) -> Result<i64, Fault> {
    let mut length = 0;
    each_child(array, source, |_, _| length += 1)?;
    Ok(length)
}

/// Visits the members of an object with their names, or the elements of an array.
fn each_child<'d>(
    value: &'d str,
    source: &Source<'_>,
    mut visit: impl FnMut(Option<&str>, &'d str),
) -> Result<(), Fault> {
    pass(value, source)?;
    let mut count = 0;
    let children = Children(|name: Option<&str>, child: &'d str| {
        count += 1;
        visit(name, child);
    });
    Deserializer::from_str(value).deserialize_any(children).map_err(|_| MALFORMED)?;
    source.spend(CHILD_STEPS * count)
}

fn pass(value: &str, source: &Source<'_>) -> Result<(), Fault> {
    source.spend(PASS_STEPS + BYTE_STEPS * value.len())
}

/// The position of a slice within its text.
fn range_of(part: &str, whole: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    start..start + part.len()
}

struct Children<F>(F);

impl<'d, F: FnMut(Option<&str>, &'d str)> Visitor<'d> for Children<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'d>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some((name, child)) = members.next_entry::<String, &RawValue>()? {
            self.0(Some(&name), child.get());
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'d>>(mut self, mut elements: A) -> Result<(), A::Error> {
        while let Some(child) = elements.next_element::<&RawValue>()? {
            self.0(None, child.get());
        }
        Ok(())
    }
}
