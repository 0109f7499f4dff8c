//! Type inference for the fields of a [record](crate::expr::record). Values of known types pass through
//! unchanged.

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

/// Converts a field. A number of fields is also converted where an integer is demanded.
pub(super) fn demanded((node, own): Typed, demand: Option<Demand>) -> Typed {
    match (own, demand) {
        (Type::Unknown, Some(demand)) | (Type::Number, Some(demand @ Demand::Integer)) => {
            Function::Convert(demand).of([node], demand.value_type())
        }
        _ => (node, own),
    }
}

/// The operands of arithmetic. A field is a time if an interval shifts it, or if the other operand is a time.
pub(super) fn for_arithmetic(op: Operator, [left, right]: [Typed; 2]) -> [Typed; 2] {
    let beside = |other: Type| match op {
        Operator::Add | Operator::Subtract if other.is_interval() => Some(Demand::Time),
        Operator::Subtract if other.is_time() => Some(Demand::Time),
        Operator::Add if other == Type::Date => Some(Demand::Integer),
        _ => Some(Demand::Number),
    };
    let of_left = beside(right.1);
    let of_right = beside(left.1);
    [demanded(left, of_left), demanded(right, of_right)]
}

/// The demand on the fields among alternative results; none if all are fields.
pub(super) fn among_results(results: &[(Typed, &Expr)]) -> Option<Demand> {
    let demands = || results.iter().filter_map(|((_, of), _)| Demand::beside(*of));
    demands().find(|demand| *demand == Demand::Time).or_else(|| demands().next())
}

/// The demand on the fields among values that are compared. Beside literals such as `'2024-01-31'` they are
/// times.
pub(super) fn among_compared<'a, 't: 'a>(
    values: impl Iterator<Item = &'a (Typed, &'t Expr)> + Clone,
) -> Result<Option<Demand>> {
    let Some((_, field)) = values.clone().find(|((_, of), _)| *of == Type::Unknown) else { return Ok(None) };
    let mut demands = values.filter_map(|((node, of), _)| match node {
        Node::Constant(Value::Str(text)) if parse_time(text, Type::Timestamp).is_ok() => Some(Demand::Time),
        _ => Demand::beside(*of),
    });
    let demand = demands.clone().find(|demand| *demand == Demand::Text).or_else(|| demands.next());
    demand.map(Some).ok_or_else(|| untyped(field).hint("give it one, as in CAST(amount AS DOUBLE)"))
}

/// The refusal of a field whose context demands no one type.
pub(super) fn untyped(field: &Expr) -> Error {
    Error::invalid(format!("the field{} has no known type", at(field)))
}
