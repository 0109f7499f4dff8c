//! `ORDER BY`, as a top-k sort by normalized keys (Graefe, "Implementing Sorting in Database Systems", 2006).
//!
//! The terms of the order are encoded into one byte string for each row, its *normalized key*, such that
//! comparing the bytes gives the order of the rows. The sort then needs to know nothing about types,
//! directions or nulls.
//!
//! The key of a row, or the values of a group, follow the terms as a [`TieBreak`]. So the order does not
//! depend on which rows arrive first, and the pages of `LIMIT .. OFFSET` neither repeat nor skip a row.
//!
//! With `LIMIT`, only the rows up to the limit are kept. Each primary sorts a page of its rows in this way,
//! and the node that coordinates the query merges the pages.

use std::{cmp::Ordering, collections::BTreeMap};

use embergrid_base::row::Scalar;
use embergrid_definitions::expr::{Direction, LaneMask, RowInput, Select, Value};
use embergrid_types::{KeyRef, Result, affinity_of};
use serde::{Deserialize, Serialize};

use super::values::{normalized, project, with_normalized};
use crate::filter::Matches;

/// The memory of a row beyond its bytes and its key: its share of a tree node, and the allocator's rounding.
const ENTRY_BYTES: usize = 96;
/// The cost of inserting a row, in *steps*: the unit of work by which a query limits the time that it runs
/// without yielding.
const INSERT_STEPS: u64 = 300;
const ASCENDING: Direction = Direction { is_descending: false, nulls_first: false };

/// A normalized key, and a serial number that keeps equal ones apart. Only the groups of a query without
/// `ORDER BY` have equal keys.
type SortKey = (Box<[u8]>, u64);

/// The identity of a row or a group, which orders those that tie in all terms of `ORDER BY`.
#[derive(Clone, Copy, Debug)]
pub(super) enum TieBreak<'a> {
    /// The packed key of a row.
    Row(&'a [u8]),
    /// A group's values of the `GROUP BY` expressions.
    Group(&'a [Scalar<'a>]),
}

impl TieBreak<'_> {
    /// Appends it to a normalized key, in ascending order.
    fn push_to(self, key: &mut Vec<u8>) -> Result<()> {
        match self {
            TieBreak::Row(packed) => {
                push_key(key, Scalar::from(KeyRef::from_packed(packed)?).into(), ASCENDING);

                // Two rows may have the same `__key` under different affinities.
                if let Some(affinity) = affinity_of(packed) {
                    push_escaped(key, affinity);
                }
            }
            TieBreak::Group(values) => {
                for value in values {
                    push_key(key, Value::from(*value), ASCENDING);
                }
            }
        }
        Ok(())
    }
}

