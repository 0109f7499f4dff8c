//! Type inference for the fields of a [record](crate::expr::record) that a connector reads from an external
//! system, such as a JSON message from Kafka.
//!
//! A field has no declared type, and compiles to [`Type::Unknown`]. Its context then makes a [`Demand`]: in
//! `amount > 100` the field must be a number. The functions here work out the demand of each kind of context,
//! and wrap the field in a conversion. Values of known types pass through unchanged.

use embergrid_types::{Error, Result};
use sqlparser::ast::Expr;

use super::{Compiler, Typed, at};
use crate::expr::{
    function::Function,
    node::{Node, Operator},
    record::Demand,
    time_text::parse_time,
    value::{Type, Value},
};

impl Compiler<'_> {
    /// Compiles an operand. A field takes the type that is demanded.
    pub(super) fn operand(&self, tree: &Expr, demand: Demand, depth: usize) -> Result<Typed> {
        Ok(demanded(self.expr(tree, depth)?, Some(demand)))
    }
}

/// Converts a field to the demanded type. A number that was computed from fields may be an integer or a
/// float, so it is also converted where an integer is demanded.
pub(super) fn demanded((node, value_type): Typed, demand: Option<Demand>) -> Typed {
    match (value_type, demand) {
        (Type::Unknown, Some(demand)) | (Type::Number, Some(demand @ Demand::Integer)) => {
            Function::Convert(demand).of([node], demand.value_type())
        }
        _ => (node, value_type),
    }
}

/// Converts the fields among the operands of arithmetic. A field is a time if an interval shifts it or if it
/// is in a subtraction with a time, an integer if it is added to a date, and otherwise a number.
pub(super) fn for_arithmetic(op: Operator, [left, right]: [Typed; 2]) -> [Typed; 2] {
    let demand_beside = |other: Type| match op {
        Operator::Add | Operator::Subtract if other.is_interval() => Demand::Time,
        Operator::Subtract if other.is_time() => Demand::Time,
        Operator::Add if other == Type::Date => Demand::Integer,
        _ => Demand::Number,
    };
    let left_demand = demand_beside(right.1);
    let right_demand = demand_beside(left.1);
    [demanded(left, Some(left_demand)), demanded(right, Some(right_demand))]
}

/// The demand on the fields among alternative results, such as the branches of a `CASE`; `None` if all are
/// fields. A time takes precedence, because a quoted text among times is read as a time too. Otherwise the
/// first result with a known type decides.
pub(super) fn among_results(results: &[(Typed, &Expr)]) -> Option<Demand> {
    let mut demands = results.iter().filter_map(|((_, value_type), _)| Demand::beside(*value_type));
    if demands.clone().any(|demand| demand == Demand::Time) {
        return Some(Demand::Time);
    }
    demands.next()
}

/// The demand on the fields among values that are compared; `None` if there is no field.
///
/// A literal such as `'2024-01-31'` demands a time. Any other text takes precedence, so in
/// `x IN ('2024-01-31', 'never')` the field is a text. Otherwise the first value with a known type decides,
/// and it is an error if there is none.
pub(super) fn among_compared<'a, 't: 'a>(
    values: impl Iterator<Item = &'a (Typed, &'t Expr)> + Clone,
) -> Result<Option<Demand>> {
    let Some((_, field)) = values.clone().find(|((_, value_type), _)| *value_type == Type::Unknown) else {
        return Ok(None);
    };

    let mut demands = values.filter_map(|((node, value_type), _)| match node {
        Node::Constant(Value::Str(text)) if parse_time(text, Type::Timestamp).is_ok() => Some(Demand::Time),
        _ => Demand::beside(*value_type),
    });
    if demands.clone().any(|demand| demand == Demand::Text) {
        return Ok(Some(Demand::Text));
    }
    match demands.next() {
        Some(demand) => Ok(Some(demand)),
        None => Err(untyped(field).hint("give it one, as in CAST(amount AS DOUBLE)")),
    }
}

/// The error for a field whose context does not determine its type.
pub(super) fn untyped(field: &Expr) -> Error {
    Error::invalid(format!("the field{} has no known type", at(field)))
}
