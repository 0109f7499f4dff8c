//! Lowering rules for operators that move elements to fixed positions: `Concat`, `Split`, `Slice`,
//! `Transpose` and `Tile`.
//!
//! A columnar program describes a tensor by one [`Term`] (a column or a constant) for each element of a row,
//! so these rules only reorder terms and emit no instruction. Each checks that no element moves between rows,
//! and works out where the batch axis ends up. `None` leaves the model to the interpreter.

use std::sync::Arc;

use super::{Call, Lowered, reshape::given_sizes};
use crate::{
    Tensor,
    columnar::{Builder, Term, symbol::BatchAxis},
    operators::axis,
    tensor::Element,
};

/// Rearranges the terms of the first `count` inputs; `batch` is the batch axis of the results. The mapping is
/// found by running the interpreter's kernel for the node on element indices.
pub(super) fn moved(
    builder: &mut Builder,
    call: &Call<'_>,
    count: usize,
    batch: Option<BatchAxis>,
) -> Option<Lowered> {
    // Replace each input by a tensor of the positions of its elements in `terms`.
    let mut terms = Vec::new();
    let mut inputs = call.samples.clone();
    for (index, input) in inputs.iter_mut().enumerate().take(count) {
        let first = terms.len() as i64;
        terms.extend(call.terms(builder, index)?);
        *input =
            Some(Arc::new(Tensor::i64(&call.input(index)?.shape[..], (first..terms.len() as i64).collect())));
    }

    let placed = |numbers: &Tensor| {
        Some(i64::of(numbers.view())?.iter().map(|&number| terms[number as usize]).collect())
    };
    Some(Lowered::new(batch, (call.kernel)(&inputs)?.iter().map(placed).collect::<Option<Vec<_>>>()?))
}

pub(crate) fn concat(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let batch = call.input(0)?.batch;
    if call.inputs.iter().flatten().any(|input| input.batch != batch) {
        return None;
    }
    moved(builder, call, call.inputs.len(), batch)
}

pub(crate) fn split(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let input = call.input(0)?;
    if call.ints("split", 1).is_none() || input.is_batch_axis(call.axis(0)?) {
        return None;
    }
    moved(builder, call, 1, input.batch)
}

pub(crate) fn slice(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let input = call.input(0)?;
    // The bounds are attributes in old opsets and inputs in newer ones. A node that has both is ambiguous.
    if call.inputs.len() != 1 && (call.spec.has_attribute("axes") || call.spec.has_attribute("starts")) {
        return None;
    }

    let starts = call.ints("starts", 1)?;
    let ends = call.ints("ends", 2)?;
    let axes = call.ints("axes", 3)?;
    let steps = call.ints("steps", 4)?;

    // The batch axis may be listed only if the slice keeps all of it.
    for (index, range) in starts.into_iter().zip(ends).enumerate() {
        let at = axis(axes.get(index).copied().unwrap_or(index as i64), input.shape.len()).ok()?;
        let takes_all = range == (0, i64::MAX) && steps.get(index).is_none_or(|step| *step == 1);
        if !takes_all && input.is_batch_axis(at) {
            return None;
        }
    }

    moved(builder, call, 1, input.batch)
}

pub(crate) fn transpose(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let input = call.input(0)?;
    let order = call.spec.ints("perm").ok()?;
    let rank = input.shape.len();
    // Without `perm`, the axes are reversed.
    let listed = |old| order?.iter().position(|&at| axis(at, rank) == Ok(old));
    moved(builder, call, 1, input.batch_at(|old| listed(old).unwrap_or(rank - 1 - old)))
}

pub(crate) fn tile(builder: &mut Builder, call: &Call<'_>) -> Option<Lowered> {
    let input = call.input(0)?;
    let (repeats, stated) = given_sizes(builder, call, 1)?;
    let batch = match (input.batch, stated) {
        (batch, None) => batch,
        // A tensor that is repeated once per row gains a batch axis.
        (None, Some(axis)) if repeats[axis] == Term::Rows(1) => {
            Some(BatchAxis { axis, stride: input.shape[axis] })
        }
        _ => return None,
    };
    moved(builder, call, 1, batch)
}
