//! Compiles binary operators, `CASE`, casts and calls of functions.
//!
//! Calls are looked up by name in the function table, and dispatched to the code that checks their arguments.
//! Operators and special syntax that stand for a function, such as `->` or `CEIL`, take the same path.
//! Compiled arguments are passed around with their syntax trees, which give error messages their position.

use embergrid_types::{Error, Result, nearest, shown_name};
use sqlparser::ast::{
    BinaryOperator, CaseWhen, CeilFloorKind, DataType, DateTimeField, Expr, Function as Call, FunctionArg,
    FunctionArgExpr, FunctionArguments,
};

use super::{
    Compiler, Typed, at,
    condition::{comparand_of, with_typed_fields},
    fields::{among_compared, among_results, demanded},
    json, list, start,
    text::concatenation,
    time, timestamp, unsupported, widened,
};
use crate::expr::{
    aggregate,
    cast::Target,
    eval::Fault,
    function::Function,
    function_table::{self, Callee, Entry},
    json::Output,
    list::ListFunction,
    math::Math,
    node::{Comparison, Node, Operator},
    parse::IN_NETWORK,
    record::Demand,
    text::Text,
    value::{Type, Value},
};

/// Common analytical functions that the grid lacks. Suggesting the nearest name for these would mislead, so
/// the error points to DuckDB.
const LEFT_TO_DUCKDB: [&str; 9] =
    ["array_agg", "corr", "covar_pop", "covar_samp", "cube", "histogram", "list", "mode", "rollup"];

