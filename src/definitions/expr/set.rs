//! Evaluates `x IN (..)` by binary search, if the list is long and has only constants. The compiler sorts
//! such a list once, into a [`ConstantSet`].

use std::{cmp::Ordering, mem::discriminant};

use super::{
    eval::{Fault, is_null, order},
    node::{Comparand, Node},
    scope::RowInput,
    steps::StepBudget,
    value::Value,
};

/// The shortest list that becomes a set. A shorter one stays a list, which compiled programs can search
/// without leaving their registers.
const MIN_LEN: usize = 32;
/// The cost of one comparison, in steps of the budget that bounds the work for a row.
const PROBE_STEPS: usize = 5;

/// A sorted list of constants of one type.
#[derive(Debug, PartialEq)]
pub(super) struct ConstantSet {
    /// Ascending, without null and NaN.
    values: Box<[Value<'static>]>,
    /// Whether the list had a null or a NaN.
    has_null: bool,
}

impl ConstantSet {
    /// Builds the set of a long list of constants of one type. Any other list is handed back unchanged.
    pub(super) fn of(list: Vec<Comparand>) -> Result<ConstantSet, Vec<Comparand>> {
        if list.len() < MIN_LEN || !are_constants_of_one_type(&list) {
            return Err(list);
        }

        let list_len = list.len();
        let mut values: Vec<Value<'static>> = list
            .into_iter()
            .filter_map(|comparand| match comparand.node {
                Node::Constant(value) if !is_null(&value) => Some(value),
                _ => None,
            })
            .collect();
        let has_null = values.len() < list_len;

        // Sort with the comparison that the search uses. It asks for a step budget, but there is no row to
        // charge.
        let unlimited = StepBudget::new(u64::MAX);
        let no_row = RowInput::group(&[], &unlimited);
        values.sort_unstable_by(|a, b| order(a, b, &no_row).ok().flatten().unwrap_or(Ordering::Equal));
        Ok(ConstantSet { values: values.into(), has_null })
    }

    /// The values in ascending order, without null and NaN, which nothing equals.
    pub(super) fn values(&self) -> &[Value<'static>] {
        &self.values
    }

    /// `value IN (..)`, in three-valued logic: `None` is null.
    pub(super) fn contains(
        &self,
        value: &Value<'_>,
        row_input: &RowInput<'_>,
    ) -> Result<Option<bool>, Fault> {
        // `slice::binary_search_by` cannot be used, because a comparison may fail or be null.
        let mut rest = &self.values[..];
        while let (before, [middle, after @ ..]) = rest.split_at(rest.len() / 2) {
            row_input.spend(PROBE_STEPS)?;
            match order(value, middle, row_input)? {
                Some(Ordering::Less) => rest = before,
                Some(Ordering::Greater) => rest = after,
                Some(Ordering::Equal) => return Ok(Some(true)),
                None => return Ok(None),
            }
        }

        // `1 IN (2, NULL)` is null, not false.
        Ok(if self.has_null { None } else { Some(false) })
    }
}

/// Whether a list has only constants, of one type apart from nulls, and each is compared with the operand as
/// it is.
fn are_constants_of_one_type(list: &[Comparand]) -> bool {
    let mut first_variant = None;
    for comparand in list {
        let Comparand { node: Node::Constant(value), literal: None } = comparand else { return false };
        if is_null(value) {
            continue;
        }
        let variant = discriminant(value);
        if *first_variant.get_or_insert(variant) != variant {
            return false;
        }
    }
    true
}
