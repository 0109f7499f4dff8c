//! The dead letter of a rejected change.

use xxhash_rust::xxh3::xxh3_64;

use super::{Change, Rejected};
use embergrid_base::{
    row::{RowRef, to_json},
    types::Key,
};
use embergrid_core::{catalog::Map, ingest::DeadLetter, store::Record};

pub(super) fn dead_letter(map: &Map, Rejected { change, error }: &Rejected) -> DeadLetter {
    let Change { row, version, partition, position, .. } = change;
    // One entry may change many rows, and a late score changes a row without raising its version.
    let place = position.map_or_else(|| version.0.to_string(), |position| position.to_string());
    DeadLetter {
        id: format!("{partition}:{place}:{:016x}", xxh3_64(row.key())),
        split: partition.to_string(),
        offset: version.0.to_string(),
        error: error.to_string(),
        record: row_as_json(map, row).into(),
    }
}

fn row_as_json(map: &Map, row: &Record) -> String {
    let mut members = serde_json::Map::new();
    if let Some(schema) = map.schema()
        && let Ok(row) = RowRef::trusted(schema, row.value())
    {
        members = to_json(row);
        members.retain(|name, _| schema.named(name).is_some_and(|column| !column.is_internal()));
    }
    let key = Key::from_packed(row.key()).ok().and_then(|key| serde_json::to_value(key.payload()).ok());
    members.insert(map.key_name.as_deref().unwrap_or("__key").to_owned(), key.unwrap_or_default());
    serde_json::Value::Object(members).to_string()
}
