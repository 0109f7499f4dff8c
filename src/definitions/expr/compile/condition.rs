//! Compiles conditions: comparisons, `IN`, `BETWEEN`, `LIKE`, `IS ..`, `AND` and `OR`.
//!
//! Before two values are compared, their types are reconciled in three steps. A field of a connector's
//! record, which has no declared type, takes the type of the other side. A literal adapts to the other side
//! too, so that `'2024-01-31'` is a time beside a timestamp. Then the two types must have a common order.
//!
//! Compiled values are passed around with their syntax trees, which give error messages their position.

use embergrid_base::row::{ListRef, Parameter};
use embergrid_types::{Error, Result, TimeUnit, check_expression_length};
use sqlparser::ast::{BinaryOperator, Expr, Value as Literal, ValueWithSpan};

use super::{
    Compiler, Typed, at, constant_text,
    fields::{among_compared, demanded},
    list, start, timestamp,
};
use crate::expr::{
    decimal,
    function::Function,
    like::Pattern,
    node::{Comparand, Comparison, Node},
    record::Demand,
    set::ConstantSet,
    value::{Type, Value},
};

/// The variant of `[NOT] LIKE` or `[NOT] ILIKE`.
pub(super) struct LikeOptions {
    pub(super) negated: bool,
    pub(super) ignore_case: bool,
}

