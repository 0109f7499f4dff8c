//! The type checker: turns the syntax tree of sqlparser into a typed tree of [`Node`]s, ready for evaluation.
//!
//! The [`Compiler`] walks the syntax tree once. For each expression it compiles the operands, resolves names
//! in the [`Scope`], checks the types, inserts implicit casts, and folds operations on constants. This file
//! has the dispatch on the kind of expression, names and literals. Each submodule adds the methods for one
//! family of expressions.
//!
//! Expressions come from users, so the work is bounded: the compiler limits the depth of its recursion, the
//! number of operations, and the memory that constants take.

mod aggregate;
mod arithmetic;
mod attachment;
mod condition;
mod date;
mod fields;
mod interval;
mod join;
mod json;
mod list;
mod operand;
mod parameter;
mod random;
mod select;
mod signature;
mod subquery;
mod text;
mod time;
mod vector;

use std::cell::Cell;

use embergrid_types::{Error, KeyRef, Result, SchemaId, Timestamp, from_hex, shown_name};
use sqlparser::{
    ast::{
        BinaryOperator, CastKind, DataType, Expr, Ident, InTarget, UnaryOperator, Value as Literal,
        ValueWithSpan,
    },
    tokenizer::Location,
};

use self::{
    aggregate::Aggregates, attachment::StatementState, condition::LikeOptions, select::Aliases,
    subquery::Subquery,
};
pub(super) use self::{list::adapted_list, select::select};
use super::{
    calendar::Field,
    cast::Target,
    eval::{Fault, eval},
    function::Function,
    node::Node,
    parse::{MAX_TOKENS, position},
    record::{Demand, Paths},
    scope::{RowInput, Scope},
    steps::StepBudget,
    time_text::parse_time,
    value::{Type, Value},
};

/// The maximum depth of a tree. A chain of `AND` or `OR` is one level; a chain of `+` has one level per term.
const MAX_DEPTH: usize = 100;
/// The maximum number of operations in a compilation. Each operation takes at least one token, so only an
/// expression with a part that is compiled repeatedly can exceed this.
const MAX_OPERATIONS: usize = MAX_TOKENS;
/// The evaluation steps that constant folding may take for one operation.
const FOLD_STEPS: usize = 1_000;
/// The further steps that it may take for each byte of the operands.
const FOLD_BYTE_STEPS: usize = 8;
/// An operation is not folded if its operands take more bytes than this. Only parameters can be that long.
const MAX_FOLD_BYTES: usize = 32 << 10;
/// The bytes by which a folded text may exceed its operands: enough for a hash, a number or a time.
const FOLD_GROWTH: usize = 40;

/// A compiled expression and its static type.
type Typed = (Node, Type);

/// Type-checks a tree.
pub(super) fn compile(tree: &Expr, scope: &Scope<'_>) -> Result<Typed> {
    Compiler::new(scope, MAX_OPERATIONS).expr(tree, 0)
}

/// Type-checks a tree whose names are the fields of a record that a connector reads from an external system.
/// Fields have no declared types, so `demand` says which type the result takes if it is a bare field.
pub(super) fn over_record(tree: &Expr, paths: &Paths, demand: Option<Demand>) -> Result<Typed> {
    let scope = Scope::plain(None);
    let compiler = Compiler { paths: Some(paths), ..Compiler::new(&scope, MAX_OPERATIONS) };
    Ok(fields::demanded(compiler.expr(tree, 0)?, demand))
}

/// The name of the column that the scope lacks, if that is the reason why the tree does not compile.
pub(super) fn unknown_column(tree: &Expr, scope: &Scope<'_>) -> Option<String> {
    let compiler = Compiler::new(scope, MAX_OPERATIONS);
    match compiler.expr(tree, 0) {
        Ok(_) => None,
        Err(_) => compiler.unknown_column.into_inner(),
    }
}

/// The state of one compilation. Its methods pass on `depth`, the nesting level of the expression at hand.
struct Compiler<'a> {
    scope: &'a Scope<'a>,
    /// The state of the enclosing `SELECT`; `None` for an expression that stands alone.
    statement: Option<&'a StatementState<'a>>,
    /// The fields of a record, which take the place of the scope's names.
    paths: Option<&'a Paths>,
    /// The number of operations that may still be compiled.
    operations_left: Cell<usize>,
    /// The bytes that the regular expressions compiled so far take.
    regex_bytes: Cell<usize>,
    /// The bytes that the parameters copied into constants so far take.
    parameter_bytes: Cell<usize>,
    /// The last name that was not found in the schema.
    unknown_column: Cell<Option<String>>,
    /// Collects the aggregates of a query; `None` where they are rejected.
    aggregates: Cell<Option<&'a Aggregates>>,
    /// The names from a query's select list; `None` where they are not visible.
    aliases: Cell<Option<&'a Aliases<'a>>>,
    /// The subquery whose columns take the place of the map's; `None` without one, and inside of it.
    subquery: Cell<Option<&'a Subquery<'a>>>,
}