impl Compiler<'_> {
    /// Compiles a binary operator other than `AND` and `OR`.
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
            BinaryOperator::PGRegexMatch
            | BinaryOperator::PGRegexIMatch
            | BinaryOperator::PGRegexNotMatch
            | BinaryOperator::PGRegexNotIMatch => return self.regex_operator(left, op, right, depth),
            BinaryOperator::Custom(op) if op == IN_NETWORK => return self.in_network(left, right, depth),
            BinaryOperator::Arrow => return self.call("json_extract", &[left, right], &at(left), depth),
            BinaryOperator::LongArrow => {
                return self.call("json_extract_string", &[left, right], &at(left), depth);
            }
            BinaryOperator::StringConcat => return self.concat(left, right, depth),
            _ => return Err(Error::invalid(format!("the operator {op} is not supported{}", at(left)))),
        };
        self.comparison(comparison, left, right, depth)
    }

    /// Compiles `CASE WHEN condition ..`, or with an `operand` the simple form `CASE operand WHEN value ..`.
    pub(super) fn case(
        &self,
        operand: Option<&Expr>,
        conditions: &[CaseWhen],
        otherwise: Option<&Expr>,
        depth: usize,
    ) -> Result<Typed> {
        // The `ELSE` result is brought to the common type with the others, and then split off again.
        let results = conditions.iter().map(|when| &when.result).chain(otherwise);
        let results = results.map(|tree| Ok((self.expr(tree, depth)?, tree))).collect::<Result<_>>()?;
        let (mut results, value_type) = joined(results)?;
        let otherwise = if otherwise.is_some() { results.pop() } else { None };
        let otherwise = otherwise.unwrap_or(Node::Constant(Value::Null)).boxed();

        let conditions = conditions.iter().map(|when| &when.condition);
        let node = match operand {
            None => {
                let tests = conditions.map(|tree| self.condition(tree, depth)).collect::<Result<Vec<_>>>()?;
                let branches = tests.into_iter().zip(results).collect();
                Node::Case { branches, otherwise }
            }
            Some(operand) => {
                let (operand, tests) = self.comparands(operand, conditions, depth)?;
                let branches = tests.into_iter().zip(results).collect();
                Node::SimpleCase { of: operand.boxed(), branches, otherwise }
            }
        };
        Ok((node, value_type))
    }

    /// Compiles an explicit cast. With `or_null`, as for `TRY_CAST`, a value that does not convert gives
    /// null.
    pub(super) fn cast(
        &self,
        operand: &Expr,
        data_type: &DataType,
        or_null: bool,
        depth: usize,
    ) -> Result<Typed> {
        // There is no JSON type, so a cast to it is an extraction of the whole document.
        if matches!(data_type, DataType::JSON | DataType::JSONB) && !or_null {
            let document = self.operand(operand, Demand::Text, depth)?;
            return json::extraction(Output::Json, (document, operand), None);
        }

        let (node, from) = self.expr(operand, depth)?;
        let Some(to) = Target::of(data_type) else {
            return Err(Error::invalid(format!("there is no cast to {data_type}{}", at(operand))).hint(
                "the supported types are BOOLEAN, SMALLINT, INT, BIGINT, REAL, DOUBLE, NUMERIC, VARCHAR, \
                 DATE, TIMESTAMP and TIMESTAMPTZ",
            ));
        };
        if !to.takes(from) {
            let mut error = Error::invalid(format!("{from} cannot be cast to {data_type}{}", at(operand)));
            if from.is_interval() {
                error = error.hint("CAST(.. AS BIGINT) gives its milliseconds");
            }
            return Err(error);
        }

        let value_type = match (from, to) {
            // Decimals and integers are exact already, so `NUMERIC` leaves their values as they are.
            (Type::Decimal(_), Target::NUMERIC) => return Ok((node, from)),
            (_, Target::NUMERIC) if from.base() == Type::Int => return Ok((node, Type::Whole)),
            // An epoch number is an instant.
            (_, Target::Time(_)) if from.is_numeric() => Type::Timestamp,
            _ => to.value_type(),
        };
        Ok(Function::Cast { from, to, or_null }.of([node], value_type))
    }

    /// `CEIL` and `FLOOR`, which sqlparser does not parse as ordinary calls.
    pub(super) fn rounding(
        &self,
        name: &str,
        operand: &Expr,
        field: &CeilFloorKind,
        depth: usize,
    ) -> Result<Typed> {
        match field {
            CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) => {
                self.call(name, &[operand], &at(operand), depth)
            }
            _ => Err(Error::invalid(format!("{name} takes one number{}", at(operand)))),
        }
    }

    /// Compiles the syntax `name(..)`: an aggregate, `predict`, or a scalar function.
    pub(super) fn function(&self, call: &Call, depth: usize) -> Result<Typed> {
        let ident = call.name.0.first().and_then(|part| part.as_ident());
        let position = ident.map(|name| super::position(name.span.start)).unwrap_or_default();
        let unsupported = || Error::invalid(format!("this kind of function is not supported{position}"));

        // No function takes a qualified name, `OVER`, `IGNORE NULLS` or a second list of arguments.
        let ([name], None, None, FunctionArguments::None) =
            (call.name.0.as_slice(), &call.over, call.null_treatment, &call.parameters)
        else {
            return Err(unsupported());
        };
        let name = name.as_ident().map(|name| name.value.to_lowercase()).unwrap_or_default();
        let list = match &call.args {
            FunctionArguments::List(list) => list,
            // Such as `current_date`.
            FunctionArguments::None => return self.call(&name, &[], &position, depth),
            FunctionArguments::Subquery(_) => return Err(unsupported()),
        };

        if let Some(entry) = aggregate::Entry::named(&name) {
            return self.aggregate((&name, entry), call, list, &position, depth);
        }

        // Only aggregates take clauses such as `FILTER`, or `DISTINCT`.
        let has_clauses = call.filter.is_some() || !call.within_group.is_empty() || !list.clauses.is_empty();
        if has_clauses || list.duplicate_treatment.is_some() {
            return Err(unsupported());
        }

        if name == "predict"
            && let Some(ident) = ident
        {
            return self.predict(ident, &list.args, depth);
        }
        let arguments = list.args.iter().map(argument).collect::<Result<Vec<_>>>()?;
        self.call(&name, &arguments, &position, depth)
    }

    /// Compiles a call of the scalar function `name`. `position` is the suffix for error messages.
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
        let entry = Entry::named(name).ok_or_else(|| unknown(name, position, self.statement.is_some()))?;

        // The fields of a connector's record have no declared types, and take those that the function
        // demands.
        let mut typed: Vec<_> = typed
            .into_iter()
            .enumerate()
            .map(|(index, (value, tree))| (demanded(value, entry.callee.demand(index)), tree))
            .collect();

        // The error for unsuitable arguments, given a description of the expected ones.
        let wrong = |expected: &str| {
            Error::invalid(format!("{name} takes {expected}{position}"))
                .hint(format!("{} gives {}", entry.usage, entry.gives))
        };
        match (entry.callee, typed.len()) {
            (Callee::Coalesce, 1..) => {
                let (operands, value_type) = joined(typed)?;
                Ok((Node::Coalesce(operands), value_type))
            }
            (Callee::Concat, 1..) => concatenation(typed, true),
            (Callee::Extreme { greatest }, 1..) => {
                for ((_, other), _) in &typed {
                    if matches!(other, Type::Vector(_)) {
                        return Err(Error::invalid(format!("{name} takes no {other}{position}")));
                    }
                }

                let demand = among_compared(typed.iter())?;
                let typed = typed.into_iter().map(|(value, tree)| (demanded(value, demand), tree)).collect();
                let (operands, value_type) = joined(typed)?;
                Ok((Node::Extreme { of: operands, greatest }, value_type))
            }
            (Callee::Coalesce | Callee::Concat | Callee::Extreme { .. }, _) => {
                Err(wrong("one value at least"))
            }
            (Callee::Distance(distance), _) => {
                super::vector::distance(distance, typed).map_err(|expected| wrong(&expected))
            }
            (Callee::ToVector, _) => {
                super::vector::from_bytes(typed).ok_or_else(|| wrong("constant bytes, 4 for each element"))
            }
            (Callee::Date(call), _) => self.date_call(call, typed, position, wrong),
            (Callee::Json(output @ Output::Length), 1) => json::extraction(output, typed.remove(0), None),
            (Callee::Json(output), 2) => json::extraction(output, typed.remove(0), typed.pop()),
            (Callee::Json(_), _) => Err(wrong("a string and a path")),
            (Callee::ListContains, _) => list::contains_call(typed, wrong),
            (Callee::ListPair(function), _) => list::pair_call(function, typed, wrong),
            (Callee::Missing, _) => {
                let [((operand, _), _)] = <[_; 1]>::try_from(typed).map_err(|_| wrong("one value"))?;
                Ok((Node::IsMissing(operand.boxed()), Type::Bool))
            }
            (Callee::Now, 0) => self.now(if name == "now" { "now()" } else { name }, position),
            (Callee::Pi, 0) => Ok((Node::Constant(Value::Float(std::f64::consts::PI)), Type::Float)),
            (Callee::Random, 0) => self.random(position),
            (Callee::Now | Callee::Pi | Callee::Random, _) => Err(wrong("no arguments")),
            (Callee::NullIf, _) => {
                let values = <[_; 2]>::try_from(typed).map_err(|_| wrong("two values"))?;
                let [operand, equals] = with_typed_fields(values)?;
                null_if(operand, equals)
            }
            (Callee::Regex, _) => {
                let [(text, _), pattern] = <[_; 2]>::try_from(typed).map_err(|_| wrong("two texts"))?;
                self.regex(text, pattern, false)
            }
            (Callee::RegexExtract, _) => self.regex_extract(typed, wrong),
            (Callee::Epoch(_), 2) => {
                Err(wrong("one number").hint("`strptime(text, '%m/%d/%Y')` reads a time in a format"))
            }
            (Callee::Epoch(unit), _) => time::epoch(unit, typed).ok_or_else(|| wrong("one number")),
            (Callee::Strptime { or_null }, _) => time::strptime(typed, or_null, wrong),
            (Callee::Try, _) => {
                try_call(typed, self.paths.is_some()).ok_or_else(|| wrong("one value without aggregates"))
            }
            (Callee::Math(function), _) => math_call(function, typed).map_err(wrong),
            (Callee::Text(Text::Length), 1) if matches!(typed[0], ((_, Type::List(_)), _)) => {
                let ((list, _), _) = typed.remove(0);
                Ok(Function::List(ListFunction::Length).of([list], Type::Int))
            }
            (Callee::Text(function), _) => text_call(function, typed, position, wrong),
        }
    }
}

