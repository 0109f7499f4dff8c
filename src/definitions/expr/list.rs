//! SQL's operations on lists: `x IN list`, `list[i]`, `len(list)`, intersections and comparisons. They follow
//! DuckDB.
//!
//! A list is held in its packed form, and is read in place from the row. `x IN list` comes here only if the
//! list differs from row to row. A constant one, such as a parameter, is sorted once (module `set`).

use std::{cmp::Ordering, collections::BTreeSet};

use embergrid_base::row::{ListBuf, ListKind, ListRef, Scalar};

use super::{
    eval::Fault,
    scope::RowInput,
    value::{Type, Value},
};

/// The steps to compare two elements in a search tree, apart from reading their bytes.
const COMPARISON_STEPS: usize = 4;

/// A function of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListFunction {
    /// `x [NOT] IN list`.
    Contains { negated: bool },
    /// `list[i]`.
    Element,
    /// `list_has_any(a, b)`.
    HasAny,
    /// `list_intersect(a, b)`.
    Intersect,
    /// `len(list)`.
    Length,
}

/// The constant with this value.
pub(super) fn constant(list: ListBuf) -> (Value<'static>, Type) {
    let kind = list.view().kind();
    (Value::List(list.into_bytes().into()), Type::List(kind))
}

impl ListFunction {
    /// Computes the function, which is null if a list is.
    pub(super) fn call(
        self,
        arguments: &[Value<'_>],
        row_input: &RowInput<'_>,
    ) -> Result<Value<'static>, Fault> {
        Ok(match (self, arguments) {
            (ListFunction::Contains { negated }, [value, Value::List(bytes)]) => {
                let list = ListRef::trusted(bytes);
                // A null is unknown, so it may be any element. But an empty list has none.
                if *value == Value::Null && !list.is_empty() {
                    return Ok(Value::Null);
                }
                spend_reading(list, row_input)?;
                Value::Bool(list.contains(value.scalar()) != negated)
            }
            (ListFunction::Element, [Value::List(bytes), Value::Int(position)]) => {
                let list = ListRef::trusted(bytes);
                spend_seeking(list, row_input)?;
                let element = index_of(*position, list).and_then(|index| list.get(index));
                element.map_or(Value::Null, |element| Value::from(element).into_owned())
            }
            (ListFunction::HasAny, [Value::List(left), Value::List(right)]) => {
                let mut shared = intersection(ListRef::trusted(left), ListRef::trusted(right), row_input)?;
                Value::Bool(shared.next().is_some())
            }
            (ListFunction::Intersect, [Value::List(left), Value::List(right)]) => {
                let left = ListRef::trusted(left);
                let shared = intersection(left, ListRef::trusted(right), row_input)?;
                let list = ListBuf::of(left.kind(), shared).map_err(|_| Fault::TooLong)?;
                Value::List(list.into_bytes().into())
            }
            (ListFunction::Length, [Value::List(bytes)]) => {
                let list = ListRef::trusted(bytes);
                spend_seeking(list, row_input)?;
                Value::Int(list.len() as i64)
            }
            _ => Value::Null,
        })
    }
}

/// The index, from 0, for a position in SQL: 1 is the first element, -1 the last, and 0 none.
fn index_of(position: i64, list: ListRef<'_>) -> Option<usize> {
    let distance = usize::try_from(position.unsigned_abs()).ok()?;
    if position < 0 { list.len().checked_sub(distance) } else { distance.checked_sub(1) }
}

/// The different elements of `left` that `right` has too, in their order in `left`.
fn intersection<'a>(
    left: ListRef<'a>,
    right: ListRef<'a>,
    row_input: &RowInput<'_>,
) -> Result<impl Iterator<Item = Scalar<'a>> + use<'a>, Fault> {
    fn shared<T: Ord>(
        left: impl Iterator<Item = T>,
        right: impl Iterator<Item = T>,
    ) -> impl Iterator<Item = T> {
        let mut unmatched: BTreeSet<T> = right.collect();
        left.filter(move |element| unmatched.remove(element))
    }

    // Each element of either list is compared about once for each level of a binary tree of `right`.
    let levels = (right.len() + 1).ilog2() as usize + 1;
    for list in [left, right] {
        spend_reading(list, row_input)?;
        row_input.spend(levels * list.len() * COMPARISON_STEPS)?;
        row_input.spend_scan(levels * list.as_bytes().len())?;
    }

    let integers = shared(left.integers(), right.integers()).map(Scalar::I64);
    let texts = shared(left.texts(), right.texts()).map(Scalar::Str);
    Ok(integers.chain(texts))
}

/// The lexicographic order of two lists of one type.
pub(super) fn order(
    left: ListRef<'_>,
    right: ListRef<'_>,
    row_input: &RowInput<'_>,
) -> Result<Ordering, Fault> {
    spend_reading(left, row_input)?;
    spend_reading(right, row_input)?;
    Ok(match left.kind() {
        ListKind::I64 => left.integers().cmp(right.integers()),
        ListKind::Str => left.texts().cmp(right.texts()),
    })
}

/// Spends the steps to go through all elements, from the budget that bounds the work for a row.
fn spend_reading(list: ListRef<'_>, row_input: &RowInput<'_>) -> Result<(), Fault> {
    match list.kind() {
        ListKind::I64 => row_input.spend_scan(list.as_bytes().len()),
        // Texts are found one after the other, and may be very short.
        ListKind::Str => row_input.spend(list.as_bytes().len() / 2),
    }
}

/// Spends the steps to find one element or the end. Integers have a fixed width, so they need no search.
fn spend_seeking(list: ListRef<'_>, row_input: &RowInput<'_>) -> Result<(), Fault> {
    match list.kind() {
        ListKind::I64 => Ok(()),
        ListKind::Str => spend_reading(list, row_input),
    }
}