impl<'a> Compiler<'a> {
    fn new(scope: &'a Scope<'a>, operations: usize) -> Self {
        Compiler {
            scope,
            statement: None,
            paths: None,
            operations_left: Cell::new(operations),
            regex_bytes: Cell::new(0),
            parameter_bytes: Cell::new(0),
            unknown_column: Cell::new(None),
            aggregates: Cell::new(None),
            aliases: Cell::new(None),
            subquery: Cell::new(None),
        }
    }

    /// The schema of the rows that the expressions read; `None` for a plain map.
    fn schema_id(&self) -> Option<SchemaId> {
        self.scope.schema.map(|schema| schema.id())
    }

    /// Compiles an expression within the limits, and folds it if it is constant. All operands are compiled
    /// through here.
    fn expr(&self, tree: &Expr, depth: usize) -> Result<Typed> {
        if depth > MAX_DEPTH {
            return Err(Error::invalid(format!("the expression nests deeper than {MAX_DEPTH}")));
        }
        let Some(left) = self.operations_left.get().checked_sub(1) else {
            return Err(Error::invalid(format!("the expression has more than {MAX_OPERATIONS} operations")));
        };
        self.operations_left.set(left);

        let (node, value_type) = self.unfolded(tree, depth + 1)?;
        Ok((folded(node), value_type))
    }

