//! Lowering rules for operators that take indices: gathers, scatters and `OneHot`.
//!
//! Each rule emits the instructions of a columnar program for one node ([`Call`]), on [`Term`]s: the columns
//! or constants that hold the elements of one row. Constant indices only rearrange terms. Indices that depend
//! on the row either read a constant table, or are compared with every candidate position.
//!
//! `None` leaves the model to the interpreter. If an index that depends on the row is negative or out of
//! range, the program *bails out* at run time: the interpreter runs that batch.

use super::{Call, Lowered, call::transposed, movement::moved};
use crate::{
    columnar::{Binary, Builder, Lines, Precision, Term, symbol::BatchAxis},
    operators::{axis, walked},
};

/// The longest axis that row-dependent indices may select from. Each position along it costs two
/// instructions, a comparison and a selection.
const MAX_CANDIDATES: usize = 64;

pub(crate) fn gather(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let data = call.input(0)?;
    let indices = call.input(1)?;
    let at = call.axis(0)?;
    let lines = call.lines(at..at + 1)?;

    // With constant indices, only the terms of one input, the data, are rearranged.
    if indices.constant().is_some() {
        return moved(
            builder,
            call,
            1,
            data.batch_at(|old| if old < at { old } else { old + indices.shape.len() - 1 }),
        );
    }
    Some(Lowered::new(indices.batch_at(|old| at + old), [look_up(builder, call, lines)?]))
}

/// `ArrayFeatureExtractor`: a gather along the last axis.
pub(crate) fn extract(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let data = call.input(0)?;
    let indices = call.input(1)?;
    let lines = call.lines(data.shape.len() - 1..data.shape.len())?;

    if indices.constant().is_some() {
        return moved(builder, call, 1, data.batch);
    }
    let batch = indices.batch.map(|_| BatchAxis { axis: call.shape().len() - 1, stride: indices.row_run() });
    Some(Lowered::new(batch, [look_up(builder, call, lines)?]))
}

/// Gathers from a constant table: `[outer, indices, inner]`.
fn look_up(
    builder: &mut Builder,
    call: &Call<'_>,
    Lines { outer, along, inner }: Lines,
) -> Option<Vec<Term>> {
    let table = call.input(0)?.constant()?;
    let indices = call.terms(builder, 1)?;
    if outer == 1 {
        return builder.take_rows(table, inner, &indices);
    }

    // Move the indexed axis to the front, so that each index selects one row of the table, and move it back
    // in the result.
    let swapped =
        |terms: &[Term], first, second| walked(terms, &[second, first, inner], &[inner, second * inner, 1]);
    let table = swapped(&builder.literals(&table.data)?, outer, along);
    Some(swapped(&builder.take(&table, outer * inner, &indices)?, indices.len(), outer))
}

/// The lines of `data` and of `indices`, and the range-checked indices. `None` unless the two shapes differ
/// only along the axis.
fn indexed_lines(builder: &mut Builder, call: &Call<'_>) -> Option<(Lines, Lines, Vec<Term>)> {
    let data = call.input(0)?;
    let indices = call.input(1)?;
    let at = call.axis(0)?;
    let lines = call.lines(at..at + 1)?;
    let picked = Lines { along: indices.shape[at], ..lines };
    let is_aligned = data.batch == indices.batch && indices.len() == lines.outer * picked.along * lines.inner;
    if !is_aligned || lines.along.max(picked.along) > MAX_CANDIDATES {
        return None;
    }

    let indices = builder.terms(indices)?;
    Some((lines, picked, builder.truncate(&indices, 0..lines.along as i64)?))
}

/// `GatherElements`: starts with the first candidate, and selects each other one where the index names it.
pub(crate) fn gather_elements(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let (lines, picked, indices) = indexed_lines(builder, call)?;
    let data = call.terms(builder, 0)?;

    let mut math = builder.math(Precision::holding(&data));
    let candidate = |index| picked.spread(&lines.at(&data, index));
    let result = (1..lines.along).try_fold(candidate(0), |result, index| {
        let is_meant = math.scalar(Binary::Equal, &indices, index as f64)?;
        math.select(&is_meant, &candidate(index), &result)
    });
    call.gives([result?])
}

/// `ScatterElements` without a reduction: each update replaces the element whose position equals its index.
pub(crate) fn scatter_elements(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let updates = call.input(2)?;
    let indices = call.input(1)?;
    let is_aligned = updates.batch == indices.batch && updates.shape == indices.shape;
    if !is_aligned || call.spec.text("reduction", "none") != Ok("none") {
        return None;
    }

    let (lines, picked, indices) = indexed_lines(builder, call)?;
    let data = call.terms(builder, 0)?;
    let updates = builder.terms(updates)?;

    let places: Vec<Term> =
        (0..lines.along * lines.inner).map(|at| Term::Constant((at / lines.inner) as f64)).collect();
    let mut math = builder.math(Precision::holding(data.iter().chain(&updates)));
    let result = (0..picked.along).try_fold(data, |result, index| {
        let is_meant = math.binary(Binary::Equal, &lines.spread(&picked.at(&indices, index)), &places)?;
        math.select(&is_meant, &lines.spread(&picked.at(&updates, index)), &result)
    });
    call.gives([result?])
}

pub(crate) fn one_hot(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    // The depth and the two values, for "off" and "on", must be constants.
    call.input(1)?.constant()?;
    let values = builder.literals(&call.input(2)?.constant()?.data)?;
    let at = axis(call.spec.int("axis", -1).ok()?, call.shape().len()).ok()?;
    let depth = call.shape()[at];

    let indices = call.terms(builder, 0)?;
    let indices = builder.truncate(&indices, 0..depth as i64)?;
    let mut encoded = builder.one_hot(&indices, depth)?;
    if values != [Term::Constant(0.0), Term::Constant(1.0)] {
        encoded = builder.math(Precision::holding(&values)).select(&encoded, &values[1..], &values[..1])?;
    }

    let batch = call.input(0)?.batch_at(|old| old + usize::from(at <= old));
    Some(Lowered::new(batch, [transposed(&encoded, call.shape()[at + 1..].iter().product(), depth)]))
}
