//! Decodes the rows and keys of HTTP requests from JSON.
//!
//! A row of a map with a schema is an object of columns, and is packed into the stored format. A *plain* map
//! has no schema, and its values are base64. For a single row the key is in the path. In a batch, each object
//! holds its key, and perhaps its *affinity*, the part of the key that decides its partition.
//!
//! The empty enums only describe request bodies for OpenAPI.

use std::{cell::LazyCell, collections::HashSet};

use bytes::Bytes;
use embergrid_api::resource::Json;
use embergrid_base::row::{
    Builder, Patch, Patcher, RowRef, Shallow, read_json, read_json_into, read_partial_json, require_inputs,
    with_bare_words,
};
use embergrid_catalog::Map;
use embergrid_client::wire::MAX_FRAME_BYTES;
use embergrid_service::{
    bounded_json::{List, for_each_member},
    row_json::plain_value,
};
use embergrid_types::{Error, Key, Result, TimeUnit, shown_name};
use schemars::JsonSchema;
use serde_json::{Value, value::RawValue};

/// The most rows or keys of one request.
pub(crate) const MAX_BATCH_ROWS: usize = 100_000;

const KEY: &str = "__key";
const AFFINITY: &str = "__affinity";
const VALUE: &str = "__value";

/// Objects of columns, each with the key under its name or `__key`, and perhaps `__affinity`. A plain map's
/// value is `__value`. Anything else is answered by an error at its index.
#[derive(JsonSchema)]
#[schemars(with = "List<Value, MAX_BATCH_ROWS>", extend("examples" = [[{"id": 17, "amount": 12.5}]]))]
pub(super) enum Records {}

/// Keys, or objects of `__key` and `__affinity`. Anything else is answered by an error at its index.
#[derive(JsonSchema)]
#[schemars(
    with = "List<Value, MAX_BATCH_ROWS>",
    extend("examples" = [[17, {"__key": 18, "__affinity": "c-17"}]])
)]
pub(super) enum Keys {}

/// Objects with every feature by name, null for a missing value. Other members are ignored.
#[derive(JsonSchema)]
#[schemars(with = "List<Json, MAX_BATCH_ROWS>", extend("examples" = [[{"amount": 12.5}]]))]
pub(super) enum FeatureRows {}

/// The value to store: an object of columns, or a base64 string for a plain map.
pub(super) fn value(map: &Map, unit: Option<TimeUnit>, text: &[u8]) -> Result<Bytes> {
    let Some(schema) = map.schema() else { return Ok(plain_value(&parse(text)?)?.into()) };

    // A key among the columns is rejected like any unknown member, but gets a hint of its own.
    let mut has_key = false;
    let row = read_json(schema, unit, text, |name, _| {
        has_key |= map.key_name.as_deref() == Some(name) && schema.named(name).is_none();
        false
    });
    row.map(Bytes::from)
        .map_err(|error| if has_key { error.hint("the key goes only in the path") } else { error })
}

/// Decodes a row of a batch, which holds its key among its columns. `writable` are the columns that the grid
/// normally derives, but that this load may set.
pub(super) fn keyed_value(
    map: &Map,
    unit: Option<TimeUnit>,
    writable: &[usize],
    text: &[u8],
) -> Result<(Key, Bytes)> {
    let Some(schema) = map.schema() else {
        let mut value = None;
        let key = key_of(map, text, |name, text| name == VALUE && value.replace(text).is_none())?;
        let value = value.ok_or_else(|| Error::invalid(format!("the row of a plain map lacks `{VALUE}`")))?;
        return Ok((key, plain_value(&parse(value.get().as_bytes())?)?.into()));
    };

    let mut members = KeyMembers::default();
    let builder = || Builder::new(schema).with_writable(writable).with_time_unit(unit);
    let row = read_json_into(builder, text, |name, value| members.offer(map, name, value))?;
    Ok((members.key(map)?, row.into()))
}

/// Rejects a row of a batch whose text leaves out one of the columns `inputs`, which models read. An explicit
/// null is accepted. `packed` is that row.
pub(super) fn require_members(map: &Map, inputs: &[usize], text: &[u8], packed: &[u8]) -> Result<()> {
    let Some(schema) = map.schema() else { return Ok(()) };
    let row = RowRef::trusted(schema, packed)?;
    // The text is read again only if an input is null.
    let named = LazyCell::new(|| {
        let mut named = HashSet::new();
        for_each_member(text, |name, _| named.extend(schema.column(name))).map(|()| named)
    });
    require_inputs(schema, inputs, |at, _| {
        !row.is_null(at) || (*named).as_ref().is_ok_and(|named| named.contains(&at))
    })
}