    /// Compiles an expression by its kind, without folding the result.
    fn unfolded(&self, tree: &Expr, depth: usize) -> Result<Typed> {
        match tree {
            Expr::Nested(inner) => self.expr(inner, depth),
            Expr::Identifier(name) => match self.alias(name, depth) {
                Some(aliased) => aliased,
                None => self.unqualified(name, depth),
            },
            Expr::Value(literal) => match self.placeholder(tree)? {
                Some(parameter) => {
                    self.parameter(parameter).map_err(|error| error.within(format_args!("`{literal}`")))
                }
                None => constant(literal),
            },
            Expr::TypedString(typed) => match Target::of(&typed.data_type) {
                Some(Target::Time(to)) => timestamp_literal(&typed.value, to),
                _ => Err(unsupported(tree)),
            },
            Expr::Interval(_) | Expr::Cast { data_type: DataType::Interval { .. }, .. } => {
                self.interval(tree, depth)
            }
            Expr::UnaryOp { op, expr } => self.unary(*op, expr, depth),
            Expr::BinaryOp { left, op, right } => match op {
                BinaryOperator::And | BinaryOperator::Or => self.junction(tree, op, depth),
                _ => self.binary(left, op, right, depth),
            },
            // The last flag of these calls is `negated`. The first flag of `is` is the value that it tests
            // for.
            Expr::IsNull(operand) => self.is_null(operand, false, depth),
            Expr::IsNotNull(operand) => self.is_null(operand, true, depth),
            Expr::IsDistinctFrom(left, right) => self.is_distinct(left, right, false, depth),
            Expr::IsNotDistinctFrom(left, right) => self.is_distinct(left, right, true, depth),
            Expr::IsTrue(operand) => self.is(operand, true, false, depth),
            Expr::IsNotTrue(operand) => self.is(operand, true, true, depth),
            Expr::IsFalse(operand) => self.is(operand, false, false, depth),
            Expr::IsNotFalse(operand) => self.is(operand, false, true, depth),
            Expr::In { expr, target: InTarget::List(list), negated, global: false } => {
                self.in_list(expr, list, *negated, depth)
            }
            Expr::Between { expr, negated, low, high } => self.between([expr, low, high], *negated, depth),
            Expr::Like { negated, any: false, expr, pattern, escape_char } => {
                let options = LikeOptions { negated: *negated, ignore_case: false };
                self.like(expr, pattern, escape_char.as_deref(), options, depth)
            }
            Expr::ILike { negated, any: false, expr, pattern, escape_char } => {
                let options = LikeOptions { negated: *negated, ignore_case: true };
                self.like(expr, pattern, escape_char.as_deref(), options, depth)
            }
            Expr::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref(), depth)
            }
            Expr::Cast { kind, expr, data_type, format: None } => {
                let or_null = matches!(kind, CastKind::TryCast | CastKind::SafeCast);
                self.cast(expr, data_type, or_null, depth)
            }
            Expr::Extract { field, expr, .. } => match Field::of(field) {
                Some(field) => self.extract(field, expr, depth),
                None => Err(Error::invalid(format!("EXTRACT does not support {field}{}", at(expr))).hint(
                    "expected YEAR, QUARTER, MONTH, WEEK, DAY, HOUR, MINUTE, SECOND, DOW, ISODOW, \
                         DOY or EPOCH",
                )),
            },
            Expr::Ceil { expr, field } => self.rounding("ceil", expr, field, depth),
            Expr::Floor { expr, field } => self.rounding("floor", expr, field, depth),
            Expr::Function(function) => self.function(function, depth),
            Expr::AtTimeZone { timestamp, time_zone } => self.at_time_zone(timestamp, time_zone, depth),
            Expr::Position { expr, r#in } => self.call("strpos", &[r#in, expr], &at(expr), depth),
            Expr::Substring { expr, substring_from, substring_for, .. } => {
                self.substring(expr, substring_from.as_deref(), substring_for.as_deref(), depth)
            }
            Expr::Trim { expr, trim_where, trim_what, trim_characters } => {
                let characters = trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten());
                self.trim(expr, trim_where.as_ref(), characters, depth)
            }
            Expr::CompoundIdentifier(names) => self.qualified(names, depth),
            Expr::CompoundFieldAccess { root, access_chain } => self.subscript(root, access_chain, depth),
            Expr::AnyOp { left, .. } | Expr::AllOp { left, .. } => {
                Err(unsupported(left)
                    .hint("in place of ANY and ALL, write `x IN (:list)` or `x NOT IN (:list)`"))
            }
            Expr::Array(array) => self.array(&array.elem, depth),
            _ => Err(unsupported(tree)),
        }
    }

    /// Resolves an unqualified name: a field of a record, a column of a subquery, the key, `this` (the value
    /// of a plain map, which holds bytes instead of columns), or a column.
    fn name(&self, name: &Ident, depth: usize) -> Result<Typed> {
        if let Some(paths) = self.paths {
            return Ok(paths.resolve(name));
        }
        if let Some(subquery) = self.subquery.get() {
            return self.subquery_column(subquery, name, depth);
        }
        if let Some(resolved) = self.statement_name(name) {
            return resolved;
        }

        let position = position(name.span.start);
        if name.value == "__key" || self.scope.key_name == Some(&name.value) {
            let declared = self.scope.key;
            return Ok((Node::Key { declared }, Type::of_key(self.scope.key)));
        }

        let Some(schema) = self.scope.schema else {
            return match name.value.as_str() {
                "this" => Ok((Node::This, Type::Bytes)),
                other => Err(Error::invalid(format!("there is no `{other}`{position}"))
                    .hint("a plain map has `__key`, and `this` for the value")),
            };
        };
        if name.value == "this" {
            return Err(Error::invalid(format!("`this` is the value of a plain map{position}"))
                .hint("this map has columns: name one of them"));
        }

        match schema.require(&name.value) {
            Ok(column) => Ok((Node::Column(column), Type::of_column(schema.columns()[column].kind))),
            Err(error) => {
                self.unknown_column.set(Some(name.value.clone()));
                Err(Error { message: format!("{}{position}", error.message).into(), ..error })
            }
        }
    }

    fn unary(&self, op: UnaryOperator, operand: &Expr, depth: usize) -> Result<Typed> {
        // A minus sign is parsed together with the digits that follow it. Otherwise `-9223372036854775808`
        // would not be an integer, because its magnitude does not fit an `i64`.
        if op == UnaryOperator::Minus
            && let Expr::Value(ValueWithSpan { value: Literal::Number(digits, _), .. }) = operand
            && let Ok(number) = format!("-{digits}").parse()
        {
            return Ok((Node::Constant(Value::Int(number)), Type::Int));
        }

        let demand = if op == UnaryOperator::Not { Demand::Bool } else { Demand::Number };
        let (node, value_type) = self.operand(operand, demand, depth)?;
        let is_number = value_type.is_numeric() || value_type == Type::Null;
        match op {
            UnaryOperator::Not if matches!(value_type, Type::Bool | Type::Null) => {
                Ok((Node::Not(node.boxed()), Type::Bool))
            }
            UnaryOperator::Plus if is_number => Ok((node, value_type)),
            UnaryOperator::Minus if is_number => Ok(Function::Negate.of([node], value_type)),
            UnaryOperator::Not | UnaryOperator::Plus | UnaryOperator::Minus => {
                Err(Error::invalid(format!("{op} takes no {value_type}{}", at(operand))))
            }
            _ => Err(Error::invalid(format!("the operator {op} is not supported{}", at(operand)))),
        }
    }

    /// Compiles an expression that must be a boolean or null.
    fn condition(&self, tree: &Expr, depth: usize) -> Result<Node> {
        match self.operand(tree, Demand::Bool, depth)? {
            (node, Type::Bool | Type::Null) => Ok(node),
            (_, other) => Err(Error::invalid(format!("expected a condition, not {other}{}", at(tree)))),
        }
    }
}

