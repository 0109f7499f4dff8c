//! A node of the graph as a lowering rule sees it: its attributes, its symbolic inputs, and sample results.
//!
//! A lowering rule translates one operator into instructions of a columnar program. Its inputs are
//! [`Symbol`]s, which describe a tensor for a single row, with one [`Term`] (a column or a constant) per
//! element. Before the rule is called, the node is *probed*: the kernel of the plan (the ordinary
//! interpreter) runs on a made-up row, so rules need not validate the node or infer shapes themselves. A rule
//! must also follow the *batch axis*, the dimension that grows with the number of rows, to prove that the
//! node keeps rows apart.
//!
//! `None` means throughout that the node cannot be lowered, and the model is left to the plan.

use std::{ops::Range, sync::Arc};

use crate::{
    DType, Data, Tensor, budget,
    columnar::{
        Builder, Lines, Precision, Term,
        builder::reserve,
        symbol::{BatchAxis, Content, Symbol},
    },
    operators::{self, Spec, strides, walked},
};

/// The plan's kernel for the node.
pub(super) type Kernel<'a> = &'a dyn Fn(&[Option<Arc<Tensor>>]) -> Option<Vec<Tensor>>;

/// A probed node, which is the argument of a lowering rule.
pub(crate) struct Call<'a> {
    pub(crate) spec: &'a Spec<'a>,
    pub(super) inputs: Vec<Option<&'a Symbol>>,
    pub(super) kernel: Kernel<'a>,
    /// The kernel's inputs and results for one sample row. There is at least one result.
    pub(super) samples: Vec<Option<Arc<Tensor>>>,
    pub(super) results: Vec<Tensor>,
}

/// The results of a node. Trailing results may be omitted if they are unused.
pub(crate) struct Lowered {
    pub(super) batch: Option<BatchAxis>,
    pub(super) outputs: Vec<Vec<Term>>,
    /// Overrides the shape that the probe found.
    pub(super) shape: Option<Vec<usize>>,
}

impl Lowered {
    pub(super) fn new(batch: Option<BatchAxis>, outputs: impl Into<Vec<Vec<Term>>>) -> Lowered {
        Lowered { batch, outputs: outputs.into(), shape: None }
    }
}

impl<'a> Call<'a> {
    /// Runs the kernel on a sample row, to learn the shapes and types of the results.
    pub(super) fn probe(
        spec: &'a Spec<'a>,
        inputs: Vec<Option<&'a Symbol>>,
        kernel: Kernel<'a>,
    ) -> Option<Call<'a>> {
        let sample = |input: &Option<&Symbol>| match input {
            Some(symbol) => sample(spec, symbol).map(Some),
            // An optional input that the node omits.
            None => Some(None),
        };
        let samples: Vec<_> = inputs.iter().map(sample).collect::<Option<_>>()?;

        let results = kernel(&samples).filter(|results| !results.is_empty())?;
        for result in &results {
            reserve(result.data.len())?;
            budget::hold(result.view().bytes()).ok()?;
        }
        Some(Call { spec, inputs, kernel, samples, results })
    }

    pub(crate) fn name(&self) -> &str {
        &self.spec.op().name
    }

    pub(super) fn input(&self, index: usize) -> Option<&'a Symbol> {
        self.inputs.get(index).copied().flatten()
    }

    pub(crate) fn terms(&self, builder: &mut Builder, index: usize) -> Option<Vec<Term>> {
        builder.terms(self.input(index)?)
    }

    /// The shape of the first result, for one row.
    pub(super) fn shape(&self) -> &[usize] {
        &self.results[0].shape
    }

    pub(crate) fn dtype(&self) -> DType {
        self.results[0].dtype()
    }

    pub(crate) fn precision(&self) -> Precision {
        Precision::computing(self.dtype())
    }

    /// Wraps results that have the same batch axis as the first input.
    pub(crate) fn gives(&self, outputs: impl Into<Vec<Vec<Term>>>) -> Option<Lowered> {
        Some(Lowered::new(self.input(0)?.batch, outputs))
    }

    /// The terms of an input of the shape `[rows, features]`.
    pub(crate) fn features(&self, builder: &mut Builder, index: usize) -> Option<Vec<Term>> {
        let input = self.input(index)?;
        let is_matrix = matches!(input.shape[..], [1, _]) && !input.is_batch_axis(1);
        if !is_matrix || input.batch != self.input(0)?.batch {
            return None;
        }
        builder.terms(input)
    }

    /// A constant input as floats.
    pub(super) fn floats(&self, index: usize) -> Option<Vec<f64>> {
        let tensor = self.input(index)?.constant()?;
        budget::ask(tensor.data.len()).ok()?;
        operators::to_f64(tensor.view()).ok()
    }

    /// Constant integers that are an attribute or, in later versions, an input. Empty if neither is given.
    pub(super) fn ints(&self, attribute: &str, index: usize) -> Option<Vec<i64>> {
        match (self.spec.ints(attribute).ok()?, self.input(index)) {
            (Some(_), Some(_)) => None,
            (None, Some(input)) => operators::ints(input.constant()?.view()).ok(),
            (listed, None) => Some(listed.unwrap_or_default().to_vec()),
        }
    }

    /// The attribute or input `axes`, sorted, for a tensor of this rank.
    pub(super) fn axes(&self, rank: usize) -> Option<Vec<usize>> {
        let mut axes: Vec<usize> = self
            .ints("axes", 1)?
            .into_iter()
            .map(|at| operators::axis(at, rank).ok())
            .collect::<Option<_>>()?;
        axes.sort_unstable();
        axes.is_sorted_by(|a, b| a < b).then_some(axes)
    }

    /// The attribute `axis`, as a dimension of the first input.
    pub(super) fn axis(&self, default: i64) -> Option<usize> {
        operators::axis(self.spec.int("axis", default).ok()?, self.input(0)?.shape.len()).ok()
    }

    /// Describes the first input as *lines*, the runs of elements along `axes`. Returns `None` if a line
    /// would span several rows.
    pub(super) fn lines(&self, axes: Range<usize>) -> Option<Lines> {
        let input = self.input(0)?;
        if input.len() == 0 || axes.clone().any(|axis| input.is_batch_axis(axis)) {
            return None;
        }

        let size = |axes: Range<usize>| Some(input.shape.get(axes)?.iter().product());
        Some(Lines {
            outer: size(0..axes.start)?,
            inner: size(axes.end..input.shape.len())?,
            along: size(axes)?,
        })
    }

    /// All present inputs, broadcast to the result's shape, and their common batch axis.
    pub(super) fn broadcast(&self, builder: &mut Builder) -> Option<(Option<BatchAxis>, Vec<Vec<Term>>)> {
        let inputs = self.inputs.iter().flatten();
        let shapes: Vec<_> = inputs.clone().map(|input| (&input.shape[..], input.batch)).collect();
        let batch = broadcast_batch(&shapes, self.shape())?;
        let terms = inputs.map(|input| stretch(&builder.terms(input)?, &input.shape, self.shape()));
        Some((batch, terms.collect::<Option<_>>()?))
    }
}