/// An element of a batch of updates: a key, and the columns to set.
pub(super) fn keyed_patch(
    map: &Map,
    patcher: &Patcher,
    unit: Option<TimeUnit>,
    text: &[u8],
) -> Result<(Key, Patch)> {
    let schema = patcher.schema();
    let mut members = KeyMembers::default();
    let (values, columns) =
        read_partial_json(schema, unit, text, |name, value| members.offer(map, name, value))?;
    patcher.patch(members.key(map)?, &columns, values)
}

/// A key of a batch: bare, or an object with its affinity.
pub(super) fn key(map: &Map, text: &[u8]) -> Result<Key> {
    key_of(map, text, |_, _| false)
}

/// An entity, as a key with its text. It is written like a key without an affinity.
pub(super) fn entity(value: Value) -> Result<Key> {
    let bare = match &value {
        Value::Object(members) if members.len() == 1 && members.contains_key(KEY) => members[KEY].clone(),
        _ => value,
    };
    let text = key_text("key", bare)?.ok_or_else(|| Error::invalid("the entity is missing"))?;
    Key::parse(&text, None, None)
}

/// Decodes a key that is bare, or among the members of an object. Each member is offered to `other` first,
/// which returns true if it has taken it.
fn key_of<'a>(map: &Map, text: &'a [u8], mut other: impl FnMut(&str, &'a RawValue) -> bool) -> Result<Key> {
    if !text.starts_with(b"{") {
        return KeyMembers { key: parse(text)?, ..KeyMembers::default() }.key(map);
    }

    let mut members = KeyMembers::default();
    let mut taken = Ok(());
    let mut take = |name: &str, value: &'a RawValue| {
        if other(name, value) || members.offer(map, name, parse(value.get().as_bytes())?) {
            return Ok(());
        }
        Err(Error::invalid(format!("`{}` is not part of a key", shown_name(name)))
            .hint(format!("a key has `{KEY}` and `{AFFINITY}`")))
    };

    let read = for_each_member(text, |name, value| {
        if taken.is_ok() {
            taken = take(name, value);
        }
    });
    read.map_err(not_json).and(taken)?;
    members.key(map)
}

/// The members of an object that make up its key.
#[derive(Default)]
struct KeyMembers {
    key: Value,
    affinity: Value,
    /// Whether one of them was given twice, with different values.
    is_contradictory: bool,
}

impl KeyMembers {
    /// Takes a member if it is one of them.
    fn offer(&mut self, map: &Map, name: &str, value: Value) -> bool {
        let member = match name {
            AFFINITY => &mut self.affinity,
            _ if name == KEY || Some(name) == map.key_name.as_deref() => &mut self.key,
            _ => return false,
        };
        if member.is_null() {
            *member = value;
        } else if !value.is_null() && *member != value {
            self.is_contradictory = true;
        }
        true
    }

    fn key(self, map: &Map) -> Result<Key> {
        if self.is_contradictory {
            return Err(Error::invalid("the key or its affinity is given twice, with different values")
                .hint("give each once"));
        }

        let name = map.key_name.as_deref().unwrap_or(KEY);
        let key = key_text(name, self.key)?
            .ok_or_else(|| Error::invalid(format!("the key `{name}` is missing")))?;
        Key::parse(&key, map.key_kind, key_text(AFFINITY, self.affinity)?.as_deref())
    }
}

/// A key or an affinity in its URL form. A float may have been rounded, and is rejected.
fn key_text(name: &str, value: Value) -> Result<Option<String>> {
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        Value::Number(number) if !number.is_f64() => Ok(Some(number.to_string())),
        _ => Err(Error::invalid(format!("`{name}` is neither a string nor an integer"))),
    }
}

fn parse(text: &[u8]) -> Result<Value> {
    serde_json::from_slice(text).map(|Shallow(value)| value).map_err(not_json)
}

fn not_json(error: serde_json::Error) -> Error {
    Error::invalid(format!("the body is not JSON: {error}"))
}

/// Splits a JSON array, and passes the text of each element to `read`.
pub(super) fn batch<T>(body: &[u8], mut read: impl FnMut(&[&[u8]]) -> Result<T>) -> Result<T> {
    let reject = |reason: String| {
        Error::invalid(format!("failed to parse the batch: {reason}"))
            .hint("a batch is a JSON array of rows or keys")
    };

    // This also accepts bare `NaN` and `Infinity`, which are not JSON.
    let split = with_bare_words(body, |text| {
        let List::<&RawValue, MAX_BATCH_ROWS>(elements) = serde_json::from_slice(text)?;
        let texts: Vec<&[u8]> = elements.into_iter().map(|element| element.get().as_bytes()).collect();
        if texts.iter().any(|text| text.len() > MAX_FRAME_BYTES) {
            return Ok(Err(reject(format!("an element has more than {MAX_FRAME_BYTES} bytes"))));
        }
        Ok(read(&texts))
    });
    split.map_err(|error| reject(error.to_string()))?
}