/// Compiles a literal. A number that does not fit an `i64` becomes a float.
fn constant(literal: &ValueWithSpan) -> Result<Typed> {
    let position = position(literal.span.start);
    let (value, value_type) = match &literal.value {
        Literal::Null => (Value::Null, Type::Null),
        Literal::Boolean(value) => (Value::Bool(*value), Type::Bool),
        Literal::Number(digits, _) => match digits.parse() {
            Ok(number) => (Value::Int(number), Type::Int),
            Err(_) => match digits.parse::<f64>() {
                Ok(number) if number.is_finite() => (Value::Float(number), Type::of_literal(digits)),
                _ => {
                    return Err(Error::invalid(format!(
                        "`{digits}` is not a number in the supported range{position}"
                    )));
                }
            },
        },
        Literal::SingleQuotedString(text) => (Value::Str(text.clone().into()), Type::Str),
        Literal::HexStringLiteral(digits) => match from_hex(digits) {
            Some(bytes) => (Value::Bytes(bytes.into()), Type::Bytes),
            None => return Err(Error::invalid(format!("X'{digits}' is not hexadecimal{position}"))),
        },
        other => return Err(Error::invalid(format!("the literal {other} is not supported{position}"))),
    };
    Ok((Node::Constant(value), value_type))
}

/// Compiles a literal such as `TIMESTAMP '2024-01-31'` to a constant of the time type `to`.
fn timestamp_literal(literal: &ValueWithSpan, to: Type) -> Result<Typed> {
    match &literal.value {
        Literal::SingleQuotedString(text) => {
            Ok((Node::Constant(Value::Timestamp(timestamp(text, to, literal.span.start)?)), to))
        }
        other => Err(Error::invalid(format!("{other} is not a timestamp{}", position(literal.span.start)))),
    }
}

/// Parses a text as a value of the time type `to`. An error names the text's `location` in the expression.
fn timestamp(text: &str, to: Type, location: Location) -> Result<Timestamp> {
    parse_time(text, to).map_err(|fault| match fault {
        Fault::Argument((what, hint)) => Error::invalid(format!("{what}{}", position(location))).hint(*hint),
        _ => Error::invalid(format!("'{}' is not a timestamp{}", shown_name(text), position(location)))
            .hint("write '2024-01-31' or '2024-01-31 12:00:00' in UTC, or '2024-01-31T12:00:00+01:00'"),
    })
}

/// Constant folding: replaces an operation on constants by its value.
///
/// The work and the memory stay in proportion to the operands. An operation that needs more, fails or gives
/// NaN is left to evaluation.
fn folded(node: Node) -> Node {
    if !node.is_foldable() {
        return node;
    }

    let mut bytes = 0;
    node.each_operand(&mut |operand| {
        if let Node::Constant(value) = operand {
            bytes += value.heap_bytes().max(size_of::<f32>());
        }
    });
    if bytes > MAX_FOLD_BYTES {
        return node;
    }

    // The operands are constants, so the row and its key are dummies that are never read.
    let steps = StepBudget::new((FOLD_STEPS + FOLD_BYTE_STEPS * bytes) as u64);
    let empty_row = RowInput::plain(&[], KeyRef::I64(0), &steps).strict();
    let value = match eval(&node, &empty_row) {
        Ok(value) if value.heap_bytes() <= bytes + FOLD_GROWTH => Some(value.into_owned()),
        _ => None,
    };
    value.map_or(node, Node::Constant)
}

