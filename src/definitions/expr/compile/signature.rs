//! The types of aggregate functions.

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

/// The error says what the function takes.
type Checked<T> = Result<T, &'static str>;

/// The compiled parts of a call.
pub(super) struct Call {
    pub(super) arguments: Vec<Typed>,
    pub(super) is_distinct: bool,
    /// `ORDER BY` after the arguments.
    pub(super) order: Vec<(Typed, Direction)>,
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
    pub(super) fn check(self, form: Form, schema: Option<&Schema>) -> Checked<Signature> {
        self.check_clauses(form)?;
        let Call { mut arguments, is_distinct, mut order, mut within_group } = self;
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
        if let Form::ArgExtreme { is_max } = form {
            order.extend(
                arguments.pop().map(|key| (key, Direction { is_descending: is_max, nulls_first: false })),
            );
        }
        // Repeated values do not change an extreme.
        let is_distinct = is_distinct
            && !matches!(
                function,
                AggregateFunction::Min | AggregateFunction::Max | AggregateFunction::First
            );
        if is_distinct && order.iter().any(|((term, _), _)| *term != argument.0) {
            return Err("with DISTINCT no other order than that of its text");
        }
        Ok(Signature { function, argument, is_distinct, order, result })
    }

    fn check_clauses(&self, form: Form) -> Checked<()> {
        let sort_terms = self.order.iter().chain(&self.within_group).map(|(term, _)| term);
        let has_vector = self.arguments.iter().chain(sort_terms).any(|(_, of)| matches!(of, Type::Vector(_)));
        match (form, self.within_group.len()) {
            _ if has_vector && (form != Form::Count || self.is_distinct) => Err("no vector"),
            _ if !self.order.is_empty() && form != Form::StringAgg => Err("no ORDER BY after its arguments"),
            (Form::OrderedSet { .. }, _) if self.is_distinct => Err("no DISTINCT"),
            (Form::OrderedSet { .. }, 1) => Ok(()),
            (Form::OrderedSet { .. }, _) => Err("WITHIN GROUP with one value"),
            (_, 0) => Ok(()),
            _ => Err("no WITHIN GROUP"),
        }
    }
}

/// The function and the type of its result. Every function takes at least one argument.
fn function_of(
    form: Form,
    arguments: &[Typed],
    is_descending: bool,
    schema: Option<&Schema>,
) -> Checked<(AggregateFunction, Type)> {
    use AggregateFunction::{ApproxQuantile, Avg, Count, First, Join, Max, Min, Sum, Variance};
    let is_number = |of: Type| of.is_numeric() || of == Type::Null;
    let is_text = |of: Type| of != Type::Bytes && Target::Str.takes(of);
    let extreme = |is_max: bool| if is_max { Max } else { Min };
    match (form, arguments) {
        (Form::Count, [_]) => Ok((Count, Type::Int)),
        (Form::Count, _) => Err("one value, or *"),
        (Form::CountIf, [(_, of)]) if of.fits(Type::Bool) => Ok((Sum, Type::Whole)),
        (Form::Junction { is_or }, [(_, of)]) if of.fits(Type::Bool) => Ok((extreme(is_or), Type::Bool)),
        (Form::CountIf | Form::Junction { .. }, _) => Err("one condition"),
        (Form::Extreme { is_max }, [(_, of)]) => Ok((extreme(is_max), *of)),
        (Form::Extreme { .. }, _) => Err("one value"),
        (Form::ArgExtreme { .. }, [(_, of), _]) => Ok((First, *of)),
        (Form::ArgExtreme { .. }, _) => Err("two values"),
        (Form::Sum, [term @ (_, of)]) if is_number(*of) => Ok((Sum, sum_type(term, schema))),
        (Form::Avg, [(_, of)]) if is_number(*of) => Ok((Avg, float_type(*of))),
        (Form::Spread { is_sample, is_root }, [(_, of)]) if is_number(*of) => {
            Ok((Variance { is_sample }, if is_root { float_type(*of) } else { Type::Float }))
        }
        (Form::Sum | Form::Avg, [(_, Type::Bool)]) => Err("a number, such as CAST(condition AS INT)"),
        (Form::Sum | Form::Avg | Form::Spread { .. }, _) => Err("one number"),
        (Form::Median, [(_, of)]) => {
            percentile(*of, Percentile { fraction: 0.5, is_continuous: true, is_descending })
        }
        (Form::Median, _) => Err("one number or time"),
        (Form::OrderedSet { is_continuous } | Form::Quantile { is_continuous }, [(_, of), constant])
            if let Some(fraction) = fraction(constant) =>
        {
            percentile(*of, Percentile { fraction, is_continuous, is_descending })
        }
        (Form::ApproxQuantile, [(_, of), constant])
            if is_number(*of)
                && let Some(fraction) = fraction(constant) =>
        {
            Ok((ApproxQuantile(fraction), if *of == Type::Single { *of } else { float_type(*of) }))
        }
        (Form::OrderedSet { .. }, _) => Err("a constant from 0 to 1"),
        (Form::Quantile { .. } | Form::ApproxQuantile, _) => Err("a number, and a constant from 0 to 1"),
        (Form::StringAgg, [(_, of)]) if is_text(*of) => Ok((Join(",".into()), Type::Str)),
        (Form::StringAgg, [(_, of), (Node::Constant(Value::Str(separator)), _)]) if is_text(*of) => {
            Ok((Join(separator.as_ref().into()), Type::Str))
        }
        (Form::StringAgg, _) => Err("a text, and a constant text as the separator"),
    }
}