impl Compiler<'_> {
    /// Compiles a chain such as `a AND b AND c` to one node. sqlparser nests the chain to the left, so the
    /// operands are collected from right to left, without recursion.
    pub(super) fn junction(&self, tree: &Expr, op: &BinaryOperator, depth: usize) -> Result<Typed> {
        let mut operands = Vec::new();
        let mut rest = tree;
        while let Expr::BinaryOp { left, op: inner, right } = rest
            && inner == op
        {
            operands.push(right.as_ref());
            rest = left;
        }
        operands.push(rest);

        let nodes =
            operands.iter().rev().map(|operand| self.condition(operand, depth)).collect::<Result<_>>()?;
        let node = if *op == BinaryOperator::And { Node::And(nodes) } else { Node::Or(nodes) };
        Ok((node, Type::Bool))
    }

    pub(super) fn is_null(&self, operand: &Expr, negated: bool, depth: usize) -> Result<Typed> {
        let (node, _) = self.expr(operand, depth)?;
        Ok((Node::IsNull { of: node.boxed(), negated }, Type::Bool))
    }

    /// `IS [NOT] DISTINCT FROM`.
    pub(super) fn is_distinct(
        &self,
        left: &Expr,
        right: &Expr,
        negated: bool,
        depth: usize,
    ) -> Result<Typed> {
        let operands = [(self.expr(left, depth)?, left), (self.expr(right, depth)?, right)];
        let [left, right] = with_typed_fields(operands)?;
        let ((left, _), (right, _)) = comparable(left, right)?;
        Ok(Function::IsDistinct { negated }.of([left, right], Type::Bool))
    }

    /// `IS [NOT] TRUE` or `IS [NOT] FALSE`, depending on `value`.
    pub(super) fn is(&self, operand: &Expr, value: bool, negated: bool, depth: usize) -> Result<Typed> {
        let node = self.condition(operand, depth)?;
        Ok((Node::Is { of: node.boxed(), value, negated }, Type::Bool))
    }

    pub(super) fn comparison(
        &self,
        op: Comparison,
        left: &Expr,
        right: &Expr,
        depth: usize,
    ) -> Result<Typed> {
        // `x = NULL` is almost always a mistake. A `SELECT` accepts it, as SQL does; other expressions reject
        // it.
        let is_null = |tree: &Expr| matches!(tree, Expr::Value(ValueWithSpan { value: Literal::Null, .. }));
        if self.statement.is_none() && (is_null(left) || is_null(right)) {
            return Err(Error::invalid(format!("a comparison with NULL is never true{}", at(left)))
                .hint("write `IS NULL` or `IS NOT NULL`"));
        }

        let (left_node, left_type) = self.expr(left, depth)?;
        let (right_node, right_type) = self.expr(right, depth)?;

        // Two fields of a record cannot give each other a type, so their values decide how they are compared.
        if left_type == Type::Unknown && right_type == Type::Unknown {
            return Ok(Function::CompareFields(op).of([left_node, right_node], Type::Bool));
        }

        let [left, right] =
            with_typed_fields([((left_node, left_type), left), ((right_node, right_type), right)])?;
        let ((left, _), (right, _)) = comparable(left, right)?;
        Ok((Node::Compare { op, left: left.boxed(), right: right.boxed() }, Type::Bool))
    }

    /// `operand [NOT] IN (..)`, or `operand [NOT] IN list`, which is the same as `operand [NOT] IN (list)`.
    pub(super) fn in_list(
        &self,
        operand: &Expr,
        items: &[Expr],
        negated: bool,
        depth: usize,
    ) -> Result<Typed> {
        let operand = (self.expr(operand, depth)?, operand);
        // SQL would compare whole lists, and silently find nothing where the user means their elements.
        if let ((_, Type::List(_)), tree) = &operand {
            return Err(Error::invalid(format!("IN takes one value on its left, not a list{}", at(tree)))
                .hint(
                    "write `list_has_any(a, b)` to test for a common element, or `a = b` for equal lists",
                ));
        }

        let [item] = items else {
            let values = items.iter().map(|item| self.expr(item, depth).map(|value| (value, item)));
            let (node, comparands) = typed_comparands(operand, values.collect::<Result<_>>()?)?;
            return Ok(membership(node, comparands, negated));
        };

        // A single item that is a list stands for all of its elements.
        let values: Vec<Typed> = match self.placeholder(item)? {
            // Unlike other lists, a parameter may have values of any type, and nulls.
            Some(Parameter::List(values)) => {
                values.iter().map(|value| self.element(value)).collect::<Result<_>>()?
            }
            // The same holds for the elements of `[..]`, which by themselves might be a vector.
            _ if let Expr::Array(array) = item => {
                array.elem.iter().map(|element| self.expr(element, depth)).collect::<Result<_>>()?
            }
            _ => match self.expr(item, depth)? {
                (Node::Constant(Value::List(bytes)), _) => self.elements(ListRef::trusted(&bytes))?,
                (node, Type::List(kind)) => return list::contains(operand, node, kind, negated),
                // In DuckDB, `'phone' IN title` searches the text. Here it would silently test for equality.
                (node, Type::Str) if !matches!(node, Node::Constant(_)) => {
                    return Err(Error::invalid(format!("IN takes a list, not a text{}", at(item)))
                        .hint("write `a = b`, or `POSITION(part IN text) > 0` to search a text"));
                }
                value => vec![value],
            },
        };

        let values = values.into_iter().map(|value| (value, item)).collect();
        let (node, comparands) = typed_comparands(operand, values)?;
        Ok(membership(node, comparands, negated))
    }

    /// `operand [NOT] BETWEEN low AND high`.
    pub(super) fn between(
        &self,
        [operand, low, high]: [&Expr; 3],
        negated: bool,
        depth: usize,
    ) -> Result<Typed> {
        let compiled = |tree| self.expr(tree, depth).map(|typed| (typed, tree));
        let [operand, low, high] = with_typed_fields([compiled(operand)?, compiled(low)?, compiled(high)?])?;
        let bounds = Box::new([comparand_of(&operand, low)?, comparand_of(&operand, high)?]);
        let ((node, _), _) = operand;
        Ok((Node::Between { of: node.boxed(), bounds, negated }, Type::Bool))
    }

    /// Compiles an operand, and the values that it is compared with.
    pub(super) fn comparands<'t>(
        &self,
        operand: &'t Expr,
        list: impl Iterator<Item = &'t Expr>,
        depth: usize,
    ) -> Result<(Node, Vec<Comparand>)> {
        let compiled = |tree: &'t Expr| self.expr(tree, depth).map(|typed| (typed, tree));
        typed_comparands(compiled(operand)?, list.map(compiled).collect::<Result<_>>()?)
    }

    /// `operand LIKE pattern [ESCAPE escape]`. The pattern is compiled here, once, so it must be a constant.
    pub(super) fn like(
        &self,
        operand: &Expr,
        pattern: &Expr,
        escape: Option<&Expr>,
        LikeOptions { negated, ignore_case }: LikeOptions,
        depth: usize,
    ) -> Result<Typed> {
        let (node, value_type) = self.operand(operand, Demand::Text, depth)?;
        if !matches!(value_type, Type::Str | Type::Null) {
            return Err(Error::invalid(format!("LIKE takes text, not {value_type}{}", at(operand))));
        }

        let escape = match escape.map(|tree| self.expr(tree, depth)).transpose()? {
            None => None,
            Some(typed) => match constant_text(&typed) {
                Some(text) if text.chars().count() == 1 => text.chars().next(),
                _ => return Err(Error::invalid(format!("ESCAPE takes one character{}", at(pattern)))),
            },
        };

        let compiled = self.expr(pattern, depth)?;
        let Some(text) = constant_text(&compiled) else {
            return Err(Error::invalid(format!(
                "the pattern of LIKE must be a literal or a parameter{}",
                at(pattern)
            )));
        };
        check_expression_length(text).map_err(|error| error.within("the pattern of LIKE"))?;
        let Some(pattern) = Pattern::new(text, escape, ignore_case) else {
            return Err(Error::invalid(format!("the pattern ends with its escape character{}", at(pattern))));
        };
        Ok(Function::Like { pattern: pattern.into(), negated }.of([node], Type::Bool))
    }
}

