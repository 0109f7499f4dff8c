//! The read set of a binding: the columns that its scores depend on.

use std::ops::RangeInclusive;

use super::{Compiled, compiled::InputPlan};
use crate::catalog::Binding;
use embergrid_base::row::{RowRef, Scalar, Schema};

/// A column, and the versions of the model that read it.
#[derive(Clone, Debug)]
pub(super) struct ColumnRead {
    column: usize,
    versions: RangeInclusive<u32>,
}

/// The columns that the binding reads now, or has read with another version of its model.
pub(super) fn plan(binding: &Binding, inputs: &[InputPlan], schema: &Schema) -> Vec<ColumnRead> {
    let mut former = binding.read_by.clone();
    let mut reads = Vec::new();
    for feature in inputs.iter().flat_map(|input| &input.features) {
        let Some(versions) = former.remove(&*feature.name) else { continue };
        let read = |column| ColumnRead { column, versions: versions.clone() };
        reads.extend(feature.source.columns().into_iter().map(read));
    }
    // Only features of the present version can have an expression, so the others were columns.
    let read = |(name, versions): (String, _)| Some(ColumnRead { column: schema.column(&name)?, versions });
    reads.extend(former.into_iter().filter_map(read));
    reads
}

impl Compiled {
    /// Whether two rows are identical in every column that counts, which is decided by the model versions that read it. Both
    /// rows must be read through the schema that the binding was compiled for.
    pub fn reads_same(
        &self,
        counts: impl Fn(&RangeInclusive<u32>) -> bool,
        a: RowRef<'_>,
        b: RowRef<'_>,
    ) -> bool {
        let mut reads = self.reads.iter().filter(|read| counts(&read.versions));
        reads.all(|read| is_identical(a.value(read.column), b.value(read.column)))
    }
}

/// Floats are compared by their bits: NaN is the same input as before, and -0 is another than 0.
pub(super) fn is_identical(a: Scalar<'_>, b: Scalar<'_>) -> bool {
    match (a, b) {
        (Scalar::F32(a), Scalar::F32(b)) => a.to_bits() == b.to_bits(),
        (Scalar::F64(a), Scalar::F64(b)) => a.to_bits() == b.to_bits(),
        (a, b) => a == b,
    }
}
