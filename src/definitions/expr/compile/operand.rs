//! Arithmetic, `CASE`, casts and functions.

use jiff::tz::TimeZone;
use sqlparser::ast::{
    BinaryOperator, CaseWhen, CeilFloorKind, DataType, DateTimeField, Expr, Function as Call, FunctionArg,
    FunctionArgExpr, FunctionArguments, ValueWithSpan,
};

use super::{Compiler, Typed, aggregate, at, condition::comparable, time, unsupported, widened};
use crate::expr::{
    calendar::{self, Field},
    cast::Target,
    function::{self, Callee, Entry},
    node::{Comparison, Node, Operator},
    value::{Type, Value},
};
use embergrid_base::types::{Error, Result, nearest, shown_name};

impl Compiler<'_> {
    pub(super) fn binary(
        &self,
        left: &Expr,
        op: &BinaryOperator,
        right: &Expr,
        depth: usize,
    ) -> Result<Typed> {
        let comparison = match op {
            BinaryOperator::Eq => Comparison::Equal,
            BinaryOperator::NotEq => Comparison::NotEqual,
            BinaryOperator::Lt => Comparison::Less,
            BinaryOperator::LtEq => Comparison::LessOrEqual,
            BinaryOperator::Gt => Comparison::Greater,
            BinaryOperator::GtEq => Comparison::GreaterOrEqual,
            BinaryOperator::Plus => return self.arithmetic(Operator::Add, left, right, depth),
            BinaryOperator::Minus => return self.arithmetic(Operator::Subtract, left, right, depth),
            BinaryOperator::Multiply => return self.arithmetic(Operator::Multiply, left, right, depth),
            BinaryOperator::Divide => return self.arithmetic(Operator::Divide, left, right, depth),
            BinaryOperator::Modulo => return self.arithmetic(Operator::Remainder, left, right, depth),
            BinaryOperator::StringConcat => return self.concat(left, right, depth),
            _ => return Err(Error::invalid(format!("the operator {op} is not supported{}", at(left)))),
        };
        self.comparison(comparison, left, right, depth)
    }

    fn arithmetic(&self, op: Operator, left: &Expr, right: &Expr, depth: usize) -> Result<Typed> {
        let ((left_node, a), (right_node, b)) = (self.expr(left, depth)?, self.expr(right, depth)?);
        let value_type = match (a, op, b) {
            (Type::Timestamp, Operator::Subtract, Type::Timestamp) => Type::Int,
            (Type::Timestamp, Operator::Add | Operator::Subtract, Type::Int) => Type::Timestamp,
            (Type::Int, Operator::Add, Type::Timestamp) => Type::Timestamp,
            (Type::Int, _, Type::Int) => Type::Int,
            (Type::Null, _, other) | (other, _, Type::Null) if other.is_numeric() || other == Type::Null => {
                other
            }
            (a, _, b) if a.is_numeric() && b.is_numeric() => Type::Float,
            _ => {
                return Err(Error::invalid(format!("arithmetic is not defined for {a} and {b}{}", at(left))));
            }
        };
        Ok((Node::Arithmetic { op, left: left_node.boxed(), right: right_node.boxed() }, value_type))
    }

    fn concat(&self, left: &Expr, right: &Expr, depth: usize) -> Result<Typed> {
        let ((left_node, a), (right_node, b)) = (self.expr(left, depth)?, self.expr(right, depth)?);
        if let Some(other) = [a, b].into_iter().find(|side| !matches!(side, Type::Str | Type::Null)) {
            return Err(Error::invalid(format!("|| joins text, not {other}{}", at(left)))
                .hint("CAST(.. AS VARCHAR) converts it to text"));
        }
        Ok((Node::Concat { left: left_node.boxed(), right: right_node.boxed() }, Type::Str))
    }

    pub(super) fn case(
        &self,
        operand: Option<&Expr>,
        conditions: &[CaseWhen],
        otherwise: Option<&Expr>,
        depth: usize,
    ) -> Result<Typed> {
        let results = conditions.iter().map(|when| &when.result).chain(otherwise);
        let results = results.map(|tree| Ok((self.expr(tree, depth)?, tree))).collect::<Result<_>>()?;
        let (mut results, value_type) = joined(results)?;
        let otherwise = match otherwise {
            Some(_) => results.pop(),
            None => None,
        };
        let otherwise = otherwise.unwrap_or(Node::Constant(Value::Null)).boxed();
        let conditions = conditions.iter().map(|when| &when.condition);
        let Some(of) = operand else {
            let tests = conditions.map(|tree| self.condition(tree, depth)).collect::<Result<Vec<_>>>()?;
            return Ok((
                Node::Case { branches: tests.into_iter().zip(results).collect(), otherwise },
                value_type,
            ));
        };
        let operand = (self.expr(of, depth)?, of);
        let tests =
            conditions.map(|tree| self.comparand(&operand, tree, depth)).collect::<Result<Vec<_>>>()?;
        let branches = tests.into_iter().zip(results).collect();
        let ((node, _), _) = operand;
        Ok((Node::SimpleCase { of: node.boxed(), branches, otherwise }, value_type))
    }

    pub(super) fn cast(&self, of: &Expr, data_type: &DataType, or_null: bool, depth: usize) -> Result<Typed> {
        let (node, from) = self.expr(of, depth)?;
        let Some(to) = Target::of(data_type) else {
            return Err(Error::invalid(format!("there is no cast to {data_type}{}", at(of))).hint(
                "the supported types are BOOLEAN, SMALLINT, INT, BIGINT, REAL, DOUBLE, VARCHAR and TIMESTAMP",
            ));
        };
        if !to.takes(from) {
            return Err(Error::invalid(format!("{from} cannot be cast to {data_type}{}", at(of))));
        }
        Ok((Node::Cast { of: node.boxed(), to, or_null }, to.value_type()))
    }

    /// `of` may say the time zone: `timestamp AT TIME ZONE 'Europe/Paris'`.
    pub(super) fn extract(&self, field: Field, of: &Expr, depth: usize) -> Result<Typed> {
        let (of, zone) = match of {
            Expr::AtTimeZone { timestamp, time_zone } => (&**timestamp, time_zone_named(time_zone)?),
            _ => (of, TimeZone::UTC),
        };
        match self.expr(of, depth)? {
            (node, Type::Timestamp | Type::Null) => {
                Ok((Node::Extract { field, zone, of: node.boxed() }, field.value_type()))
            }
            (_, other) => Err(Error::invalid(format!("EXTRACT takes a timestamp, not {other}{}", at(of)))),
        }
    }

    /// `CEIL` and `FLOOR`, which sqlparser sets apart from functions.
    pub(super) fn rounding(
        &self,
        name: &str,
        of: &Expr,
        field: &CeilFloorKind,
        depth: usize,
    ) -> Result<Typed> {
        match field {
            CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) => self.call(name, &[of], &at(of), depth),
            _ => Err(Error::invalid(format!("{name} takes one number{}", at(of)))),
        }
    }

    pub(super) fn function(&self, call: &Call, depth: usize) -> Result<Typed> {
        let tree_at = call.name.0.first().and_then(|part| part.as_ident());
        let position = tree_at.map(|name| super::position(name.span.start)).unwrap_or_default();
        let plain = call.filter.is_none()
            && call.over.is_none()
            && call.within_group.is_empty()
            && call.null_treatment.is_none()
            && matches!(call.parameters, FunctionArguments::None);
        let ([name], FunctionArguments::List(list), true) = (call.name.0.as_slice(), &call.args, plain)
        else {
            return Err(Error::invalid(format!("this kind of function is not supported{position}")));
        };
        let name = name.as_ident().map(|name| name.value.to_lowercase()).unwrap_or_default();
        if aggregate::NAMES.contains(&name.as_str()) {
            return self.aggregate(&name, list, &position, depth);
        }
        if list.duplicate_treatment.is_some() || !list.clauses.is_empty() {
            return Err(Error::invalid(format!("this kind of function is not supported{position}")));
        }
        let arguments = list.args.iter().map(argument).collect::<Result<Vec<_>>>()?;
        self.call(&name, &arguments, &position, depth)
    }

    pub(super) fn call(
        &self,
        name: &str,
        arguments: &[&Expr],
        position: &str,
        depth: usize,
    ) -> Result<Typed> {
        let mut typed = Vec::with_capacity(arguments.len());
        for tree in arguments {
            typed.push((self.expr(tree, depth)?, *tree));
        }
        let entry =
            Entry::named(name).ok_or_else(|| unknown(name, position, self.aggregates.get().is_some()))?;
        let wrong = |expected: &str| {
            Error::invalid(format!("{name} takes {expected}{position}"))
                .hint(format!("{} gives {}", entry.usage, entry.gives))
        };
        match (entry.callee, typed.len()) {
            (Callee::Coalesce, 1..) => joined(typed).map(|(of, value_type)| (Node::Coalesce(of), value_type)),
            (Callee::Extreme { greatest }, 1..) => {
                if let Some(((_, other @ Type::Vector(_)), _)) =
                    typed.iter().find(|((_, of), _)| matches!(of, Type::Vector(_)))
                {
                    return Err(Error::invalid(format!("{name} takes no {other}{position}")));
                }
                joined(typed).map(|(of, value_type)| (Node::Extreme { of, greatest }, value_type))
            }
            (Callee::Coalesce | Callee::Extreme { .. }, _) => Err(wrong("one value at least")),
            (Callee::DateTrunc, _) => {
                time::truncation(typed).ok_or_else(|| wrong("a unit in quotes and a timestamp"))
            }
            (Callee::Missing, _) => {
                let [((of, _), _)] = <[_; 1]>::try_from(typed).map_err(|_| wrong("one value"))?;
                Ok((Node::IsMissing(of.boxed()), Type::Bool))
            }
            (Callee::Now, 0) => self.now(position),
            (Callee::Now, _) => Err(wrong("no arguments")),
            (Callee::NullIf, _) => {
                let [of, equals] = <[_; 2]>::try_from(typed).map_err(|_| wrong("two values"))?;
                let ((of, value_type), (equals, _)) = comparable(of, equals)?;
                Ok((Node::NullIf { of: of.boxed(), equals: equals.boxed() }, value_type))
            }
            (Callee::Strict(function), _) => {
                let types: Vec<Type> = typed.iter().map(|((_, value_type), _)| *value_type).collect();
                let value_type = function.check(&types).map_err(wrong)?;
                let of = typed.into_iter().map(|((node, _), _)| node).collect();
                Ok((Node::Call { function, of }, value_type))
            }
        }
    }
}

