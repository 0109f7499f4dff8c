//! The element-wise instructions of columnar programs: arithmetic, comparisons, selection and casts.
//!
//! The methods of [`Math`] and [`Builder`] run at compile time. They take [`Term`]s, the columns or constants
//! that hold the elements of a row, emit an instruction and return the columns of its result. The loops at
//! the end of the file run on those columns, each of which has one value for every row (*lane*) of a tile. A
//! kernel that returns `None` *bails out*: the interpreter runs the batch instead.

use std::ops::Range;

use crate::{
    DType,
    columnar::{
        BLOCK, Builder, Math, Precision, Term,
        builder::reserve,
        symbol::{INTEGER_LIMIT, each_precision},
    },
    operators::{Loops, Packed, powers},
    simd::vectorized,
};

/// A function of two numbers. Comparisons give 0 or 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binary {
    Add,
    Sub,
    Mul,
    Div,
    /// NaN if either operand is NaN.
    Max,
    Min,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    /// The first operand, or the second if the first is NaN.
    Coalesce,
}

/// The operands of a binary kernel. A constant operand has one value per column, or a single value for all.
#[derive(Clone, Copy)]
enum Pair<'a, T> {
    Columns(&'a [T], &'a [T]),
    ConstantRight(&'a [T], &'a [T]),
    ConstantLeft(&'a [T], &'a [T]),
}

impl Math<'_> {
    /// `op(left, right)`. The shorter operand is repeated.
    pub(crate) fn binary(&mut self, op: Binary, left: &[Term], right: &[Term]) -> Option<Vec<Term>> {
        let [left, right] = same_length([left, right])?;
        each_precision!(self.precision, T => emit_binary::<T>(self.builder, op, &left, &right))
    }

    /// `op(left, right)` with a constant.
    pub(crate) fn scalar(&mut self, op: Binary, left: &[Term], right: f64) -> Option<Vec<Term>> {
        self.binary(op, left, &[Term::Constant(right)])
    }

    /// `yes` where the condition is not zero, else `no`. Shorter operands are repeated.
    pub(crate) fn select(&mut self, condition: &[Term], yes: &[Term], no: &[Term]) -> Option<Vec<Term>> {
        let [condition, yes, no] = same_length([condition, yes, no])?;
        each_precision!(self.precision, T => self.builder.emit::<T, T, 3>([&condition, &yes, &no], yes.len(), |_, operands, out| {
            vectorized!(select(operands, out));
            Some(())
        }))
    }

    /// The function of the ONNX operator with this name, which has no attributes.
    pub(crate) fn function(&mut self, name: &str, terms: &[Term]) -> Option<Vec<Term>> {
        self.map(Loops::named(name)?, terms)
    }

    pub(crate) fn map(&mut self, loops: Loops, terms: &[Term]) -> Option<Vec<Term>> {
        match self.precision {
            Precision::Single => self.builder.apply(terms, loops.f32),
            Precision::Double => self.builder.apply(terms, loops.f64),
        }
    }

    /// Powers. Small integer exponents become multiplications.
    pub(crate) fn pow(&mut self, bases: &[Term], exponents: &[Term]) -> Option<Vec<Term>> {
        let is_all = |exponent: &u8| exponents.iter().all(|term| *term == Term::Constant((*exponent).into()));
        let [bases, exponents] = same_length([bases, exponents])?;
        if let Some(exponent) = (1..=4).find(is_all) {
            return (1..exponent)
                .try_fold(bases.clone(), |power, _| self.binary(Binary::Mul, &power, &bases));
        }

        let operands = [&bases[..], &exponents];
        let width = bases.len();
        match self.precision {
            Precision::Single => self.builder.emit(operands, width, |_, [bases, exponents], out| {
                powers(bases, exponents, out);
                Some(())
            }),
            Precision::Double => self.builder.emit(operands, width, |_, [bases, exponents], out| {
                zip(bases, exponents, out, f64::powf);
                Some(())
            }),
        }
    }
}

impl Builder {
    /// Applies an element-wise function from one slice to another.
    pub(crate) fn apply<T: Packed>(
        &mut self,
        terms: &[Term],
        function: impl Fn(&[T], &mut [T]) + Send + Sync + 'static,
    ) -> Option<Vec<Term>> {
        self.emit([terms], terms.len(), move |_, [values], out| {
            function(values, out);
            Some(())
        })
    }

    /// Casts computed values to `dtype`. Bails out on integer overflow.
    pub(crate) fn cast(&mut self, terms: &[Term], dtype: DType) -> Option<Vec<Term>> {
        match dtype {
            DType::F32 => self.convert(terms, Precision::Single),
            DType::F64 => Some(terms.to_vec()),
            DType::I64 => self.truncate(terms, -INTEGER_LIMIT..INTEGER_LIMIT),
            DType::I32 => self.truncate(terms, -1 << 31..1 << 31),
            DType::Bool => self.math(Precision::holding(terms)).scalar(Binary::NotEqual, terms, 0.0),
            _ => None,
        }
    }

    /// Rounds towards zero. Bails out on values outside `range`, whose bounds must be exact in `f32`.
    pub(crate) fn truncate(&mut self, terms: &[Term], range: Range<i64>) -> Option<Vec<Term>> {
        each_precision!(Precision::holding(terms), T => {
            let bounds = [range.start as T, range.end as T];
            self.emit([terms], terms.len(), move |_, [values], out| vectorized!(truncate(values, bounds, out)))
        })
    }
}

/// Repeats each operand to the length of the longest. Returns `None` unless that is a multiple of all
/// lengths.
fn same_length<const N: usize>(operands: [&[Term]; N]) -> Option<[Vec<Term>; N]> {
    let len = operands.iter().map(|terms| terms.len()).max()?;
    reserve(len)?;
    let fit = operands.iter().all(|terms| len.checked_rem(terms.len()) == Some(0));
    fit.then(|| operands.map(|terms| terms.repeat(len / terms.len())))
}

