//! Affinity columns: a column whose value is part of the key, and decides the row's partition.

use std::borrow::Cow;

use super::{RowRef, Scalar, Schema};
use crate::types::{Error, Key, Result, shown_name};

/// The key under which a row is stored: `key` with the value of the row's affinity column, if the schema has one.
///
/// # Errors
/// `invalid` if the key has another affinity than the row, or gets too long.
pub fn with_affinity(key: Key, row: RowRef<'_>) -> Result<Key> {
    let Some(at) = row.schema().affinity() else { return Ok(key) };
    let column = &row.schema().columns()[at];
    let affinity: Cow<'_, str> = match row.value(at) {
        Scalar::Str(text) => text.into(),
        Scalar::Null => return Err(super::convert::missing(column)),
        number => number.to_string().into(),
    };
    match key.affinity() {
        None => Ok(Key::new(key.payload(), Some(affinity.as_bytes()))?),
        Some(given) if given == affinity.as_bytes() => Ok(key),
        Some(given) => Err(Error::invalid(format!(
            "the key {key} has the affinity `{}`, but the row's `{}` is `{}`",
            shown_name(&String::from_utf8_lossy(given)),
            column.name,
            shown_name(&affinity)
        ))
        .hint("leave the affinity out: a write takes it from the row")),
    }
}

/// Refuses a key without an affinity where the schema has an affinity column: no row has such a key.
pub fn require_affinity(schema: &Schema, key: &Key) -> Result<()> {
    let Some(at) = schema.affinity().filter(|_| key.affinity().is_none()) else { return Ok(()) };
    let column = &schema.columns()[at].name;
    Err(Error::invalid(format!("the key {key} lacks its affinity, the row's `{column}`")).hint(format!(
        "give the `{column}` with the key (`--affinity VALUE`), or find the row with `map query --where`"
    )))
}
