//! The mergeable state of one aggregate in one group.

use std::{cmp::Ordering, collections::BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    quantiles::Quantiles,
    sum::{FloatSum, IntSum},
};
use crate::expr::{Aggregate, AggregateFunction};
use embergrid_base::{
    row::{Kind, Scalar, tuple},
    types::{Error, Result, shown_name},
};

/// The memory of a distinct value beside its bytes: its share of a tree node, and the allocator's rounding.
const DISTINCT_BYTES: usize = 64;
/// The memory of the first node of a set.
const ROOT_BYTES: usize = 320;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Accumulator {
    Count(i64),
    Distinct(Distinct),
    Ints {
        sum: IntSum,
        count: u64,
    },
    Floats {
        sum: FloatSum,
        count: u64,
    },
    /// `best` is a tuple of one value, or empty.
    Extreme {
        best: Vec<u8>,
        is_max: bool,
    },
    Quantile {
        sketch: Quantiles,
        fraction: f64,
    },
}

/// A set of tuples of one value.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Distinct {
    values: BTreeSet<Vec<u8>>,
    bytes: usize,
}

impl Distinct {
    fn insert(&mut self, value: Vec<u8>) {
        let bytes = value.len() + DISTINCT_BYTES;
        if self.values.insert(value) {
            self.bytes += bytes;
        }
    }
}

impl Accumulator {
    pub(super) fn new(aggregate: &Aggregate) -> Self {
        match aggregate.function {
            AggregateFunction::Count => Accumulator::Count(0),
            AggregateFunction::CountDistinct => Accumulator::Distinct(Distinct::default()),
            AggregateFunction::Sum | AggregateFunction::Avg => match aggregate.argument.kind() {
                Some(Kind::I64) => Accumulator::Ints { sum: IntSum::default(), count: 0 },
                _ => Accumulator::Floats { sum: FloatSum::default(), count: 0 },
            },
            AggregateFunction::Min => Accumulator::Extreme { best: Vec::new(), is_max: false },
            AggregateFunction::Max => Accumulator::Extreme { best: Vec::new(), is_max: true },
            AggregateFunction::Quantile(fraction) => {
                Accumulator::Quantile { sketch: Quantiles::default(), fraction }
            }
        }
    }

    /// The steps that [`add`](Self::add) takes.
    pub(super) fn steps(&self) -> u64 {
        match self {
            Accumulator::Distinct(_) => 200,
            Accumulator::Quantile { .. } => 50,
            _ => 10,
        }
    }

    /// Adds a value, which is not NaN.
    #[inline]
    pub(super) fn add(&mut self, value: Scalar<'_>) -> Result<()> {
        match (self, value) {
            (_, Scalar::Null) => {}
            (Accumulator::Count(count), _) => *count += 1,
            (Accumulator::Distinct(set), _) => set.insert(encoded(value)),
            (Accumulator::Ints { sum, count }, Scalar::I64(term)) => {
                sum.add(term);
                *count += 1;
            }
            (Accumulator::Floats { sum, count }, Scalar::F64(term)) => {
                sum.add(term);
                *count += 1;
            }
            (Accumulator::Extreme { best, is_max }, _) => {
                let better = if *is_max { Ordering::Greater } else { Ordering::Less };
                if best.is_empty() || compare(value, best)? == better {
                    *best = encoded(value);
                }
            }
            (Accumulator::Quantile { sketch, .. }, _) => sketch.add(value.as_f64().ok_or_else(mismatch)?),
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    pub(super) fn merge(&mut self, other: Accumulator) -> Result<()> {
        match (self, other) {
            (Accumulator::Count(count), Accumulator::Count(more)) => *count += more,
            (Accumulator::Distinct(set), Accumulator::Distinct(more)) => {
                more.values.into_iter().for_each(|value| set.insert(value));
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
                this.add(decoded(&best)?)?
            }
            (Accumulator::Quantile { sketch, .. }, Accumulator::Quantile { sketch: more, .. }) => {
                sketch.merge(more)
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// The value of the aggregate. Fails if a sum of integers overflows.
    pub(super) fn finish(&self, aggregate: &Aggregate) -> Result<Scalar<'_>> {
        let is_mean = aggregate.function == AggregateFunction::Avg;
        Ok(match self {
            Accumulator::Count(count) => Scalar::I64(*count),
            Accumulator::Distinct(set) => Scalar::I64(set.values.len() as i64),
            Accumulator::Ints { count: 0, .. } | Accumulator::Floats { count: 0, .. } => Scalar::Null,
            Accumulator::Ints { sum, count } if is_mean => Scalar::F64(sum.total() as f64 / *count as f64),
            Accumulator::Floats { sum, count } if is_mean => Scalar::F64(sum.total() / *count as f64),
            Accumulator::Ints { sum, .. } => Scalar::I64(sum.total().try_into().map_err(|_| {
                Error::invalid(format!(
                    "in `{}` a sum of integers overflows",
                    shown_name(aggregate.argument.text())
                ))
                .hint("sum floats instead: sum(CAST(x AS DOUBLE))")
            })?),
            Accumulator::Floats { sum, .. } => Scalar::F64(sum.total()),
            Accumulator::Extreme { best, .. } => decoded(best)?,
            Accumulator::Quantile { sketch, fraction } => {
                sketch.quantile(*fraction).map_or(Scalar::Null, Scalar::F64)
            }
        })
    }

    /// Its memory on the heap.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        match self {
            Accumulator::Count(_) | Accumulator::Ints { .. } | Accumulator::Floats { .. } => 0,
            Accumulator::Distinct(set) => ROOT_BYTES + set.bytes,
            Accumulator::Extreme { best, .. } => best.capacity(),
            Accumulator::Quantile { sketch, .. } => sketch.bytes(),
        }
    }
}

fn encoded(value: Scalar<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(16);
    tuple::push(&mut bytes, value);
    bytes
}

fn decoded(mut bytes: &[u8]) -> Result<Scalar<'_>> {
    if bytes.is_empty() { Ok(Scalar::Null) } else { tuple::take(&mut bytes) }
}

/// Compares a value with an encoded one. A text is not decoded: checking a long one for each row would be unbounded work.
fn compare(value: Scalar<'_>, other: &[u8]) -> Result<Ordering> {
    if let Scalar::Str(text) = value {
        return Ok(text.as_bytes().cmp(other.get(tuple::VARIABLE_HEAD_BYTES..).ok_or_else(mismatch)?));
    }
    Ok(match (value, decoded(other)?) {
        (Scalar::Bool(a), Scalar::Bool(b)) => a.cmp(&b),
        (Scalar::I64(a), Scalar::I64(b)) => a.cmp(&b),
        (Scalar::F64(a), Scalar::F64(b)) => a.total_cmp(&b),
        (Scalar::Bytes(a), Scalar::Bytes(b)) => a.cmp(b),
        (Scalar::Timestamp(a), Scalar::Timestamp(b)) => a.cmp(&b),
        _ => return Err(mismatch()),
    })
}

fn mismatch() -> Error {
    Error::internal("an aggregate got a value of another type than it was compiled for")
}