/// `NULLIF(operand, equals)`.
fn null_if(operand: (Typed, &Expr), equals: (Typed, &Expr)) -> Result<Typed> {
    let ((_, other), _) = equals;
    let equals = Box::new([comparand_of(&operand, equals)?]);
    let ((operand, value_type), _) = operand;

    // An integer that is compared with a fractional type no longer truncates in a division, so that
    // `a / NULLIF(b, 0.0)` keeps its fraction.
    let is_promoted = value_type == Type::Int
        && matches!(other, Type::Whole | Type::Decimal(_) | Type::Single | Type::Float | Type::Number);
    let result = if is_promoted { Type::Whole } else { value_type };
    Ok((Node::NullIf { of: operand.boxed(), equals }, result))
}

/// Compiles a call of a mathematical function. The error says what the arguments should be.
fn math_call(function: Math, arguments: Vec<(Typed, &Expr)>) -> std::result::Result<Typed, &'static str> {
    let (nodes, types): (Vec<_>, Vec<_>) = arguments.into_iter().map(|(typed, _)| typed).unzip();
    let value_type = match (function, function.check(&types)?, nodes.get(1)) {
        // Rounding a decimal to a constant number of digits lowers its scale.
        (Math::Round, Type::Decimal(scale), Some(&Node::Constant(Value::Int(decimals)))) => {
            Type::Decimal(decimals.clamp(0, scale.into()) as u8)
        }
        (_, value_type, _) => value_type,
    };
    Ok(Function::Math(function, types[0]).of(nodes, value_type))
}