/// The rows of a query in their order, up to the last that it returns.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Sorter {
    /// The encoded rows of the result.
    rows: BTreeMap<SortKey, Box<[u8]>>,
    /// The serial number of the last inserted row. The first has 1.
    inserted: u64,
    /// An estimate of the memory of `rows`.
    bytes: usize,
    /// Scratch space for the key of the current row.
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

    /// Adds a row or a group.
    pub(super) fn add(
        &mut self,
        select: &Select,
        row_input: &RowInput<'_>,
        tie_break: TieBreak<'_>,
    ) -> Result<()> {
        let key = &mut self.key;
        key.clear();
        for (expr, direction) in &select.order {
            with_normalized(expr, row_input, |value| push_key(key, Value::from(value), *direction))?;
        }

        // `DISTINCT` together with `GROUP BY` is applied here. With all columns in the key, equal rows have
        // equal keys, and different rows do not tie.
        if select.has_distinct_groups {
            for (_, expr) in &select.outputs {
                with_normalized(expr, row_input, |value| push_key(key, Value::from(value), ASCENDING))?;
            }
        } else if !select.order.is_empty() {
            tie_break.push_to(key)?;
        }

        // Most rows of a query with a small limit end here, before their columns are evaluated.
        let limit = select.rows_needed();
        let is_full = limit == Some(self.rows.len() as u64);
        if is_full && self.rows.last_key_value().is_none_or(|((last, _), _)| **key >= **last) {
            return Ok(());
        }

        // The serial number 0 sorts before all rows with this key.
        let probe: SortKey = (Box::from(key.as_slice()), 0);
        let is_duplicate = select.has_distinct_groups
            && self.rows.range(&probe..).next().is_some_and(|((next, _), _)| *next == probe.0);
        if !is_duplicate {
            let row = project(select, row_input)?;
            self.insert(probe.0, row.into(), limit);
        }
        row_input.steps().spend(INSERT_STEPS);
        Ok(())
    }

    /// Returns the lanes of the matching rows of a batch that sort after the last row up to the limit, and so
    /// need not be added. The batch has the values of the terms of `ORDER BY`.
    pub(super) fn beyond_limit(&mut self, select: &Select, batch: &Matches<'_>) -> Result<LaneMask> {
        let mut beyond = LaneMask::default();
        let Some(((last, _), _)) = self.rows.last_key_value() else { return Ok(beyond) };
        if select.rows_needed() != Some(self.rows.len() as u64) {
            return Ok(beyond);
        }

        let key = &mut self.key;
        for lane in batch.evaluation.matching {
            // A row's key is built only as far as it ties with the last one. So the first term, such as a
            // distance, decides for most rows.
            key.clear();
            let mut order = Ordering::Equal;
            for (index, (_, direction)) in select.order.iter().enumerate() {
                push_key(key, normalized(batch.evaluation.values(index).get(lane)).into(), *direction);
                order = key.as_slice().cmp(&last[..key.len().min(last.len())]);
                if order.is_ne() {
                    break;
                }
            }
            if order.is_eq() {
                TieBreak::Row(batch.rows[lane].key()).push_to(key)?;
                order = key.as_slice().cmp(last);
            }

            if order.is_ge() {
                beyond.insert(lane);
            }
        }
        Ok(beyond)
    }

    /// Adds the rows of another sorter, and keeps at most `limit`.
    pub(super) fn merge(&mut self, other: Sorter, limit: Option<u64>) {
        for ((key, _), row) in other.rows {
            self.insert(key, row, limit);
        }
    }

    /// Removes the first row.
    pub(super) fn pop(&mut self) -> Option<Box<[u8]>> {
        let ((key, _), row) = self.rows.pop_first()?;
        self.bytes -= entry_bytes(&key, &row);
        Some(row)
    }

    /// Inserts a row, and evicts the last one if there are then more than `limit`.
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

/// Appends a value that is not NaN to a normalized key.
///
/// No encoding is a prefix of another of the same type, so the next term of a key matters only if this one
/// ties.
pub(super) fn push_key(key: &mut Vec<u8>, value: Value<'_>, direction: Direction) {
    // The first byte puts nulls before or after all values. `DESC` does not invert it.
    let is_null = value == Value::Null;
    let sorts_last = is_null != direction.nulls_first;
    key.push(u8::from(sorts_last));

    let start = key.len();
    match &value {
        // The compiler rejects a sort by vectors or lists.
        Value::Null | Value::Vector(_) | Value::List(_) => {}
        Value::Bool(flag) => key.push(u8::from(*flag)),
        // With the sign bit flipped, negative numbers sort before positive ones as unsigned bytes.
        Value::Int(number) => key.extend((number ^ i64::MIN).to_be_bytes()),
        Value::Timestamp(time) => key.extend((time.0 ^ i64::MIN).to_be_bytes()),
        // A float is a sign and a magnitude, so the bits of negative ones sort in reverse and are all
        // inverted.
        Value::Float(number) if *number < 0.0 => key.extend((!number.to_bits()).to_be_bytes()),
        Value::Float(number) => key.extend((number.to_bits() | 1 << 63).to_be_bytes()),
        Value::Str(text) => push_escaped(key, text.as_bytes()),
        Value::Bytes(bytes) => push_escaped(key, bytes),
    }

    if direction.is_descending {
        for byte in &mut key[start..] {
            *byte = !*byte;
        }
    }
}

/// Appends bytes with the terminator `00 00`. A zero byte becomes `00 01`, so the terminator sorts before
/// every continuation.
fn push_escaped(key: &mut Vec<u8>, bytes: &[u8]) {
    for byte in bytes {
        key.push(*byte);
        if *byte == 0 {
            key.push(1);
        }
    }
    key.extend([0, 0]);
}
