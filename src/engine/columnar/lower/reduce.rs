//! Rules for reductions and normalisations within a row.

use std::ops::Range;

use super::{Call, Lowered};
use crate::{
    columnar::{
        Binary, Builder, Lines, Math, Order, Precision, Reduction, Term, constants, repeat_each,
        symbol::BatchAxis,
    },
    operators::{axis, walked},
};

/// The batch axis after these dimensions were reduced, and removed or kept.
fn remaining_batch(call: &Call<'_>, axes: Range<usize>) -> Option<BatchAxis> {
    let input = call.input(0)?;
    input.batch_at(|old| if old < axes.start { old } else { old + call.shape().len() - input.shape.len() })
}

pub(crate) fn reduce(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let listed = call.axes(call.input(0)?.shape.len())?;
    let axes = *listed.first()?..listed.last()? + 1;
    let lines = call.lines(axes.clone()).filter(|_| axes.len() == listed.len())?;
    let terms = call.terms(builder, 0)?;
    let result = match call.name() {
        "ReduceMax" => builder.math(Precision::holding(&terms)).reduce(Reduction::Max, &terms, lines)?,
        "ReduceMin" => builder.math(Precision::holding(&terms)).reduce(Reduction::Min, &terms, lines)?,
        name if call.dtype().is_float() => {
            reduce_floats(builder.math(call.precision()), name, &terms, lines)?
        }
        "ReduceSum" => {
            // In this range all partial sums are exact in `f64`.
            let small = builder.truncate(&terms, -1 << 32..1 << 32)?;
            let sums = builder.math(Precision::Double).reduce(Reduction::Sum, &small, lines)?;
            builder.cast(&sums, call.dtype())?
        }
        _ => return None,
    };
    Some(Lowered::new(remaining_batch(call, axes), [result]))
}

fn reduce_floats(mut math: Math<'_>, name: &str, terms: &[Term], lines: Lines) -> Option<Vec<Term>> {
    let op = match name {
        "ReduceSum" => Reduction::Sum,
        "ReduceMean" => Reduction::Mean,
        "ReduceProd" => Reduction::Product,
        "ReduceL1" => Reduction::L1,
        "ReduceL2" => Reduction::L2,
        "ReduceSumSquare" => Reduction::SumSquare,
        "ReduceLogSumExp" => return math.log_sum_exp(terms, lines),
        _ => return None,
    };
    math.reduce(op, terms, lines)
}

pub(crate) fn best_index(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let at = call.axis(0).filter(|_| call.spec.flag("select_last_index", false) == Ok(false))?;
    let order = if call.name() == "ArgMax" { Order::Largest } else { Order::Smallest };
    let terms = call.terms(builder, 0)?;
    let indices = builder.best_index(order, &terms, call.lines(at..at + 1)?)?;
    Some(Lowered::new(remaining_batch(call, at..at + 1), [indices]))
}

pub(crate) fn top(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let at = call.axis(-1).filter(|_| call.input(1).is_none_or(|k| k.constant().is_some()))?;
    let order = if call.spec.flag("largest", true).ok()? { Order::Largest } else { Order::Smallest };
    let terms = call.terms(builder, 0)?;
    call.gives(builder.top(order, call.shape()[at], &terms, call.lines(at..at + 1)?)?)
}

pub(crate) fn cumulative_sum(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    ["exclusive", "reverse"].iter().all(|flag| call.spec.flag(flag, false) == Ok(false)).then_some(())?;
    let at = axis(*call.floats(1)?.first()? as i64, call.shape().len()).ok()?;
    let lines = call.lines(at..at + 1)?;
    let terms = call.terms(builder, 0)?;
    let mut sums = vec![lines.at(&terms, 0)];
    for index in 1..lines.along {
        let sum =
            builder.math(call.precision()).binary(Binary::Add, sums.last()?, &lines.at(&terms, index))?;
        sums.push(builder.cast(&sum, call.dtype())?);
    }
    let Lines { outer, along, inner } = lines;
    call.gives([walked(&sums.concat(), &[outer, along, inner], &[inner, outer * inner, 1])])
}

