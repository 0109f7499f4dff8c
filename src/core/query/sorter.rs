//! Top-k sort by normalized keys, which compare as bytes (Graefe, "Implementing Sorting in Database Systems",
//! 2006).

use std::collections::BTreeMap;

use embergrid_definitions::expr::{Direction, Select, Source, Value};
use embergrid_types::Result;
use serde::{Deserialize, Serialize};

use super::values::{project, with_normalized};

/// The memory of a row beside its bytes and its key: its share of a tree node, and the allocator's rounding.
const ENTRY_BYTES: usize = 96;
/// The steps to insert a row.
const INSERT_STEPS: u64 = 300;
const ASCENDING: Direction = Direction { is_descending: false, nulls_first: false };

/// A normalized key, and a serial number that keeps ties apart.
type SortKey = (Box<[u8]>, u64);

/// The rows of a query in their order, up to the last that it returns.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Sorter {
    rows: BTreeMap<SortKey, Box<[u8]>>,
    inserted: u64,
    bytes: usize,
    /// The key of the current row.
    #[serde(skip)]
    key: Vec<u8>,
}

impl Sorter {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Adds a row or group. One beyond the limit is not projected.
    pub(super) fn add(&mut self, select: &Select, source: &Source<'_>) -> Result<()> {
        let key = &mut self.key;
        let limit = select.rows_needed();
        key.clear();
        // With all columns in the key, equal rows have equal keys.
        let outputs = select.outputs.iter().filter(|_| select.has_distinct_groups);
        let terms = select.order.iter().map(|(expr, direction)| (expr, *direction));
        for (expr, direction) in terms.chain(outputs.map(|(_, expr)| (expr, ASCENDING))) {
            with_normalized(expr, source, |value| push_key(key, Value::from(value), direction))?;
        }
        let is_full = limit == Some(self.rows.len() as u64);
        if is_full && self.rows.last_key_value().is_none_or(|((last, _), _)| **key >= **last) {
            return Ok(());
        }
        let first = (Box::from(key.as_slice()), 0);
        if !select.has_distinct_groups
            || self.rows.range(&first..).next().is_none_or(|((next, _), _)| *next != first.0)
        {
            self.insert(first.0, project(select, source)?.into(), limit);
        }
        source.steps().spend(INSERT_STEPS);
        Ok(())
    }

    pub(super) fn merge(&mut self, other: Sorter, limit: Option<u64>) {
        other.rows.into_iter().for_each(|((key, _), row)| self.insert(key, row, limit));
    }

    /// Removes the first row.
    pub(super) fn pop(&mut self) -> Option<Box<[u8]>> {
        let ((key, _), row) = self.rows.pop_first()?;
        self.bytes -= entry_bytes(&key, &row);
        Some(row)
    }

    fn insert(&mut self, key: Box<[u8]>, row: Box<[u8]>, limit: Option<u64>) {
        self.bytes += entry_bytes(&key, &row);
        self.inserted += 1;
        self.rows.insert((key, self.inserted), row);
        if limit.is_some_and(|limit| self.rows.len() as u64 > limit)
            && let Some(((key, _), row)) = self.rows.pop_last()
        {
            self.bytes -= entry_bytes(&key, &row);
        }
    }
}

fn entry_bytes(key: &[u8], row: &[u8]) -> usize {
    ENTRY_BYTES + key.len() + row.len()
}

/// Appends a value that is not NaN. No encoding is a prefix of another of the same type.
pub(super) fn push_key(key: &mut Vec<u8>, value: Value<'_>, direction: Direction) {
    key.push(u8::from((value == Value::Null) != direction.nulls_first));
    let start = key.len();
    match &value {
        // The compiler refuses vectors.
        Value::Null | Value::Vector(_) => {}
        Value::Bool(flag) => key.push(u8::from(*flag)),
        Value::Int(number) => key.extend((number ^ i64::MIN).to_be_bytes()),
        Value::Timestamp(at) => key.extend((at.0 ^ i64::MIN).to_be_bytes()),
        Value::Float(number) if *number < 0.0 => key.extend((!number.to_bits()).to_be_bytes()),
        Value::Float(number) => key.extend((number.to_bits() | 1 << 63).to_be_bytes()),
        Value::Str(text) => push_escaped(key, text.as_bytes()),
        Value::Bytes(bytes) => push_escaped(key, bytes),
    }
    if direction.is_descending {
        key[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// A zero byte becomes `00 01`, and the end `00 00`.
fn push_escaped(key: &mut Vec<u8>, bytes: &[u8]) {
    for byte in bytes {
        key.push(*byte);
        if *byte == 0 {
            key.push(1);
        }
    }
    key.extend([0, 0]);
}