/// The values, if all terms are constant. Collapsed to a single value if all are equal.
fn constant_values<T: Packed>(terms: &[Term]) -> Option<Vec<T>> {
    let values: Vec<f64> = terms.iter().map(Term::constant).collect::<Option<_>>()?;
    let is_uniform = values.iter().all(|value| value.to_bits() == values[0].to_bits());
    Some(values.iter().take(if is_uniform { 1 } else { values.len() }).copied().map(T::nearest).collect())
}

/// Emits a binary instruction. A constant operand is stored in the kernel, so it takes no columns.
fn emit_binary<T: Packed>(
    builder: &mut Builder,
    op: Binary,
    left: &[Term],
    right: &[Term],
) -> Option<Vec<Term>> {
    let kernel = kernel::<T>(op);
    let width = left.len();
    match (constant_values(left), constant_values(right)) {
        (_, Some(right)) => builder.emit([left], width, move |tile, [left], out| {
            kernel(Pair::ConstantRight(left, &right), tile.lanes, out)
        }),
        (Some(left), None) => builder.emit([right], width, move |tile, [right], out| {
            kernel(Pair::ConstantLeft(&left, right), tile.lanes, out)
        }),
        (None, None) => builder.emit([left, right], width, move |tile, [left, right], out| {
            kernel(Pair::Columns(left, right), tile.lanes, out)
        }),
    }
}

type BinaryKernel<T> = fn(Pair<'_, T>, usize, &mut [T]) -> Option<()>;

fn kernel<T: Packed>(op: Binary) -> BinaryKernel<T> {
    macro_rules! of {
        ($function:expr) => {
            |pair, lanes, out| {
                vectorized!(apply(pair, lanes, out, $function));
                Some(())
            }
        };
    }
    match op {
        Binary::Add => of!(|a, b| a + b),
        Binary::Sub => of!(|a, b| a - b),
        Binary::Mul => of!(|a, b| a * b),
        Binary::Div => of!(|a, b| a / b),
        Binary::Max => of!(max),
        Binary::Min => of!(min),
        Binary::Equal => of!(|a, b| flag(a == b)),
        Binary::NotEqual => of!(|a, b| flag(a != b)),
        Binary::Less => of!(|a, b| flag(a < b)),
        Binary::LessOrEqual => of!(|a, b| flag(a <= b)),
        Binary::Coalesce => of!(|a, b| if a.is_nan() { b } else { a }),
    }
}

#[inline(always)]
fn flag<T: Packed>(holds: bool) -> T {
    if holds { T::one() } else { T::zero() }
}

#[inline(always)]
pub(super) fn max<T: Packed>(a: T, b: T) -> T {
    if a.is_nan() | (a >= b) { a } else { b }
}

#[inline(always)]
pub(super) fn min<T: Packed>(a: T, b: T) -> T {
    if a.is_nan() | (a <= b) { a } else { b }
}

#[inline(always)]
fn apply<T: Copy>(pair: Pair<'_, T>, lanes: usize, out: &mut [T], function: impl Fn(T, T) -> T) {
    match pair {
        // Constants that are as many as the results, as in a tile of one row, pair up like columns below.
        Pair::ConstantRight(left, right) if right.len() < out.len() => {
            with_constants(left, right, lanes, out, function)
        }
        Pair::ConstantLeft(left, right) if left.len() < out.len() => {
            with_constants(right, left, lanes, out, |b, a| function(a, b))
        }
        Pair::Columns(left, right) | Pair::ConstantRight(left, right) | Pair::ConstantLeft(left, right) => {
            zip(left, right, out, function)
        }
    }
}

#[inline(always)]
fn zip<T: Copy>(left: &[T], right: &[T], out: &mut [T], function: impl Fn(T, T) -> T) {
    for (out, (left, right)) in out.iter_mut().zip(left.iter().zip(right)) {
        *out = function(*left, *right);
    }
}

/// Applies `function(value, constant)`, with one constant per column or a single one for all.
#[inline(always)]
fn with_constants<T: Copy>(
    values: &[T],
    constants: &[T],
    lanes: usize,
    out: &mut [T],
    function: impl Fn(T, T) -> T,
) {
    if let [constant] = *constants {
        return zip(values, values, out, |value, _| function(value, constant));
    }

    let values = values.as_chunks::<BLOCK>().0;
    let out = out.as_chunks_mut::<BLOCK>().0;
    let blocks = lanes / BLOCK;
    let mut column = 0;
    let mut end = blocks;
    for (block, (out, values)) in out.iter_mut().zip(values).enumerate() {
        if block == end {
            column += 1;
            end += blocks;
        }
        let mut result = *values;
        let constant = constants[column];
        result.iter_mut().for_each(|value| *value = function(*value, constant));
        *out = result;
    }
}

#[inline(always)]
fn select<T: Packed>([condition, yes, no]: [&[T]; 3], out: &mut [T]) {
    for ((out, &condition), (&yes, &no)) in out.iter_mut().zip(condition).zip(yes.iter().zip(no)) {
        *out = if condition == T::zero() { no } else { yes };
    }
}

#[inline(always)]
fn truncate<T: Packed>(values: &[T], [start, end]: [T; 2], out: &mut [T]) -> Option<()> {
    let mut is_within = true;
    for (out, &value) in out.iter_mut().zip(values) {
        is_within &= (start <= value) & (value < end);
        // Integers have no negative zero.
        *out = value.trunc() + T::zero();
    }
    is_within.then_some(())
}