pub(crate) fn softmax(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let lines = match call.spec.version() {
        ..13 => call.lines(call.axis(1)?..call.shape().len())?,
        _ => call.axis(-1).and_then(|at| call.lines(at..at + 1))?,
    };
    let terms = call.terms(builder, 0)?;
    let mut math = builder.math(call.precision());
    call.gives([if call.name() == "Softmax" {
        math.softmax(&terms, lines)?
    } else {
        math.log_softmax(&terms, lines)?
    }])
}

fn epsilon(call: &Call<'_>) -> Option<f64> {
    call.spec.float("epsilon", 1e-5).ok().map(f64::from)
}

/// Applies each operation in turn, with one constant for each channel.
fn per_channel(
    mut math: Math<'_>,
    call: &Call<'_>,
    terms: Vec<Term>,
    steps: &[(Binary, Vec<f64>)],
) -> Option<Lowered> {
    let size = call.lines(1..2)?.inner;
    let step = |terms: Vec<Term>, (op, values): &(Binary, Vec<f64>)| {
        math.binary(*op, &terms, &repeat_each(&constants(values), size))
    };
    call.gives([steps.iter().try_fold(terms, step)?])
}

pub(crate) fn batch_norm(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let is_one_type = call.inputs.iter().flatten().all(|input| input.dtype == call.dtype());
    (is_one_type && !call.spec.flag("training_mode", false).ok()?).then_some(())?;
    let terms = call.terms(builder, 0)?;
    let epsilon = epsilon(call)?;
    let scales = call
        .floats(1)?
        .into_iter()
        .zip(call.floats(4)?)
        .map(|(scale, variance)| scale / (variance + epsilon).sqrt());
    let steps =
        [(Binary::Sub, call.floats(3)?), (Binary::Mul, scales.collect()), (Binary::Add, call.floats(2)?)];
    per_channel(builder.math(call.precision()), call, terms, &steps)
}

pub(crate) fn instance_norm(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let terms = call.terms(builder, 0)?;
    let mut math = builder.math(call.precision());
    let terms = math.standardize(&terms, call.lines(2..call.shape().len())?, epsilon(call)?)?;
    per_channel(math, call, terms, &[(Binary::Mul, call.floats(1)?), (Binary::Add, call.floats(2)?)])
}

pub(crate) fn layer_norm(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let input = call.input(0)?;
    let lines = call.lines(call.axis(-1)?..call.shape().len())?;
    let (_, operands) =
        call.broadcast(builder).filter(|(batch, _)| *batch == input.batch && input.dtype == call.dtype())?;
    let [terms, scale, ..] = &operands[..] else { return None };
    let mut math = builder.math(call.precision());
    if call.name() == "RMSNormalization" {
        let mut wide = math.builder.math(Precision::Double);
        let squares = wide.reduce(Reduction::SumSquare, terms, lines)?;
        let mean = wide.scalar(Binary::Div, &squares, lines.along as f64)?;
        let root =
            wide.scalar(Binary::Add, &mean, epsilon(call)?).and_then(|mean| wide.function("Sqrt", &mean))?;
        let normal = math.binary(Binary::Div, terms, &lines.spread(&root))?;
        return call.gives([math.binary(Binary::Mul, &normal, scale)?]);
    }
    let normal = math.standardize(terms, lines, epsilon(call)?)?;
    let scaled = math.binary(Binary::Mul, &normal, scale)?;
    call.gives([if call.spec.has(2) { math.binary(Binary::Add, &scaled, &operands[2])? } else { scaled }])
}

pub(crate) fn lp_norm(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let lines = call.axis(-1).and_then(|at| call.lines(at..at + 1))?;
    let terms = call.terms(builder, 0)?;
    let op = if call.spec.int("p", 2).ok()? == 1 { Reduction::L1 } else { Reduction::L2 };
    let mut math = builder.math(Precision::Double);
    let norms = math.reduce(op, &terms, lines)?;
    let result = math.divide_lines(&terms, &norms, lines)?;
    call.gives([builder.cast(&result, call.dtype())?])
}
