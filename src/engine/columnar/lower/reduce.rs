//! Lowering rules for reductions and normalisations within a row.
//!
//! Each rule emits the instructions of a columnar program for one node ([`Call`]), on [`Term`]s: the columns
//! or constants that hold the elements of one row. The reduced axes are described as [`Lines`], the runs of
//! elements that are combined. A reduction along the batch axis would mix rows, so it gives `None`, which
//! leaves the model to the interpreter.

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
    let lines = call.lines(axes.clone())?;
    // Only adjacent axes form a line: `[1, 2]` does, `[1, 3]` does not.
    if axes.len() != listed.len() {
        return None;
    }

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

/// `ArgMax` and `ArgMin`.
pub(crate) fn best_index(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let at = call.axis(0)?;
    if call.spec.flag("select_last_index", false) != Ok(false) {
        return None;
    }

    let order = if call.name() == "ArgMax" { Order::Largest } else { Order::Smallest };
    let terms = call.terms(builder, 0)?;
    let indices = builder.best_index(order, &terms, call.lines(at..at + 1)?)?;
    Some(Lowered::new(remaining_batch(call, at..at + 1), [indices]))
}

/// `TopK`, if `k` is a constant.
pub(crate) fn top(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let at = call.axis(-1)?;
    if call.input(1).is_some_and(|k| k.constant().is_none()) {
        return None;
    }

    let order = if call.spec.flag("largest", true).ok()? { Order::Largest } else { Order::Smallest };
    let terms = call.terms(builder, 0)?;
    call.gives(builder.top(order, call.shape()[at], &terms, call.lines(at..at + 1)?)?)
}

pub(crate) fn cumulative_sum(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    if ["exclusive", "reverse"].iter().any(|flag| call.spec.flag(flag, false) != Ok(false)) {
        return None;
    }
    let at = axis(*call.floats(1)?.first()? as i64, call.shape().len()).ok()?;
    let lines = call.lines(at..at + 1)?;

    let terms = call.terms(builder, 0)?;
    let mut sums = vec![lines.at(&terms, 0)];
    for index in 1..lines.along {
        let sum =
            builder.math(call.precision()).binary(Binary::Add, sums.last()?, &lines.at(&terms, index))?;
        sums.push(builder.cast(&sum, call.dtype())?);
    }

    // The sums are ordered by their position in the line. Restore the order of the input.
    let Lines { outer, along, inner } = lines;
    call.gives([walked(&sums.concat(), &[outer, along, inner], &[inner, outer * inner, 1])])
}

pub(crate) fn softmax(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    // Before opset 13, a softmax covers all dimensions from `axis` on.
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
    if !is_one_type || call.spec.flag("training_mode", false).ok()? {
        return None;
    }

    // Inputs 1 to 4 are the scale, the bias, the mean and the variance.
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
    let (batch, operands) = call.broadcast(builder)?;
    if batch != input.batch || input.dtype != call.dtype() {
        return None;
    }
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
