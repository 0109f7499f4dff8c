//! Access paths: the partitions and rows that a query has to read, given its `WHERE` condition.
//!
//! A condition such as `id = 7` or `card IN ('a', 'b')` spares a scan of the whole map. A path only narrows
//! the candidates, and the condition is still evaluated on each of them.
//!
//! A key may have an *affinity*, which then chooses its partition, so that all rows of an *entity* such as a
//! card are stored together. A map may name the column that holds the affinity, and may keep an index by it.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::{row::Kind, topology::partition_of};
use embergrid_catalog::Map;
use embergrid_definitions::expr::{Predicate, Value};
use embergrid_types::{Key, KeyKind, KeyRef, PartitionId};

use crate::store::{Record, TableReader, TableScan};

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

/// The candidate rows of one partition.
pub enum Rows {
    /// The rows that were found by their keys or by the index.
    Found(Vec<Record>),
    /// All rows of the partition, which are yet to be read.
    All(TableScan),
}

impl Access {
    /// Chooses the narrowest path. It finds `=` and `IN` with constants of the column's own type, under `AND`
    /// and `OR`.
    pub fn choose(map: &Map, condition: Option<&Predicate>, partition_count: u16) -> Access {
        let Some(condition) = condition else { return Access::Scan };

        // In a map with an affinity column, a key alone does not tell the partition of its row. So `id = 7`
        // helps only together with `card = 'x'`.
        if let Some(schema) = map.schema()
            && let Some(column) = schema.affinity()
        {
            let Some(entities) = required_entities(condition, column, schema.columns()[column].kind) else {
                return Access::Scan;
            };
            if let [entity] = entities.as_slice()
                && let Some(keys) = required_keys(map, condition, entity.affinity())
            {
                return Access::Rows(by_partition(keys, partition_count));
            }
            return Access::Entities(by_partition(entities, partition_count));
        }

        match required_keys(map, condition, None) {
            Some(keys) => Access::BareKeys(by_partition(keys, partition_count)),
            None => Access::Scan,
        }
    }

    /// The path to the rows with these keys, which include their affinity.
    pub fn of_keys(keys: &[Key], partition_count: u16) -> Access {
        Access::Rows(by_partition(keys.to_vec(), partition_count))
    }

    /// Whether the condition names the keys or the entities of its rows.
    pub fn is_keyed(&self) -> bool {
        !matches!(self, Access::Scan)
    }

    /// Whether the path is a point read: it finds the rows of `map` by their keys or by the map's index.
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

    /// The candidate rows of one partition, each once. Returns `None` if a scan or the index gives more than
    /// about `max_rows`.
    pub fn read(&self, partition: PartitionId, table: &TableReader, max_rows: usize) -> Option<Rows> {
        let find_rows = |keys: &Keys| {
            Rows::Found(keys_in(keys, partition).filter_map(|key| table.find(key.packed())).collect())
        };
        match self {
            Access::Rows(keys) => Some(find_rows(keys)),
            Access::BareKeys(keys) if !table.has_affinities() => Some(find_rows(keys)),
            Access::Entities(keys) if let Some(index) = table.index() => {
                index.rows_of(keys_in(keys, partition).filter_map(Key::affinity), max_rows).map(Rows::Found)
            }
            // All other cases scan the partition.
            _ => {
                let scan = table.scan();
                (scan.expected_rows() <= max_rows).then_some(Rows::All(scan))
            }
        }
    }
}

fn by_partition(keys: Vec<Key>, partition_count: u16) -> Keys {
    let mut placed = Keys::new();
    for key in keys {
        placed.entry(partition_of(&key, partition_count)).or_default().insert(key);
    }
    placed
}

fn keys_in(keys: &Keys, partition: PartitionId) -> impl Iterator<Item = &Key> {
    keys.get(&partition).into_iter().flatten()
}

/// The keys, with this affinity, of which a row must have one to satisfy the condition. Returns `None` if the
/// condition does not list them as constants of the key's type.
fn required_keys(map: &Map, condition: &Predicate, affinity: Option<&[u8]>) -> Option<Vec<Key>> {
    let to_key = |value: &Value<'_>| {
        let payload = match (map.key_kind?, value) {
            (KeyKind::I64, Value::Int(number)) => KeyRef::I64(*number),
            (KeyKind::Str, Value::Str(text)) => KeyRef::Str(text),
            (KeyKind::Bytes, Value::Bytes(bytes)) => KeyRef::Bytes(bytes),
            _ => return None,
        };
        Key::new(payload, affinity).ok()
    };
    condition.key_values()?.into_iter().map(to_key).collect()
}

/// The entities of which a row must have one in its affinity `column` to satisfy the condition. Returns
/// `None` if the condition does not list them as constants of the column's type.
fn required_entities(condition: &Predicate, column: usize, kind: Kind) -> Option<Vec<Key>> {
    let to_entity = |value: &Value<'_>| match (kind, value) {
        (Kind::Str, Value::Str(text)) => Key::of_entity(text.as_bytes()).ok(),
        // The affinity of an integer is its decimal text.
        (Kind::I32 | Kind::I64, Value::Int(number)) => Key::of_entity(number.to_string().as_bytes()).ok(),
        _ => None,
    };
    condition.column_values(column)?.into_iter().map(to_entity).collect()
}