/// Wraps a node of the type `from` in an implicit cast.
pub(super) fn converted(node: Node, from: Type, to: Target) -> Node {
    let (cast, _) = Function::Cast { from, to, or_null: false }.of([node], to.value_type());
    folded(cast)
}

/// Casts a number to a float if the expected type `to` calls for that. Any other node is returned as it is.
fn widened(node: Node, from: Type, to: Type) -> Node {
    match (from.base(), to.base()) {
        _ if to == Type::Number => node,
        _ if from == Type::Number => converted(node, from, Target::Float),
        (Type::Int, Type::Float) => converted(node, from, Target::Float),
        (Type::Int | Type::Float, Type::Single) => converted(node, from, Target::Single),
        _ => node,
    }
}

fn unsupported(tree: &Expr) -> Error {
    // The tree may be long, and too deep to format on this stack, so report only its position.
    Error::invalid(format!("this kind of expression is not supported{}", at(tree)))
}

/// The position of a tree in the text, taken from its leftmost leaf.
fn start(mut tree: &Expr) -> Location {
    loop {
        tree = match tree {
            Expr::Identifier(name) => return name.span.start,
            Expr::Value(literal) => return literal.span.start,
            Expr::TypedString(typed) => return typed.value.span.start,
            Expr::CompoundIdentifier(names) => {
                return names.first().map_or(Location::empty(), |name| name.span.start);
            }
            Expr::Function(function) => {
                let name = function.name.0.first().and_then(|part| part.as_ident());
                return name.map_or(Location::empty(), |name| name.span.start);
            }
            Expr::Interval(interval) => &interval.value,
            Expr::Tuple(all) if let Some(first) = all.first() => first,
            Expr::Array(array) if let Some(first) = array.elem.first() => first,
            Expr::Case { case_token, .. } => return case_token.0.span.start,
            Expr::BinaryOp { left: inner, .. }
            | Expr::CompoundFieldAccess { root: inner, .. }
            | Expr::AnyOp { left: inner, .. }
            | Expr::AllOp { left: inner, .. }
            | Expr::Nested(inner)
            | Expr::UnaryOp { expr: inner, .. }
            | Expr::Cast { expr: inner, .. }
            | Expr::Extract { expr: inner, .. }
            | Expr::AtTimeZone { timestamp: inner, .. }
            | Expr::Position { expr: inner, .. }
            | Expr::Substring { expr: inner, .. }
            | Expr::Trim { expr: inner, .. }
            | Expr::Ceil { expr: inner, .. }
            | Expr::Floor { expr: inner, .. }
            | Expr::In { expr: inner, .. }
            | Expr::Between { expr: inner, .. }
            | Expr::Like { expr: inner, .. }
            | Expr::ILike { expr: inner, .. }
            | Expr::IsDistinctFrom(inner, _)
            | Expr::IsNotDistinctFrom(inner, _)
            | Expr::IsNull(inner)
            | Expr::IsNotNull(inner)
            | Expr::IsTrue(inner)
            | Expr::IsNotTrue(inner)
            | Expr::IsFalse(inner)
            | Expr::IsNotFalse(inner) => inner,
            _ => return Location::empty(),
        };
    }
}

/// The position of a tree, formatted as the suffix of an error message.
fn at(tree: &Expr) -> String {
    position(start(tree))
}

/// The compiled arguments of a call without their syntax trees; `None` unless there are exactly `N`.
fn exactly<const N: usize>(arguments: Vec<(Typed, &Expr)>) -> Option<[Typed; N]> {
    Some(<[_; N]>::try_from(arguments).ok()?.map(|(typed, _)| typed))
}

/// The value of a text that is a literal or a parameter.
fn constant_text((node, _): &Typed) -> Option<&str> {
    if let Node::Constant(Value::Str(text)) = node { Some(text) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expr::parse::expression;

    #[test]
    fn operations_are_counted_before_they_are_compiled() {
        let scope = Scope::plain(None);
        let compiled = |text: &str, operations: usize| {
            let compiler = Compiler::new(&scope, operations);
            compiler.expr(&expression(text).unwrap(), 0).map(drop)
        };
        assert_eq!(compiled("__key = 'a' OR __key = 'b'", 7), Ok(()));
        let error = compiled("__key = 'a' OR __key = 'b'", 6).unwrap_err();
        assert!(error.message.starts_with("the expression has more than"), "{error}");
        // Compilation stops at the operation limit, so the unknown column is not reported.
        assert_eq!(compiled("__key = 'a' OR absent = 'b'", 4).unwrap_err(), error);
    }
}
