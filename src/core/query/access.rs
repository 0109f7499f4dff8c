//! Access paths: the partitions and rows that can satisfy a condition. The condition is still evaluated on
//! each of them.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::{row::Kind, topology::partition_of};
use embergrid_catalog::Map;
use embergrid_definitions::expr::{Predicate, Value};
use embergrid_types::{Key, KeyKind, KeyRef, PartitionId};

use crate::store::{Record, TableReader};

/// Keys by their partitions.
type Keys = BTreeMap<PartitionId, BTreeSet<Key>>;

/// The way to the candidate rows of a query.
#[derive(Debug)]
pub enum Access {
    /// All rows of all partitions.
    Scan,
    /// The rows of some [entities](Key::of_entity).
    Entities(Keys),
    /// The rows with these keys, which include their affinity.
    Rows(Keys),
    /// The rows with these keys, in a map without an affinity column. A client may still have given such a
    /// key any affinity, so every partition is asked, and one that holds keys with an affinity is scanned.
    BareKeys(Keys),
}

impl Access {
    /// Chooses the narrowest path. It finds `=` and `IN` with constants of the column's own type, under `AND`
    /// and `OR`.
    pub fn choose(map: &Map, condition: Option<&Predicate>, partition_count: u16) -> Access {
        let place = |keys: Vec<Key>| {
            let mut placed = Keys::new();
            for key in keys {
                placed.entry(partition_of(&key, partition_count)).or_default().insert(key);
            }
            placed
        };
        let Some(condition) = condition else { return Access::Scan };
        let Some((schema, column)) = map.schema().and_then(|schema| Some((schema, schema.affinity()?)))
        else {
            return keys(map, condition, None).map(place).map_or(Access::Scan, Access::BareKeys);
        };
        let Some(entities) = entities(condition, column, schema.columns()[column].kind) else {
            return Access::Scan;
        };
        match entities.as_slice() {
            [entity] if let Some(keys) = keys(map, condition, entity.affinity()) => Access::Rows(place(keys)),
            _ => Access::Entities(place(entities)),
        }
    }

    /// Whether the condition names the keys or the entities of its rows.
    pub fn is_keyed(&self) -> bool {
        !matches!(self, Access::Scan)
    }

    /// Whether it finds the rows of `map` by their keys or by its index.
    pub fn is_lookup(&self, map: &Map) -> bool {
        match self {
            Access::Scan => false,
            Access::Entities(_) => map.has_affinity_index,
            Access::Rows(_) | Access::BareKeys(_) => true,
        }
    }

    /// The partitions to read.
    pub fn partitions(&self, partition_count: u16) -> Vec<PartitionId> {
        match self {
            Access::Scan | Access::BareKeys(_) => (0..partition_count).map(PartitionId).collect(),
            Access::Entities(keys) | Access::Rows(keys) => keys.keys().copied().collect(),
        }
    }

    /// The candidate rows of one partition, each once. `None` if a scan or the index gives more than about
    /// `max_rows`.
    pub fn read(&self, partition: PartitionId, table: &TableReader, max_rows: usize) -> Option<Vec<Record>> {
        let here = |keys| Keys::get(keys, &partition).into_iter().flatten();
        let find = |keys| here(keys).filter_map(|key| table.find(key.packed())).collect();
        match self {
            Access::Rows(keys) => Some(find(keys)),
            Access::BareKeys(keys) if !table.has_affinities() => Some(find(keys)),
            Access::Entities(keys) if let Some(index) = table.index() => {
                index.rows_of(here(keys).filter_map(Key::affinity), max_rows)
            }
            _ => (table.row_count() <= max_rows).then(|| table.rows()),
        }
    }
}

/// The keys that a condition requires, with this affinity.
fn keys(map: &Map, condition: &Predicate, affinity: Option<&[u8]>) -> Option<Vec<Key>> {
    let key = |value: &Value<'_>| {
        let payload = match (map.key_kind?, value) {
            (KeyKind::I64, Value::Int(number)) => KeyRef::I64(*number),
            (KeyKind::Str, Value::Str(text)) => KeyRef::Str(text),
            (KeyKind::Bytes, Value::Bytes(bytes)) => KeyRef::Bytes(bytes),
            _ => return None,
        };
        Key::new(payload, affinity).ok()
    };
    condition.key_values()?.into_iter().map(key).collect()
}

/// The entities that a condition requires.
fn entities(condition: &Predicate, column: usize, kind: Kind) -> Option<Vec<Key>> {
    let entity = |value: &Value<'_>| match (kind, value) {
        (Kind::Str, Value::Str(text)) => Key::of_entity(text.as_bytes()).ok(),
        (Kind::I32 | Kind::I64, Value::Int(number)) => Key::of_entity(number.to_string().as_bytes()).ok(),
        _ => None,
    };
    condition.column_values(column)?.into_iter().map(entity).collect()
}
