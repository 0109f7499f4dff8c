//! Type-checks the calls of aggregate functions.
//!
//! SQL has many aggregates, and the grid implements few. Each SQL function has a [`Form`], which says what
//! arguments and clauses it takes. Checking a call reduces it to an [`AggregateFunction`] of one argument:
//! `count_if(c)` becomes the sum of `c` as an integer, and `arg_max(x, key)` the first `x` in descending
//! order of `key`.

use embergrid_base::row::{Kind, Schema};

use super::{Typed, converted};
use crate::expr::{
    AggregateFunction, Direction, Percentile,
    aggregate::Form,
    cast::Target,
    function::Function,
    node::Node,
    value::{Type, Value},
};

/// The result of a check. The error completes the message "the function takes ..".
type Checked<T> = Result<T, &'static str>;

/// The compiled parts of a call.
pub(super) struct Call {
    pub(super) arguments: Vec<Typed>,
    pub(super) is_distinct: bool,
    /// `ORDER BY` after the arguments.
    pub(super) order: Vec<(Typed, Direction)>,
    /// The terms of `WITHIN GROUP (ORDER BY ..)`.
    pub(super) within_group: Vec<(Typed, Direction)>,
}

/// A checked call: the parts of its [`Aggregate`](crate::expr::Aggregate), and the type of its result.
pub(super) struct Signature {
    pub(super) function: AggregateFunction,
    pub(super) argument: Typed,
    pub(super) is_distinct: bool,
    pub(super) order: Vec<(Typed, Direction)>,
    pub(super) result: Type,
}

impl Call {
    /// Checks the call against the form of its function, and reduces it to an aggregate of one argument.
    pub(super) fn check(self, form: Form, schema: Option<&Schema>) -> Checked<Signature> {
        self.check_clauses(form)?;
        let Call { mut arguments, is_distinct, mut order, mut within_group } = self;

        // `percentile_cont(0.9) WITHIN GROUP (ORDER BY x)` is treated as `quantile_cont(x, 0.9)`.
        let mut is_descending = false;
        if let Some((value, direction)) = within_group.pop() {
            arguments.insert(0, value);
            is_descending = direction.is_descending;
        }

        let (function, result) = function_of(form, &arguments, is_descending, schema)?;
        let (node, from) = arguments.remove(0);
        let argument = match form {
            Form::CountIf => (converted(node, from, Target::BIGINT), Type::Int),
            Form::StringAgg if from != Type::Str => (converted(node, from, Target::Str), Type::Str),
            _ => (node, from),
        };
        if let Form::ArgExtreme { is_max } = form
            && let Some(key) = arguments.pop()
        {
            order.push((key, Direction { is_descending: is_max, nulls_first: false }));
        }

        // Repeated values do not change an extreme, so it can ignore `DISTINCT`.
        let is_extreme =
            matches!(function, AggregateFunction::Min | AggregateFunction::Max | AggregateFunction::First);
        let is_distinct = is_distinct && !is_extreme;
        // Only `string_agg` can have an order here. Once repeats are removed, a text has no single value of
        // another sort key.
        if is_distinct && order.iter().any(|((term, _), _)| *term != argument.0) {
            return Err("with DISTINCT, no order other than that of its argument");
        }
        Ok(Signature { function, argument, is_distinct, order, result })
    }

    /// Checks for vectors and lists, and for a `DISTINCT`, `ORDER BY` or `WITHIN GROUP` that the form does
    /// not take.
    fn check_clauses(&self, form: Form) -> Checked<()> {
        let sort_terms = self.order.iter().chain(&self.within_group).map(|(term, _)| term);
        let has_elements = self
            .arguments
            .iter()
            .chain(sort_terms)
            .any(|(_, value_type)| matches!(value_type, Type::Vector(_) | Type::List(_)));
        if has_elements && (form != Form::Count || self.is_distinct) {
            return Err("no vector or list");
        }
        if !self.order.is_empty() && form != Form::StringAgg {
            return Err("no ORDER BY after its arguments");
        }

        match (form, self.within_group.len()) {
            (Form::OrderedSet { .. }, _) if self.is_distinct => Err("no DISTINCT"),
            (Form::OrderedSet { .. }, 1) => Ok(()),
            (Form::OrderedSet { .. }, _) => Err("WITHIN GROUP with one value"),
            (_, 0) => Ok(()),
            _ => Err("no WITHIN GROUP"),
        }
    }
}

