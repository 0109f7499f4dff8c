//! The equalities of a condition, such as `shop = 17` in `shop = 17 AND amount > 100`.
//!
//! A row can satisfy the condition only if it has the required values in these columns, its *subjects*. The
//! values are hashed together. A feed, which sends the changes of a partition to its subscribers, indexes
//! them by these hashes. So it finds the subscribers of a row by the row's hash, and need not evaluate the
//! condition of each.

use embergrid_base::row::{RowRef, Schema};
use embergrid_definitions::expr::{Predicate, Value};
use embergrid_types::{KeyRef, MapId, SchemaId};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::store::Record;

/// The most combinations of values that a condition is indexed under. Each takes memory in every partition.
const MAX_HASHES: usize = 8;

/// The columns of a map that a condition compares with constants. It is empty if there are none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subjects {
    map: MapId,
    /// The schema that numbers the columns, or `None` for a plain map.
    schema: Option<SchemaId>,
    /// Whether the row's key is one of the subjects.
    has_key: bool,
    columns: SmallVec<usize, 2>,
}

/// The values that a condition requires of its subjects.
#[derive(Debug)]
pub(crate) struct Equalities {
    pub(crate) subjects: Subjects,
    /// One hash for each combination of values that a matching row can have. Without subjects, every row has
    /// the same hash.
    pub(crate) hashes: SmallVec<u64, 1>,
}

impl Equalities {
    /// Finds `=` and `IN` with integers, texts, bytes and booleans, under `AND` and `OR`.
    pub(super) fn of(map: MapId, schema: Option<&Schema>, predicate: Option<&Predicate>) -> Self {
        let subjects =
            Subjects { map, schema: schema.map(Schema::id), has_key: false, columns: SmallVec::new() };
        let mut equalities = Equalities { subjects, hashes: SmallVec::from([0]) };
        let Some(predicate) = predicate else { return equalities };

        equalities.subjects.has_key = equalities.require(predicate.key_values());
        for column in predicate.columns() {
            if equalities.require(predicate.column_values(column)) {
                equalities.subjects.columns.push(column);
            }
        }
        equalities
    }

    /// Combines the hashes with the values of one more subject. Returns false, and changes nothing, if they
    /// cannot be indexed.
    fn require(&mut self, values: Option<Vec<&Value<'static>>>) -> bool {
        let Some(values) = values else { return false };
        if values.is_empty() || values.len() * self.hashes.len() > MAX_HASHES {
            return false;
        }

        // The hash of the earlier subjects is the seed for the next one, here and in `hash_row`.
        let mut combined = SmallVec::new();
        for seed in &self.hashes {
            for value in &values {
                let Some(hash) = hash_value(value, *seed) else { return false };
                combined.push(hash);
            }
        }
        self.hashes = combined;
        true
    }

    /// The hash of a row's subjects. Returns `None` if only the condition itself can decide, as for a row of
    /// a later schema.
    pub(super) fn hash_row(&self, schema: Option<&Schema>, record: &Record) -> Option<u64> {
        let mut hash = 0;
        if self.subjects.has_key {
            let key = match KeyRef::from_packed(record.key()).ok()? {
                KeyRef::I64(number) => Value::Int(number),
                KeyRef::Str(text) => Value::Str(text.into()),
                KeyRef::Bytes(bytes) => Value::Bytes(bytes.into()),
            };
            hash = hash_value(&key, hash)?;
        }

        if !self.subjects.columns.is_empty() {
            let row = RowRef::trusted(schema?, record.value()).ok()?;
            for column in &self.subjects.columns {
                hash = hash_value(&row.value(*column).into(), hash)?;
            }
        }
        Some(hash)
    }
}

/// Hashes a value so that equal values have equal hashes. Floats and timestamps have none, because they can
/// equal integers.
fn hash_value(value: &Value<'_>, seed: u64) -> Option<u64> {
    let hash = |bytes: &[u8]| Some(xxh3_64_with_seed(bytes, seed));
    match value {
        Value::Null => hash(&[]),
        Value::Bool(value) => hash(&[u8::from(*value)]),
        Value::Int(number) => hash(&number.to_le_bytes()),
        Value::Str(text) => hash(text.as_bytes()),
        Value::Bytes(bytes) => hash(bytes),
        Value::Float(_) | Value::Timestamp(_) | Value::Vector(_) | Value::List(_) => None,
    }
}