/// Brings results to one type. As in PostgreSQL, a literal among `f32` values is one too, so that `COALESCE(score, 0.1) >= 0.7` finds
/// what `score >= 0.7` finds.
fn joined(mut results: Vec<(Typed, &Expr)>) -> Result<(Vec<Node>, Type)> {
    let is_single = |(typed, _): &(Typed, &Expr)| matches!(typed.1, Type::Single | Type::Null);
    if results.iter().any(|(typed, _)| typed.1 == Type::Single)
        && results.iter().all(|result| is_single(result) || f32_literal(result).is_some())
    {
        for result in &mut results {
            if let Some(number) = f32_literal(result) {
                result.0 = (Node::Constant(Value::Float(number.into())), Type::Single);
            }
        }
    }
    let mut whole = Type::Null;
    for ((_, value_type), tree) in &results {
        whole = whole.join(*value_type).ok_or_else(|| {
            Error::invalid(format!(
                "{whole} and {value_type} cannot be results of one expression{}",
                at(tree)
            ))
        })?;
    }
    Ok((results.into_iter().map(|((node, from), _)| widened(node, from, whole)).collect(), whole))
}

/// A constant as an `f32`: if that is exact, or it is a decimal literal of which that keeps all digits.
fn f32_literal(((node, _), tree): &(Typed, &Expr)) -> Option<f32> {
    let Node::Constant(constant @ (Value::Int(_) | Value::Float(_))) = node else { return None };
    let number = constant.as_f64()?;
    let (single, unsigned) =
        (number as f32, if let Expr::UnaryOp { expr, .. } = tree { &**expr } else { *tree });
    let is_decimal = matches!(unsigned, Expr::Value(_)) && number.fract() != 0.0;
    (f64::from(single) == number || is_decimal && single.to_string().parse() == Ok(number)).then_some(single)
}

