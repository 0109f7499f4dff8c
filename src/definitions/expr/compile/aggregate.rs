//! Calls of aggregate functions. Each compiles to a slot of the group.

use std::{cell::RefCell, sync::Arc};

use sqlparser::ast::{DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArgumentList};

use super::{Compiler, Typed, arithmetic::operation, operand::argument};
use crate::expr::{
    Aggregate, AggregateFunction, Expr,
    node::{Node, Operator},
    value::{Type, Value},
};
use embergrid_base::types::{Error, Result};

pub(super) const NAMES: [&str; 7] =
    ["approx_percentile", "approx_quantile", "avg", "count", "max", "min", "sum"];

/// The distinct aggregates of a query.
#[derive(Default)]
pub(super) struct Aggregates {
    /// The number of group keys, whose slots come first.
    pub(super) first_slot: usize,
    /// The text of the expression that is being compiled.
    pub(super) text: RefCell<Arc<str>>,
    pub(super) found: RefCell<Vec<Aggregate>>,
}

impl Aggregates {
    fn slot_of(&self, new: Aggregate) -> usize {
        let mut found = self.found.borrow_mut();
        let is_same =
            |old: &Aggregate| old.function == new.function && old.argument.node() == new.argument.node();
        let at = found.iter().position(is_same).unwrap_or(found.len());
        if at == found.len() {
            found.push(new);
        }
        self.first_slot + at
    }
}

impl Compiler<'_> {
    pub(super) fn aggregate(
        &self,
        name: &str,
        list: &FunctionArgumentList,
        position: &str,
        depth: usize,
    ) -> Result<Typed> {
        // Taken while the arguments are compiled, which refuses nested aggregates.
        let aggregates = self.aggregates.take().ok_or_else(|| {
            Error::invalid(format!("aggregate functions are not supported{position}"))
                .hint("they belong in SELECT, HAVING or ORDER BY of a query, and not inside of each other")
        })?;
        let is_distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
        let mut arguments = match list.args.as_slice() {
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] if name == "count" && !is_distinct => {
                vec![(Node::Constant(Value::Bool(true)), Type::Bool)]
            }
            all => all.iter().map(|one| self.expr(argument(one)?, depth)).collect::<Result<_>>()?,
        };
        self.aggregates.set(Some(aggregates));
        let checked = match list.clauses.is_empty() {
            true => check(name, is_distinct, &arguments),
            false => Err("no clause after its arguments"),
        };
        let (function, value_type) =
            checked.map_err(|expected| Error::invalid(format!("{name} takes {expected}{position}")))?;
        let (text, schema) = (aggregates.text.borrow().clone(), self.scope.schema.map(|schema| schema.id()));
        let argument = Expr::new(text, arguments.swap_remove(0), schema);
        let slot = Node::Slot(aggregates.slot_of(Aggregate { function, argument }));
        Ok(match value_type {
            // Decimals are summed as floats. An addition rounds the sum to their scale.
            Type::Decimal(_) => operation(slot, Operator::Add, Node::Constant(Value::Int(0)), value_type),
            _ => (slot, value_type),
        })
    }
}

/// The function and the type of its result, or what the arguments should be. Every function takes at least one.
fn check(
    name: &str,
    is_distinct: bool,
    arguments: &[Typed],
) -> std::result::Result<(AggregateFunction, Type), &'static str> {
    match (name, arguments) {
        ("count", [_]) if !is_distinct => Ok((AggregateFunction::Count, Type::Int)),
        (_, [(_, Type::Vector(_))]) => Err("no vector"),
        ("count", [_]) => Ok((AggregateFunction::CountDistinct, Type::Int)),
        ("count", _) => Err("one value, or *"),
        _ if is_distinct => Err("no DISTINCT"),
        ("min", [(_, of)]) => Ok((AggregateFunction::Min, *of)),
        ("max", [(_, of)]) => Ok((AggregateFunction::Max, *of)),
        ("min" | "max", _) => Err("one value"),
        ("sum", [(_, Type::Int | Type::Whole | Type::Days)]) => Ok((AggregateFunction::Sum, Type::Whole)),
        ("sum", [(_, of @ (Type::Interval | Type::Decimal(_)))]) => Ok((AggregateFunction::Sum, *of)),
        ("sum", [(_, Type::FloatInterval)]) => Ok((AggregateFunction::Sum, Type::FloatInterval)),
        ("avg", [(_, of)]) if of.is_interval() => Ok((AggregateFunction::Avg, Type::FloatInterval)),
        ("sum", [(_, of)]) if of.is_numeric() => Ok((AggregateFunction::Sum, Type::Float)),
        ("avg", [(_, of)]) if of.is_numeric() => Ok((AggregateFunction::Avg, Type::Float)),
        ("sum" | "avg", [(_, Type::Bool)]) => Err("a number, such as CAST(condition AS INT)"),
        ("sum" | "avg", _) => Err("one number"),
        (_, [(_, of), (Node::Constant(fraction), Type::Int | Type::Decimal(_) | Type::Float)])
            if of.is_numeric()
                && let Some(fraction @ 0.0..=1.0) = fraction.as_f64() =>
        {
            let result = match of {
                Type::Single => Type::Single,
                Type::Interval | Type::FloatInterval => Type::FloatInterval,
                _ => Type::Float,
            };
            Ok((AggregateFunction::Quantile(fraction), result))
        }
        _ => Err("a number, and a constant from 0 to 1"),
    }
}
