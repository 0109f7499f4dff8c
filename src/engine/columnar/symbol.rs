//! Symbolic tensors, the values that a graph is evaluated on while it is compiled to a columnar program.
//!
//! A [`Symbol`] describes a tensor for one row of the batch. For each element it has a [`Term`]: a constant,
//! or the *column* that will hold this element for many rows at run time. An operator that only moves
//! elements therefore just reorders terms. The [`BatchAxis`] records where the rows are in the real tensor.

use std::sync::Arc;

use crate::{DType, Tensor, budget};

/// The element type of a column. Integers, booleans and string indices are stored as floats that represent
/// them exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Precision {
    Single,
    Double,
}

/// Evaluates an expression with `$float` as the type of a precision.
macro_rules! each_precision {
    ($precision:expr, $float:ident => $body:expr) => {
        match $precision {
            $crate::columnar::Precision::Single => {
                type $float = f32;
                $body
            }
            $crate::columnar::Precision::Double => {
                type $float = f64;
                $body
            }
        }
    };
}

pub(super) use each_precision;

impl Precision {
    pub(super) fn of<T>() -> Precision {
        if size_of::<T>() == size_of::<f32>() { Precision::Single } else { Precision::Double }
    }

    /// The precision of arithmetic on this type.
    pub(crate) fn computing(dtype: DType) -> Precision {
        if matches!(dtype, DType::F32 | DType::Bool | DType::Str) {
            Precision::Single
        } else {
            Precision::Double
        }
    }

    /// The lowest precision that holds all these terms exactly.
    pub(crate) fn holding<'a>(terms: impl IntoIterator<Item = &'a Term>) -> Precision {
        let of = |term: &Term| match *term {
            Term::Column(column) => column.precision,
            Term::Constant(value) if value.is_nan() || f64::from(value as f32) == value => Precision::Single,
            Term::Constant(_) | Term::Rows(_) => Precision::Double,
        };
        terms.into_iter().map(of).max().unwrap_or(Precision::Single)
    }

    /// The number of columns of this precision that fit into one `f64` column.
    pub(super) fn density(self) -> usize {
        each_precision!(self, T => size_of::<f64>() / size_of::<T>())
    }
}

/// Integers are smaller than this in magnitude, so that `f64` computes their sums, quotients and remainders
/// exactly.
pub(super) const INTEGER_LIMIT: i64 = 1 << 51;
/// Adding this float to an integer within the limit moves the integer into the low bits of the mantissa. That
/// converts between `i64` and `f64` in a way that AVX2 can vectorise.
pub(super) const INTEGER_BIAS: f64 = (3 * INTEGER_LIMIT) as f64;

/// One column of an instruction's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Column {
    pub(super) instruction: u32,
    pub(super) index: u32,
    pub(super) precision: Precision,
}

/// One element of a row.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Term {
    Column(Column),
    Constant(f64),
    /// This positive multiple of the batch size: an element of a shape.
    Rows(u32),
}

impl Term {
    pub(super) fn constant(&self) -> Option<f64> {
        if let Term::Constant(value) = *self { Some(value) } else { None }
    }
}

/// Numbers as terms.
pub(crate) fn constants<T: Copy + Into<f64>>(values: &[T]) -> Vec<Term> {
    values.iter().map(|&value| Term::Constant(value.into())).collect()
}

/// `[a, b]` becomes `[a, a, b, b]`.
pub(crate) fn repeat_each(terms: &[Term], times: usize) -> Vec<Term> {
    terms.iter().flat_map(|term| std::iter::repeat_n(*term, times)).collect()
}

/// The dimension that grows with the batch. It may be merged with others, as in `[tokens * rows * heads]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchAxis {
    pub(super) axis: usize,
    /// The number of consecutive indices along the axis that belong to one row: `heads` in the example.
    pub(super) stride: usize,
}

/// A tensor at compile time.
#[derive(Clone)]
pub(super) struct Symbol {
    pub(super) dtype: DType,
    /// The shape for a batch of one row.
    pub(super) shape: Vec<usize>,
    /// None for constants, for shapes, and throughout a model that was exported for one row.
    pub(super) batch: Option<BatchAxis>,
    pub(super) content: Content,
}

#[derive(Clone)]
pub(super) enum Content {
    Constant(Arc<Tensor>),
    /// In row-major order.
    Terms(Vec<Term>),
}

impl Symbol {
    pub(super) fn of_constant(tensor: Arc<Tensor>) -> Symbol {
        Symbol {
            dtype: tensor.dtype(),
            shape: tensor.shape.clone(),
            batch: None,
            content: Content::Constant(tensor),
        }
    }

    pub(super) fn constant(&self) -> Option<&Arc<Tensor>> {
        if let Content::Constant(tensor) = &self.content { Some(tensor) } else { None }
    }

    /// A clone, if the budget allows it.
    pub(super) fn copy(&self) -> Option<Symbol> {
        let bytes = self.constant().map_or(self.len() * size_of::<Term>(), |tensor| tensor.view().bytes());
        budget::hold(size_of::<Symbol>() + bytes).ok().map(|()| self.clone())
    }

    pub(super) fn len(&self) -> usize {
        self.shape.iter().product()
    }

    /// The number of consecutive elements of the batched tensor that belong to one row.
    pub(super) fn row_run(&self) -> usize {
        self.batch
            .map_or(self.len(), |batch| batch.stride * self.shape[batch.axis + 1..].iter().product::<usize>())
    }

    pub(super) fn is_batch_axis(&self, axis: usize) -> bool {
        self.batch.is_some_and(|batch| batch.axis == axis)
    }

    /// The batch axis, with its position mapped by `moved`.
    pub(super) fn batch_at(&self, moved: impl FnOnce(usize) -> usize) -> Option<BatchAxis> {
        self.batch.map(|batch| BatchAxis { axis: moved(batch.axis), ..batch })
    }
}