/// The aggregate function for a form and its arguments, and the type of its result. It succeeds only if there
/// is at least one argument.
fn function_of(
    form: Form,
    arguments: &[Typed],
    is_descending: bool,
    schema: Option<&Schema>,
) -> Checked<(AggregateFunction, Type)> {
    use AggregateFunction::{ApproxQuantile, Avg, Count, First, Join, Max, Min, Sum, Variance};
    // The error of each arm completes the message "the function takes ..".
    let is_number = |input: Type| input.is_numeric() || input == Type::Null;
    let is_text = |input: Type| input != Type::Bytes && Target::Str.takes(input);
    let extreme = |is_max: bool| if is_max { Max } else { Min };

    match (form, arguments) {
        (Form::Count, [_]) => Ok((Count, Type::Int)),
        (Form::Count, _) => Err("one value, or *"),

        (Form::CountIf, [(_, input)]) if input.fits(Type::Bool) => Ok((Sum, Type::Whole)),
        // False sorts before true, so the `OR` of conditions is their maximum, and the `AND` their minimum.
        (Form::Junction { is_or }, [(_, input)]) if input.fits(Type::Bool) => {
            Ok((extreme(is_or), Type::Bool))
        }
        (Form::CountIf | Form::Junction { .. }, _) => Err("one condition"),

        (Form::Extreme { is_max }, [(_, input)]) => Ok((extreme(is_max), *input)),
        (Form::Extreme { .. }, _) => Err("one value"),
        (Form::ArgExtreme { .. }, [(_, input), _]) => Ok((First, *input)),
        (Form::ArgExtreme { .. }, _) => Err("two values"),

        (Form::Sum, [term @ (_, input)]) if is_number(*input) => Ok((Sum, sum_type(term, schema))),
        (Form::Avg, [(_, input)]) if is_number(*input) => Ok((Avg, float_type(*input))),
        (Form::Spread { is_sample, is_root }, [(_, input)]) if is_number(*input) => {
            let result = if is_root { float_type(*input) } else { Type::Float };
            Ok((Variance { is_sample }, result))
        }
        (Form::Sum | Form::Avg, [(_, Type::Bool)]) => Err("a number, such as CAST(condition AS INT)"),
        (Form::Sum | Form::Avg | Form::Spread { .. }, _) => Err("one number"),

        (Form::Median, [(_, input)]) => {
            percentile(*input, Percentile { fraction: 0.5, is_continuous: true, is_descending })
        }
        (Form::Median, _) => Err("one number or time"),
        (Form::OrderedSet { is_continuous } | Form::Quantile { is_continuous }, [(_, input), constant])
            if let Some(fraction) = fraction(constant) =>
        {
            percentile(*input, Percentile { fraction, is_continuous, is_descending })
        }
        (Form::ApproxQuantile, [(_, input), constant])
            if is_number(*input)
                && let Some(fraction) = fraction(constant) =>
        {
            let result = if *input == Type::Single { *input } else { float_type(*input) };
            Ok((ApproxQuantile(fraction), result))
        }
        (Form::OrderedSet { .. }, _) => Err("a constant from 0 to 1"),
        (Form::Quantile { .. } | Form::ApproxQuantile, _) => Err("a number, and a constant from 0 to 1"),

        (Form::StringAgg, [(_, input)]) if is_text(*input) => Ok((Join(",".into()), Type::Str)),
        (Form::StringAgg, [(_, input), (Node::Constant(Value::Str(separator)), _)]) if is_text(*input) => {
            Ok((Join(separator.as_ref().into()), Type::Str))
        }
        (Form::StringAgg, _) => Err("a string, and a constant string as the separator"),
    }
}

/// The value of an argument, if it is a constant number from 0 to 1.
fn fraction((node, value_type): &Typed) -> Option<f64> {
    let Node::Constant(value) = node else { return None };
    let fraction = value.as_f64()?;
    let is_valid = value_type.is_numeric() && (0.0..=1.0).contains(&fraction);
    is_valid.then_some(fraction)
}

/// An exact percentile of values of the type `input`, and the type of its result.
fn percentile(input: Type, percentile: Percentile) -> Checked<(AggregateFunction, Type)> {
    if !input.is_numeric() && !input.fits(Type::Timestamp) {
        return Err("numbers or times");
    }

    // A discrete percentile is one of the values. A continuous one may lie between two integers or two dates.
    let result = if !percentile.is_continuous {
        input
    } else if input.is_time() {
        input.with_time_of_day()
    } else {
        float_type(input)
    };
    Ok((AggregateFunction::Percentile(percentile), result))
}

/// The type of a mean, which keeps the unit of intervals.
fn float_type(input: Type) -> Type {
    if input.is_interval() { Type::FloatInterval } else { Type::Float }
}

/// The type of a sum. It follows PostgreSQL, which sums `int` to `bigint`, whose division truncates, and
/// `bigint` to `numeric`, whose division keeps the fraction.
fn sum_type((term, input): &Typed, schema: Option<&Schema>) -> Type {
    match input {
        Type::Int if has_32_bits(term, schema) => Type::Int,
        Type::Int | Type::Whole | Type::Days => Type::Whole,
        Type::Null | Type::Interval | Type::FloatInterval | Type::Decimal(_) => *input,
        _ => Type::Float,
    }
}

/// Whether an integer expression is arithmetic on columns and constants of 32 bits. `CASE` and casts of
/// conditions do not count, so that `sum(CASE ..) / count(*)` is a rate with a fraction, as in DuckDB.
fn has_32_bits(node: &Node, schema: Option<&Schema>) -> bool {
    match node {
        // A joined feature is not in the schema, and never has 32 bits.
        Node::Column(column) => schema
            .and_then(|schema| schema.columns().get(*column))
            .is_some_and(|column| column.kind == Kind::I32),
        Node::Constant(Value::Int(number)) => i32::try_from(*number).is_ok(),
        Node::Call { function: Function::Cast { from, to: Target::Int { max, .. }, .. }, .. } => {
            *from != Type::Bool && i32::try_from(*max).is_ok()
        }
        Node::Arithmetic { .. } | Node::Call { function: Function::Negate, .. } => {
            let mut all_have_32_bits = true;
            node.each_operand(&mut |operand| all_have_32_bits &= has_32_bits(operand, schema));
            all_have_32_bits
        }
        _ => false,
    }
}
