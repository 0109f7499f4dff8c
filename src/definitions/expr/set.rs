//! `IN` with a long list of constants: a binary search.

use std::{cmp::Ordering, mem::discriminant};

use super::{
    eval::{Fault, is_null, order},
    node::{Comparand, Node},
    scope::Source,
    steps::StepBudget,
    value::Value,
};

/// A shorter list is searched from its start, which programs do in their registers.
const MIN_LEN: usize = 32;
/// The steps of one comparison.
const PROBE_STEPS: usize = 5;

/// Constants of one type.
#[derive(Debug, PartialEq)]
pub(super) struct ConstantSet {
    /// Ascending, without null and NaN.
    values: Box<[Value<'static>]>,
    has_null: bool,
}

impl ConstantSet {
    /// The set of a long list of constants of one type. Any other list is returned.
    pub(super) fn of(list: Vec<Comparand>) -> Result<ConstantSet, Vec<Comparand>> {
        let mut variant = None;
        let fits = |comparand: &Comparand| match comparand {
            Comparand { node: Node::Constant(value), literal: None } => {
                is_null(value) || *variant.get_or_insert(discriminant(value)) == discriminant(value)
            }
            _ => false,
        };
        if list.len() < MIN_LEN || !list.iter().all(fits) {
            return Err(list);
        }
        let len = list.len();
        let mut values = Vec::from_iter(list.into_iter().filter_map(|comparand| match comparand.node {
            Node::Constant(value) if !is_null(&value) => Some(value),
            _ => None,
        }));
        let steps = StepBudget::new(u64::MAX);
        let nothing = Source::group(&[], &steps);
        values.sort_unstable_by(|a, b| order(a, b, &nothing).ok().flatten().unwrap_or(Ordering::Equal));
        Ok(ConstantSet { has_null: values.len() < len, values: values.into() })
    }

    /// The values that something can equal.
    pub(super) fn values(&self) -> &[Value<'static>] {
        &self.values
    }

    /// `value IN (..)`, in three-valued logic.
    pub(super) fn contains(&self, value: &Value<'_>, source: &Source<'_>) -> Result<Option<bool>, Fault> {
        let mut rest = &self.values[..];
        while let (before, [middle, after @ ..]) = rest.split_at(rest.len() / 2) {
            source.spend(PROBE_STEPS)?;
            rest = match order(value, middle, source)? {
                Some(Ordering::Less) => before,
                Some(Ordering::Greater) => after,
                found => return Ok(found.map(|_| true)),
            };
        }
        Ok((!self.has_null).then_some(false))
    }
}
