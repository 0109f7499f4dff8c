//! Rules for element-wise operators.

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

pub(crate) fn variadic(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let (batch, operands) = call.broadcast(builder)?;
    (operands.len() == 2 || matches!(call.name(), "Sum" | "Mean" | "Max" | "Min")).then_some(())?;
    (call.name() != "PRelu" || batch == call.input(0)?.batch).then_some(())?;
    let (first, rest) = operands.split_first()?;
    let mut result = rest.iter().try_fold(first.clone(), |left, right| pair(builder, call, &left, right))?;
    if call.name() == "Mean" {
        call.dtype().is_float().then_some(())?;
        result = builder.math(call.precision()).scalar(Binary::Div, &result, operands.len() as f64)?;
    }
    Some(Lowered::new(batch, [result]))
}

fn pair(builder: &mut Builder, call: &Call<'_>, left: &[Term], right: &[Term]) -> Option<Vec<Term>> {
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

pub(crate) fn test(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let terms = call.terms(builder, 0)?;
    let mut math = builder.math(Precision::holding(&terms));
    let result = match call.name() {
        "Not" => math.scalar(Binary::Equal, &terms, 0.0)?,
        "IsNaN" => math.binary(Binary::NotEqual, &terms, &terms)?,
        _ => {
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

pub(crate) fn choose(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let (batch, operands) = call.broadcast(builder)?;
    let [condition, yes, no] = &operands[..] else { return None };
    let known =
        (0..yes.len()).map(|at| Some(if condition[at].constant()? == 0.0 { no[at] } else { yes[at] }));
    let known: Option<Vec<Term>> = known.collect();
    let result = known
        .or_else(|| builder.math(Precision::holding(yes.iter().chain(no))).select(condition, yes, no))?;
    Some(Lowered::new(batch, [result]))
}

pub(crate) fn clip(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let mut terms = call.terms(builder, 0)?;
    for (input, name, default, op) in [(1, "min", f32::MIN, Binary::Max), (2, "max", f32::MAX, Binary::Min)] {
        let bound = match call.spec.version() {
            ..11 => call.spec.float(name, default).ok().filter(|_| call.dtype().is_float())?.into(),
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
        (DType::Bool | DType::I32, DType::I32 | DType::I64) => call.gives([terms]),
        (_, to) => call.gives([builder.cast(&terms, to)?]),
    }
}
