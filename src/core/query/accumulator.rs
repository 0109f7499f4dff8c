//! The state of one aggregate, such as `sum(amount)`, in one group of a query.
//!
//! Each primary [adds](Accumulator::add) the values of its rows to accumulators of its own. The node that
//! coordinates the query [merges](Accumulator::merge) them, and then [finishes](Accumulator::finish) each
//! into a value. So every state is mergeable, can be sent between nodes, and reports its memory, which the
//! query has to reserve.
//!
//! A single value is kept as a *tuple*: in the encoding of result rows, with its type.

use std::{cmp::Ordering, collections::BTreeSet};

use embergrid_base::row::{Kind, Scalar, tuple};
use embergrid_definitions::expr::{Aggregate, AggregateFunction};
use embergrid_types::{Error, Result, shown_name};
use serde::{Deserialize, Serialize};

use super::{
    moments::Moments,
    ordered::{First, Texts},
    percentile::Ordinals,
    quantiles::Quantiles,
    sorter::push_key,
    sum::{FloatSum, IntSum},
};

/// The memory of a distinct value beyond its bytes: its share of a tree node, and the allocator's rounding.
const DISTINCT_BYTES: usize = 64;
/// The memory of the first node of a set.
const ROOT_BYTES: usize = 320;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Accumulator {
    /// `count`.
    Count(i64),
    /// The values of an aggregate with `DISTINCT`. The same value may occur on several nodes, so the function
    /// is applied only at the end.
    Distinct(Distinct),
    /// `sum` or `avg` of integers.
    Ints { sum: IntSum, count: u64 },
    /// `sum` or `avg` of floats.
    Floats { sum: FloatSum, count: u64 },
    /// `min` or `max`. `best` is a tuple of one value, or empty before the first.
    Extreme { best: Vec<u8>, is_max: bool },
    /// The variance, and so the standard deviation.
    Moments(Moments),
    /// `approx_quantile`.
    Sketch(Quantiles),
    /// `median` and the other exact quantiles.
    Ordinals(Ordinals),
    /// The first value in some order, as for `arg_min`.
    First(First),
    /// `string_agg`.
    Texts(Texts),
}

/// A set of values, each as a tuple.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Distinct {
    values: BTreeSet<Vec<u8>>,
    /// An estimate of the memory of the values.
    bytes: usize,
}

impl Distinct {
    fn insert(&mut self, value: Vec<u8>) {
        let bytes = value.len() + DISTINCT_BYTES;
        if self.values.insert(value) {
            self.bytes += bytes;
        }
    }

    /// Moves the values to an accumulator of the aggregate's function.
    fn accumulate(self, aggregate: &Aggregate) -> Result<Accumulator> {
        if aggregate.function == AggregateFunction::Count {
            return Ok(Accumulator::Count(self.values.len() as i64));
        }

        let mut accumulator = Accumulator::of_function(aggregate);
        let mut sort_key = Vec::new();
        for encoded in self.values {
            let value = decode(&encoded)?;

            // With `DISTINCT`, an aggregate can be ordered only by its own value, so that gives the sort key.
            sort_key.clear();
            if let Some((_, direction)) = aggregate.order.first() {
                push_key(&mut sort_key, value.into(), *direction);
            }
            accumulator.add(value, &sort_key)?;
        }
        Ok(accumulator)
    }
}

impl Accumulator {
    pub(super) fn new(aggregate: &Aggregate) -> Self {
        if aggregate.is_distinct {
            Accumulator::Distinct(Distinct::default())
        } else {
            Self::of_function(aggregate)
        }
    }

    /// The empty state of the aggregate's function, regardless of `DISTINCT`.
    fn of_function(aggregate: &Aggregate) -> Self {
        match aggregate.function {
            AggregateFunction::Count => Accumulator::Count(0),
            AggregateFunction::Sum | AggregateFunction::Avg => match aggregate.argument.kind() {
                Some(Kind::I64) => Accumulator::Ints { sum: IntSum::default(), count: 0 },
                _ => Accumulator::Floats { sum: FloatSum::default(), count: 0 },
            },
            AggregateFunction::Min => Accumulator::Extreme { best: Vec::new(), is_max: false },
            AggregateFunction::Max => Accumulator::Extreme { best: Vec::new(), is_max: true },
            AggregateFunction::Variance { .. } => Accumulator::Moments(Moments::default()),
            AggregateFunction::ApproxQuantile(_) => Accumulator::Sketch(Quantiles::default()),
            AggregateFunction::Percentile(_) => Accumulator::Ordinals(Ordinals::default()),
            AggregateFunction::First => Accumulator::First(First::default()),
            AggregateFunction::Join(_) => Accumulator::Texts(Texts::default()),
        }
    }