/// The node for `operand [NOT] IN (comparands)`.
fn membership(operand: Node, comparands: Vec<Comparand>, negated: bool) -> Typed {
    // A list that cannot be made a set of constants is handed back, and compared element by element.
    match ConstantSet::of(comparands) {
        Ok(set) => Function::In { set: set.into(), negated }.of([operand], Type::Bool),
        Err(list) if list.is_empty() => (Node::Constant(Value::Bool(negated)), Type::Bool),
        Err(list) => (Node::In { of: operand.boxed(), list, negated }, Type::Bool),
    }
}

/// Reconciles the types of a compiled operand and of the values that it is compared with.
fn typed_comparands(operand: (Typed, &Expr), list: Vec<(Typed, &Expr)>) -> Result<(Node, Vec<Comparand>)> {
    let demand = among_compared([&operand].into_iter().chain(&list))?;
    let (operand, operand_tree) = operand;
    let operand = (demanded(operand, demand), operand_tree);

    let comparands = list
        .into_iter()
        .map(|(value, tree)| comparand_of(&operand, (demanded(value, demand), tree)))
        .collect::<Result<_>>()?;
    let ((node, _), _) = operand;
    Ok((node, comparands))
}

/// Gives the untyped fields of a record among compared values the type of the other values.
pub(super) fn with_typed_fields<const N: usize>(values: [(Typed, &Expr); N]) -> Result<[(Typed, &Expr); N]> {
    let demand = among_compared(values.iter())?;
    Ok(values.map(|(value, tree)| (demanded(value, demand), tree)))
}

/// Prepares one of several values that an operand is compared with.
///
/// If the operand is a literal, it may have to adapt to each value differently, as in
/// `0.1 IN (f32_column, f64_column)`. So the operand stays as it is, and the comparand keeps the adapted
/// literal.
pub(super) fn comparand_of(
    (operand, operand_tree): &(Typed, &Expr),
    (value, tree): (Typed, &Expr),
) -> Result<Comparand> {
    let literal = literal_as(value.1, operand, operand_tree)?;
    let operand_type = literal.as_ref().map_or(operand.1, |(_, literal_type)| *literal_type);
    let (node, value_type) = adapted(value, operand_type, tree)?;
    check_order(operand_type, value_type, operand_tree)?;
    Ok(Comparand { node, literal: literal.map(|(literal, _)| Box::new(literal)) })
}