pub(super) fn argument(argument: &FunctionArg) -> Result<&Expr> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(tree)) => Ok(tree),
        FunctionArg::Named { arg: FunctionArgExpr::Expr(tree), .. } => Err(unsupported(tree)),
        _ => Err(Error::invalid("arguments of functions are expressions")),
    }
}

fn time_zone_named(name: &Expr) -> Result<TimeZone> {
    let name_of = |literal: &ValueWithSpan| literal.value.clone().into_string();
    match name {
        Expr::Value(literal) if let Some(text) = name_of(literal) => calendar::zone(&text),
        _ => Err(Error::invalid(format!("expected a time zone name in quotes{}", at(name)))
            .hint("as in `at AT TIME ZONE 'Europe/Paris'`")),
    }
}

fn unknown(name: &str, position: &str, with_aggregates: bool) -> Error {
    let names = || function::names().chain(aggregate::NAMES.into_iter().filter(|_| with_aggregates));
    let error = Error::invalid(format!("there is no function `{}`{position}", shown_name(name)));
    match nearest(name, names()) {
        // The nearest name is `count`, which would accept their argument and give another number.
        _ if with_aggregates && matches!(name, "count_if" | "countif") => {
            error.hint("write `count(CASE WHEN condition THEN 1 END)`")
        }
        _ if with_aggregates && name.contains("distinct") => error.hint("write `count(DISTINCT x)`"),
        Some(near) => error.hint(format!("did you mean `{near}`?")),
        None => error.hint(format!("functions are {}", names().collect::<Vec<_>>().join(", "))),
    }
}
