//! The headers of a Kafka record, or the user properties of an MQTT message. A source's expressions read them
//! as `@headers.NAME`.

use std::iter;

use embergrid_base::row::Scalar;
use embergrid_types::Result;
use serde::{Deserialize, Serialize};

use super::{Field, Fields, Input};

/// The length that stands for a null value.
const NULL: u32 = u32::MAX;

/// The headers of one record. Names and values alternate in one buffer, so that a record costs no allocation
/// per header. Each is preceded by its length in 4 little-endian bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Headers(pub(crate) Vec<u8>);

impl Headers {
    /// Appends a header. A `value` of `None` is null.
    pub(crate) fn push(&mut self, name: &[u8], value: Option<&[u8]>) {
        if self.0.is_empty() {
            self.0.reserve(128);
        }
        self.push_part(Some(name));
        self.push_part(value);
    }

    fn push_part(&mut self, part: Option<&[u8]>) {
        self.0.extend_from_slice(&part.map_or(NULL, |part| part.len() as u32).to_le_bytes());
        self.0.extend_from_slice(part.unwrap_or_default());
    }

    /// The value of the last header of a name, which is the one that counts in Kafka's clients. The inner
    /// `None` is a null.
    pub(crate) fn last(&self, name: &str) -> Option<Option<&[u8]>> {
        self.iter().filter(|(other, _)| *other == name.as_bytes()).last().map(|(_, value)| value)
    }

    /// Each name with its value.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let mut rest = &self.0[..];
        iter::from_fn(move || {
            // A name is never null.
            let name = take_part(&mut rest)??;
            let value = take_part(&mut rest)?;
            Some((name, value))
        })
    }
}

/// Takes a name or a value from the front of `rest`. Returns `None` at the end, and `Some(None)` for a null.
fn take_part<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?) {
        NULL => Some(None),
        len => rest.split_off(..len as usize).map(Some),
    }
}

impl Fields for Headers {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        // The path `a.b` is the header of that name, or else the member `b` of the JSON in the header `a`.
        match input.splits().find_map(|(name, rest)| Some((self.last(name)?, rest))) {
            Some((value, rest)) => Field::Scalar(value.map_or(Scalar::Null, Scalar::Bytes)).follow(rest),
            None => Ok(None),
        }
    }
}