/// The exact integer that a literal such as `9007199254740993.0` spells, which an `f64` would round.
fn integer_literal(tree: &Expr) -> Option<i64> {
    let Expr::Value(ValueWithSpan { value: Literal::Number(digits, _), .. }) = tree else { return None };
    digits.trim_end_matches('0').strip_suffix('.')?.parse().ok()
}

/// Checks that two values have an order, and brings a literal to the type of the other side.
fn comparable(left: (Typed, &Expr), right: (Typed, &Expr)) -> Result<(Typed, Typed)> {
    let (left, left_tree) = left;
    let (right, right_tree) = right;
    let left = adapted(left, right.1, left_tree)?;
    let right = adapted(right, left.1, right_tree)?;
    check_order(left.1, right.1, left_tree)?;
    Ok((left, right))
}

/// Checks that values of two types can be compared.
fn check_order(left: Type, right: Type, left_tree: &Expr) -> Result<()> {
    let fits = match (left, right) {
        (Type::Vector(_), _) | (_, Type::Vector(_)) => false,
        (time, Type::Int | Type::Whole) | (Type::Int | Type::Whole, time) if time.is_time() => true,
        (Type::Bytes, Type::Str) | (Type::Str, Type::Bytes) => true,
        (a, b) => a.join(b).is_some(),
    };
    if fits {
        return Ok(());
    }

    let error = Error::invalid(format!("{left} cannot be compared with {right}{}", at(left_tree)));
    Err(match (left, right) {
        (Type::Bool, other) | (other, Type::Bool) if other.is_numeric() => {
            error.hint("compare with TRUE or FALSE")
        }
        (Type::Str, other) | (other, Type::Str) if other.is_numeric() => error.hint(
            "write numbers without quotes, and text in single quotes; a parameter needs the type of the \
                        other side",
        ),
        _ => error,
    })
}

/// Adapts a literal for a comparison with values of the type `other`. Any other value is returned as it is.
fn adapted(value: Typed, other: Type, tree: &Expr) -> Result<Typed> {
    match literal_as(other, &value, tree)? {
        Some((literal, literal_type)) => Ok((Node::Constant(literal), literal_type)),
        None => Ok(value),
    }
}

/// The value that a literal takes in a comparison with the type `other`; `None` if it stays as it is.
fn literal_as(
    other: Type,
    (literal, literal_type): &Typed,
    tree: &Expr,
) -> Result<Option<(Value<'static>, Type)>> {
    let is_decimal = matches!(literal_type, Type::Decimal(_));
    Ok(match (literal, other.base()) {
        // Rounds the literal to f32, so that a value stored as 0.1 in an f32 column equals 0.1.
        (Node::Constant(Value::Float(number)), Type::Single) if is_decimal => {
            Some((Value::Float(f64::from(*number as f32)), Type::Float))
        }
        // A decimal is held as a float, which may have rounded one this large. Its digits are parsed again.
        (Node::Constant(Value::Float(number)), Type::Int) if is_decimal && number.abs() >= decimal::LIMIT => {
            let exact = integer_literal(tree).ok_or_else(|| {
                Error::invalid(format!("a decimal has more than 15 digits{}", at(tree)))
                    .hint("compare with an integer of 64 bits, or with a float such as 1e19")
            })?;
            Some((Value::Int(exact), Type::Int))
        }
        (Node::Constant(Value::Str(text)), Type::Timestamp) => {
            Some((Value::Timestamp(timestamp(text, other, start(tree))?), other))
        }
        // An integer beside a time is compared as it is, provided that it is plausible as epoch milliseconds.
        (Node::Constant(Value::Int(number)), Type::Timestamp) => {
            TimeUnit::require_millis(*number).map_err(|wrong| {
                Error::invalid(format!("{number} {wrong}{}", at(tree)))
                    .hint("compare with a time such as '2024-01-31T12:00:00Z'")
            })?;
            None
        }
        _ => list::literal_as(other, literal),
    })
}
