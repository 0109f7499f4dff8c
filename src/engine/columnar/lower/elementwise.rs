//! Lowering rules for element-wise ONNX operators: arithmetic, comparisons, `Where`, `Clip` and `Cast`.
//!
//! Each rule emits the instructions of a columnar program for one node ([`Call`]). It works on [`Term`]s, the
//! columns or constants that hold the elements of one row. Columns store integers and booleans as floats, so
//! an arithmetic result is cast to the node's type afterwards. `None` leaves the model to the interpreter.

use super::{Call, Lowered, sizes};
use crate::{
    DType,
    columnar::{Binary, Builder, Precision, Term},
    operators::Loops,
};

pub(crate) fn unary(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let terms = call.terms(builder, 0)?;
    let results = builder.math(call.precision()).map(Loops::of(call.spec).ok()?, &terms)?;
    call.gives([builder.cast(&results, call.dtype())?])
}

/// A binary or variadic operator. Its operands are broadcast, and then combined from left to right.
pub(crate) fn variadic(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let (batch, operands) = call.broadcast(builder)?;
    if operands.len() != 2 && !matches!(call.name(), "Sum" | "Mean" | "Max" | "Min") {
        return None;
    }
    // The result of `PRelu` has the shape of its first input, so the slope must not add a batch axis.
    if call.name() == "PRelu" && batch != call.input(0)?.batch {
        return None;
    }

    let (first, rest) = operands.split_first()?;
    let mut result = rest.iter().try_fold(first.clone(), |left, right| pair(builder, call, &left, right))?;
    if call.name() == "Mean" {
        if !call.dtype().is_float() {
            return None;
        }
        result = builder.math(call.precision()).scalar(Binary::Div, &result, operands.len() as f64)?;
    }
    Some(Lowered::new(batch, [result]))
}

/// Applies the node's operator to two operands of the same length.
fn pair(builder: &mut Builder, call: &Call<'_>, left: &[Term], right: &[Term]) -> Option<Vec<Term>> {
    // Arithmetic on a shape that contains the batch size is resolved at compile time.
    if left.iter().chain(right).any(|term| matches!(term, Term::Rows(_))) {
        return left
            .iter()
            .zip(right)
            .map(|(left, right)| sizes::combine(call.name(), *left, *right))
            .collect();
    }
    if call.input(0)?.dtype == DType::Str {
        return if call.name() == "Equal" { builder.equal_texts(left, right) } else { None };
    }

    // These operations are exact, so any precision that holds the operands will do.
    let mut exact = builder.math(Precision::holding(left.iter().chain(right)));
    match call.name() {
        "Max" | "Or" => exact.binary(Binary::Max, left, right),
        "Min" | "And" => exact.binary(Binary::Min, left, right),
        "Xor" => exact.binary(Binary::NotEqual, left, right),
        "Equal" => exact.binary(Binary::Equal, left, right),
        "Less" => exact.binary(Binary::Less, left, right),
        "LessOrEqual" => exact.binary(Binary::LessOrEqual, left, right),
        "Greater" => exact.binary(Binary::Less, right, left),
        "GreaterOrEqual" => exact.binary(Binary::LessOrEqual, right, left),
        _ => arithmetic(builder, call, left, right).and_then(|result| builder.cast(&result, call.dtype())),
    }
}

fn arithmetic(builder: &mut Builder, call: &Call<'_>, left: &[Term], right: &[Term]) -> Option<Vec<Term>> {
    let mut math = builder.math(call.precision().max(Precision::holding(right)));
    match call.name() {
        "Add" | "Sum" | "Mean" => math.binary(Binary::Add, left, right),
        "Sub" => math.binary(Binary::Sub, left, right),
        "Mul" => math.binary(Binary::Mul, left, right),
        "Div" => math.binary(Binary::Div, left, right),
        "Pow" if call.dtype().is_float() => math.pow(left, right),
        "PRelu" => {
            let is_negative = math.scalar(Binary::Less, left, 0.0)?;
            let scaled = math.binary(Binary::Mul, left, right)?;
            math.select(&is_negative, &scaled, left)
        }
        "Mod" if call.dtype().is_integer() => {
            // The remainder is `left - whole * right`. With `fmod` the quotient is truncated, which gives the
            // sign of the dividend; otherwise it is floored, which gives that of the divisor.
            let quotient = math.binary(Binary::Div, left, right)?;
            let whole = match call.spec.flag("fmod", false).ok()? {
                true => math.builder.cast(&quotient, DType::I64)?,
                false => math.function("Floor", &quotient)?,
            };
            let multiple = math.binary(Binary::Mul, &whole, right)?;
            math.binary(Binary::Sub, left, &multiple)
        }
        _ => None,
    }
}

/// The predicates `Not`, `IsNaN` and `IsInf`.
pub(crate) fn test(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let terms = call.terms(builder, 0)?;
    let mut math = builder.math(Precision::holding(&terms));
    let result = match call.name() {
        "Not" => math.scalar(Binary::Equal, &terms, 0.0)?,
        "IsNaN" => math.binary(Binary::NotEqual, &terms, &terms)?,
        _ => {
            // A sign that is not to be detected is compared with NaN, which equals nothing.
            let mut detect = |flag, infinity| {
                math.scalar(
                    Binary::Equal,
                    &terms,
                    if call.spec.flag(flag, true).ok()? { infinity } else { f64::NAN },
                )
            };
            let above = detect("detect_positive", f64::INFINITY)?;
            let below = detect("detect_negative", f64::NEG_INFINITY)?;
            math.binary(Binary::Add, &above, &below)?
        }
    };
    call.gives([result])
}

/// `Where`. A constant condition is resolved at compile time and emits nothing.
pub(crate) fn choose(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let (batch, operands) = call.broadcast(builder)?;
    let [condition, yes, no] = &operands[..] else { return None };

    let known: Option<Vec<Term>> = (0..yes.len())
        .map(|index| Some(if condition[index].constant()? == 0.0 { no[index] } else { yes[index] }))
        .collect();
    let result = match known {
        Some(terms) => terms,
        None => builder.math(Precision::holding(yes.iter().chain(no))).select(condition, yes, no)?,
    };
    Some(Lowered::new(batch, [result]))
}

pub(crate) fn clip(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let mut terms = call.terms(builder, 0)?;
    for (input, name, default, op) in [(1, "min", f32::MIN, Binary::Max), (2, "max", f32::MAX, Binary::Min)] {
        // The bounds are float attributes before opset 11, and optional inputs since.
        let bound = match call.spec.version() {
            ..11 if !call.dtype().is_float() => return None,
            ..11 => call.spec.float(name, default).ok()?.into(),
            _ if call.spec.has(input) => *call.floats(input)?.first()?,
            _ => continue,
        };
        if !bound.is_nan() {
            terms = builder.math(call.precision()).scalar(op, &terms, bound)?;
        }
    }
    call.gives([builder.cast(&terms, call.dtype())?])
}

pub(crate) fn cast(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let terms = call.terms(builder, 0)?;
    match (call.input(0)?.dtype, call.dtype()) {
        (from, to) if from == to => call.gives([terms]),
        (DType::Str, _) => None,
        _ if terms.iter().any(|term| matches!(term, Term::Rows(_))) => None,
        // These casts change no value, and columns store all of these types as floats.
        (DType::Bool | DType::I32, DType::I32 | DType::I64) => call.gives([terms]),
        (_, to) => call.gives([builder.cast(&terms, to)?]),
    }
}