/// Compiles a call of a text function. `wrong` makes the error for arguments of unsuitable types.
fn text_call(
    function: Text,
    arguments: Vec<(Typed, &Expr)>,
    position: &str,
    wrong: impl Fn(&str) -> Error,
) -> Result<Typed> {
    let (nodes, types): (Vec<_>, Vec<_>) = arguments.into_iter().map(|(typed, _)| typed).unzip();
    let value_type = function.check(&types).map_err(wrong)?;
    if let Err(Fault::Argument((what, hint))) = function.check_constants(&nodes, &types) {
        return Err(Error::invalid(format!("{what}{position}")).hint(*hint));
    }
    Ok(Function::Text(function).of(nodes, value_type))
}

/// `TRY(operand)`; `None` unless there is one argument, without aggregates.
///
/// An aggregate is computed beforehand and read from a slot, so `TRY` could not catch its errors. In an
/// expression over a record the slots hold fields instead, which are allowed.
fn try_call(arguments: Vec<(Typed, &Expr)>, slots_are_fields: bool) -> Option<Typed> {
    let [((operand, value_type), _)] = <[_; 1]>::try_from(arguments).ok()?;
    let has_slot = operand.any(|node| matches!(node, Node::Slot(_)));
    if has_slot && !slots_are_fields {
        return None;
    }
    Some((Node::Try(operand.boxed()), value_type))
}

/// Brings alternative results, such as those of a `CASE` or a `COALESCE`, to their common type.
fn joined(results: Vec<(Typed, &Expr)>) -> Result<(Vec<Node>, Type)> {
    let demand = among_results(&results);
    let mut results: Vec<_> =
        results.into_iter().map(|(value, tree)| (demanded(value, demand), tree)).collect();

    // A quoted text among times is a time, as in `COALESCE(time, '2024-01-31')`.
    let times =
        results.iter().map(|((_, value_type), _)| *value_type).filter(|value_type| value_type.is_time());
    if let Some(time) = times.reduce(|a, b| a.join(b).unwrap_or(a)) {
        for (typed, tree) in &mut results {
            if let Node::Constant(Value::Str(text)) = &typed.0 {
                let parsed = timestamp(text, time, start(tree))?;
                *typed = (Node::Constant(Value::Timestamp(parsed)), time);
            }
        }
    }

    // A constant list adapts to the other results, as in `COALESCE(tags, [])` or `COALESCE(vector, [0, 0])`.
    if let Some(other) = list::among_results(&results) {
        results = results.into_iter().map(|(value, tree)| (list::adapted_list(value, other), tree)).collect();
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

    let nodes = results.into_iter().map(|((node, from), _)| widened(node, from, whole)).collect();
    Ok((nodes, whole))
}

/// The expression of a positional argument. Named arguments and `*` are rejected.
pub(super) fn argument(argument: &FunctionArg) -> Result<&Expr> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(tree)) => Ok(tree),
        FunctionArg::Named { arg: FunctionArgExpr::Expr(tree), .. } => Err(unsupported(tree)),
        _ => Err(Error::invalid("arguments of functions are expressions")),
    }
}

/// The error for an unknown function. Its hint translates the functions of other SQL dialects, or else
/// suggests the nearest name.
fn unknown(name: &str, position: &str, in_statement: bool) -> Error {
    let mut names: Vec<&str> = function_table::names().collect();
    if in_statement {
        names.extend(aggregate::names());
    }

    let error = Error::invalid(format!("there is no function `{}`{position}", shown_name(name)));
    // DuckDB's distances of vectors have the prefixes of its functions of lists.
    let has_list_prefix = name.starts_with("list_") || name.starts_with("array_");
    let is_of_lists = name == "unnest" || (has_list_prefix && !name.ends_with("distance"));
    match nearest(name, names.iter().copied()) {
        _ if in_statement && !is_of_lists && name.contains("distinct") => {
            error.hint("write `count(DISTINCT x)`")
        }
        _ if name == "from_unixtime" => error.hint("write `to_timestamp(seconds)`"),
        _ if name == "rand" => error.hint("write `random()`"),
        _ if matches!(name, "array_length" | "cardinality") => error.hint("write `len(list)`"),
        _ if name == "to_char" => error.hint("write `strftime(time, '%Y-%m-%d')`"),
        _ if name == "position" => error.hint("write `POSITION(part IN text)`"),
        _ if name.ends_with("cosine_similarity") => error.hint("write `1 - cosine_distance(a, b)`"),
        _ if name == "time_bucket" => error.hint("write `date_trunc('hour', time)`"),
        _ if in_statement && LEFT_TO_DUCKDB.contains(&name) => error.hint(
            "DuckDB has it: in Python, `grid.duckdb()` gives a connection in which every map is a table",
        ),
        _ if is_of_lists => {
            error.hint("the functions of lists are len, list_contains, list_has_any and list_intersect")
        }
        Some(near) => error.hint(format!("did you mean `{near}`?")),
        None => error.hint(format!("functions are {}", names.join(", "))),
    }
}