fn fraction((node, of): &Typed) -> Option<f64> {
    let Node::Constant(value) = node else { return None };
    value.as_f64().filter(|fraction| of.is_numeric() && (0.0..=1.0).contains(fraction))
}

fn percentile(of: Type, percentile: Percentile) -> Checked<(AggregateFunction, Type)> {
    let result = match of {
        _ if !of.is_numeric() && !of.fits(Type::Timestamp) => return Err("numbers or times"),
        _ if !percentile.is_continuous => of,
        _ if of.is_time() => of.with_time_of_day(),
        _ => float_type(of),
    };
    Ok((AggregateFunction::Percentile(percentile), result))
}

/// The type of a mean, which keeps the unit of intervals.
fn float_type(of: Type) -> Type {
    if of.is_interval() { Type::FloatInterval } else { Type::Float }
}

/// PostgreSQL sums `int` to `bigint`, whose quotients are integers, and `bigint` to `numeric`.
fn sum_type((term, of): &Typed, schema: Option<&Schema>) -> Type {
    match of {
        Type::Int if has_32_bits(term, schema) => Type::Int,
        Type::Int | Type::Whole | Type::Days => Type::Whole,
        Type::Null | Type::Interval | Type::FloatInterval | Type::Decimal(_) => *of,
        _ => Type::Float,
    }
}

/// Whether an integer is arithmetic on columns and constants of 32 bits. `CASE` and casts of conditions are
/// left out, so that `sum(CASE ..) / count(*)` is a rate, as in DuckDB.
fn has_32_bits(node: &Node, schema: Option<&Schema>) -> bool {
    match node {
        Node::Column(at) => schema.is_some_and(|schema| schema.columns()[*at].kind == Kind::I32),
        Node::Constant(Value::Int(number)) => i32::try_from(*number).is_ok(),
        Node::Call { function: Function::Cast { from, to: Target::Int { max, .. }, .. }, .. } => {
            *from != Type::Bool && i32::try_from(*max).is_ok()
        }
        Node::Arithmetic { .. } | Node::Call { function: Function::Negate, .. } => {
            let mut all = true;
            node.each_operand(&mut |operand| all &= has_32_bits(operand, schema));
            all
        }
        _ => false,
    }
}