    /// The cost of one call of [`add`](Self::add), in *steps*: the unit of work by which a query limits the
    /// time that it runs without yielding.
    pub(super) fn steps(&self) -> u64 {
        match self {
            Accumulator::Distinct(_) | Accumulator::Texts(_) => 200,
            Accumulator::Sketch(_) | Accumulator::First(_) => 50,
            _ => 10,
        }
    }

    /// Adds a value, which is not NaN. Nulls are skipped. `sort_key` is the value's place in the order of the
    /// aggregate, if that has one.
    ///
    /// Counts and sums take a few instructions, so they are inlined into the loop over a batch.
    #[inline(always)]
    pub(super) fn add(&mut self, value: Scalar<'_>, sort_key: &[u8]) -> Result<()> {
        match (self, value) {
            (_, Scalar::Null) => {}
            (Accumulator::Count(count), _) => *count += 1,
            (Accumulator::Ints { sum, count }, Scalar::I64(term)) => {
                sum.add(term);
                *count += 1;
            }
            (Accumulator::Floats { sum, count }, Scalar::F64(term)) => {
                sum.add(term);
                *count += 1;
            }
            (this, value) => return this.add_to_other(value, sort_key),
        }
        Ok(())
    }

    /// Adds a value that is not null to an aggregate that is neither a count nor a sum.
    fn add_to_other(&mut self, value: Scalar<'_>, sort_key: &[u8]) -> Result<()> {
        match (self, value) {
            (Accumulator::Distinct(set), _) => set.insert(encode(value)),
            (Accumulator::Extreme { best, is_max }, _) => {
                let better = if *is_max { Ordering::Greater } else { Ordering::Less };
                if best.is_empty() || compare(value, best)? == better {
                    *best = encode(value);
                }
            }
            (Accumulator::Moments(moments), _) => moments.add(value.as_f64().ok_or_else(mismatch)?),
            (Accumulator::Sketch(sketch), _) => sketch.add(value.as_f64().ok_or_else(mismatch)?),
            (Accumulator::Ordinals(ordinals), _) => ordinals.add(value).ok_or_else(mismatch)?,
            (Accumulator::First(first), _) => first.add(sort_key, || encode(value)),
            (Accumulator::Texts(texts), Scalar::Str(text)) => texts.add(sort_key, text)?,
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Adds the state of the same aggregate for other rows.
    pub(super) fn merge(&mut self, other: Accumulator) -> Result<()> {
        match (self, other) {
            (Accumulator::Count(count), Accumulator::Count(more)) => *count += more,
            (Accumulator::Distinct(set), Accumulator::Distinct(more)) => {
                for value in more.values {
                    set.insert(value);
                }
            }
            (Accumulator::Ints { sum, count }, Accumulator::Ints { sum: other, count: more }) => {
                sum.merge(other);
                *count += more;
            }
            (Accumulator::Floats { sum, count }, Accumulator::Floats { sum: other, count: more }) => {
                sum.merge(other);
                *count += more;
            }
            (this @ Accumulator::Extreme { .. }, Accumulator::Extreme { best, .. }) => {
                this.add(decode(&best)?, &[])?
            }
            (Accumulator::Moments(moments), Accumulator::Moments(more)) => moments.merge(more),
            (Accumulator::Sketch(sketch), Accumulator::Sketch(more)) => sketch.merge(more),
            (Accumulator::Ordinals(ordinals), Accumulator::Ordinals(more)) => ordinals.merge(more),
            (Accumulator::First(first), Accumulator::First(more)) => first.merge(more),
            (Accumulator::Texts(texts), Accumulator::Texts(more)) => texts.merge(more)?,
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Appends the value of the aggregate to a tuple. Fails if a sum of integers overflows, or a text gets
    /// too long.
    pub(super) fn finish(self, aggregate: &Aggregate, out: &mut Vec<u8>) -> Result<()> {
        use AggregateFunction::{ApproxQuantile, Avg, Join, Percentile, Variance};
        let float = |number: Option<f64>| number.map_or(Scalar::Null, Scalar::F64);
        let mut push = |value: Scalar<'_>| tuple::push(out, value);

        match (self, &aggregate.function) {
            (Accumulator::Distinct(set), _) => set.accumulate(aggregate)?.finish(aggregate, out)?,
            (Accumulator::Count(count), _) => push(Scalar::I64(count)),
            // In SQL, the sum of no values is null, and not 0.
            (Accumulator::Ints { count: 0, .. } | Accumulator::Floats { count: 0, .. }, _) => {
                push(Scalar::Null)
            }
            (Accumulator::Ints { sum, count }, Avg) => push(Scalar::F64(sum.total() as f64 / count as f64)),
            (Accumulator::Floats { sum, count }, Avg) => push(Scalar::F64(sum.total() / count as f64)),
            (Accumulator::Ints { sum, .. }, _) => {
                let total = i64::try_from(sum.total()).map_err(|_| overflow(aggregate))?;
                push(Scalar::I64(total))
            }
            (Accumulator::Floats { sum, .. }, _) => push(Scalar::F64(sum.total())),
            (Accumulator::Extreme { best, .. }, _) => push(decode(&best)?),
            (Accumulator::Moments(moments), Variance { is_sample }) => {
                push(float(moments.variance(*is_sample)))
            }
            (Accumulator::Sketch(sketch), ApproxQuantile(fraction)) => {
                push(float(sketch.quantile(*fraction)))
            }
            (Accumulator::Ordinals(ordinals), Percentile(percentile)) => {
                push(ordinals.finish(*percentile, aggregate.argument.kind()))
            }
            (Accumulator::First(first), _) => push(decode(first.value())?),
            (Accumulator::Texts(texts), Join(separator)) => {
                let joined = texts.join(separator)?;
                push(joined.as_deref().map_or(Scalar::Null, Scalar::Str));
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Its memory on the heap, in bytes.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        match self {
            Accumulator::Count(_)
            | Accumulator::Ints { .. }
            | Accumulator::Floats { .. }
            | Accumulator::Moments(_) => 0,
            Accumulator::Distinct(set) => ROOT_BYTES + set.bytes,
            Accumulator::Extreme { best, .. } => best.capacity(),
            Accumulator::Sketch(sketch) => sketch.bytes(),
            Accumulator::Ordinals(ordinals) => ordinals.bytes(),
            Accumulator::First(first) => first.bytes(),
            Accumulator::Texts(texts) => texts.bytes(),
        }
    }
}

/// Encodes a value as a tuple.
fn encode(value: Scalar<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(16);
    tuple::push(&mut bytes, value);
    bytes
}

/// Decodes a tuple of one value. An empty tuple gives null.
fn decode(mut bytes: &[u8]) -> Result<Scalar<'_>> {
    if bytes.is_empty() { Ok(Scalar::Null) } else { tuple::take(&mut bytes) }
}

/// Compares a value with an encoded one of the same type.
fn compare(value: Scalar<'_>, other: &[u8]) -> Result<Ordering> {
    // A text is compared as bytes, without decoding it. Decoding checks its UTF-8, and if the maximum so far
    // is a long text, that would be unbounded work for every row.
    if let Scalar::Str(text) = value {
        let other_text = other.get(tuple::VARIABLE_HEAD_BYTES..).ok_or_else(mismatch)?;
        return Ok(text.as_bytes().cmp(other_text));
    }

    Ok(match (value, decode(other)?) {
        (Scalar::Bool(a), Scalar::Bool(b)) => a.cmp(&b),
        (Scalar::I64(a), Scalar::I64(b)) => a.cmp(&b),
        (Scalar::F64(a), Scalar::F64(b)) => a.total_cmp(&b),
        (Scalar::Bytes(a), Scalar::Bytes(b)) => a.cmp(b),
        (Scalar::Timestamp(a), Scalar::Timestamp(b)) => a.cmp(&b),
        _ => return Err(mismatch()),
    })
}

fn overflow(aggregate: &Aggregate) -> Error {
    Error::invalid(format!("in `{}` a sum of integers overflows", shown_name(aggregate.argument.text())))
        .hint("sum floats instead: sum(CAST(x AS DOUBLE))")
}

fn mismatch() -> Error {
    Error::internal("an aggregate got a value of another type than it was compiled for")
}