/// The batch axis after the operands, each a shape and its batch axis, are broadcast to the shape `wide`.
///
/// Returns `Some(None)` if no operand has a batch axis, and `None` if broadcasting would mix rows or fail for
/// some batch size.
pub(super) fn broadcast_batch(
    operands: &[(&[usize], Option<BatchAxis>)],
    wide: &[usize],
) -> Option<Option<BatchAxis>> {
    if operands.iter().any(|(shape, _)| shape.len() > wide.len()) {
        return None;
    }

    // Broadcasting aligns shapes at their last dimension, which shifts the axes of a shorter shape.
    let aligned = |&(shape, batch): &(&[usize], Option<BatchAxis>)| {
        batch.map(|batch| BatchAxis { axis: batch.axis + wide.len() - shape.len(), ..batch })
    };
    let Some(batch) = operands.iter().find_map(aligned) else { return Some(None) };

    // Along that axis, an operand either has the same batch axis, or has size one and is repeated.
    let fits = |operand: &(&[usize], _)| {
        let size = (batch.axis + operand.0.len()).checked_sub(wide.len()).map_or(1, |axis| operand.0[axis]);
        match aligned(operand) {
            Some(own) => own == batch && size == wide[batch.axis],
            None => size == 1,
        }
    };
    operands.iter().all(fits).then_some(Some(batch))
}

/// Broadcasts terms to a shape.
pub(super) fn stretch(terms: &[Term], shape: &[usize], wide: &[usize]) -> Option<Vec<Term>> {
    reserve(wide.iter().product())?;
    (operators::broadcast(shape, wide).ok()?[..] == *wide).then(|| walked(terms, wide, &strides(shape, wide)))
}

/// Transposes the last two dimensions, which are `[rows, columns]`.
pub(super) fn transposed(terms: &[Term], rows: usize, columns: usize) -> Vec<Term> {
    let size = rows * columns;
    walked(terms, &[terms.len().checked_div(size).unwrap_or(0), columns, rows], &[size, 1, columns])
}

/// A sample input for a batch of one row, with values that the node accepts: valid indices, divisors or
/// categories.
fn sample(spec: &Spec<'_>, symbol: &Symbol) -> Option<Arc<Tensor>> {
    let terms = match &symbol.content {
        Content::Constant(tensor) => return Some(Arc::clone(tensor)),
        Content::Terms(terms) => terms,
    };
    reserve(terms.len())?;

    let data = if symbol.dtype == DType::Str {
        let text = spec.texts("cats_strings").ok()?.and_then(<[_]>::first).cloned().unwrap_or_default();
        budget::hold(terms.len() * text.len()).ok()?;
        Data::Str(vec![text; terms.len()])
    } else {
        let category = spec.ints("cats_int64s").ok()?.and_then(<[_]>::first);
        // The stand-in for values that are known only at run time: a known category, a divisor that is not
        // zero, or else 0, which is a valid index.
        let unknown = match category {
            Some(first) => *first as f64,
            None if matches!(spec.op().name.as_str(), "Div" | "Mod") => 1.0,
            None => 0.0,
        };
        let value = |term: &Term| match *term {
            Term::Column(_) => unknown,
            Term::Constant(value) => value,
            Term::Rows(factor) => factor.into(),
        };
        operators::of_f64(terms.iter().map(value).collect(), symbol.dtype).ok()?
    };
    Some(Arc::new(Tensor { shape: symbol.shape.clone(), data }))
}
