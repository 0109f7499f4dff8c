//! The read set of a binding: the columns that its scores depend on.

use std::ops::RangeInclusive;

use super::{Compiled, compiled::InputPlan};
use crate::catalog::Binding;
use embergrid_base::row::{RowRef, Schema};

/// The columns that a binding reads, each with the versions of the model that read it.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadSet(Vec<(usize, RangeInclusive<u32>)>);

impl ReadSet {
    /// Adds columns that these versions of the model read.
    pub(super) fn add(&mut self, columns: impl IntoIterator<Item = usize>, versions: &RangeInclusive<u32>) {
        self.0.extend(columns.into_iter().map(|column| (column, versions.clone())));
    }

    /// Whether two rows are identical in every column whose versions `counts` accepts.
    pub(super) fn is_same(
        &self,
        counts: impl Fn(&RangeInclusive<u32>) -> bool,
        a: RowRef<'_>,
        b: RowRef<'_>,
    ) -> bool {
        let mut reads = self.0.iter().filter(|(_, versions)| counts(versions));
        reads.all(|(column, _)| a.value(*column).is_identical(b.value(*column)))
    }
}

/// The columns that the binding reads now, or has read with another version of its model.
pub(super) fn plan(binding: &Binding, inputs: &[InputPlan], schema: &Schema) -> ReadSet {
    let mut former = binding.read_by.clone();
    let mut reads = ReadSet::default();
    for feature in inputs.iter().flat_map(|input| &input.features) {
        let Some(versions) = former.remove(&*feature.name) else { continue };
        reads.add(feature.source.columns(), &versions);
    }
    // Only features of the present version can have an expression, so the others were columns.
    for (name, versions) in &former {
        reads.add(schema.column(name), versions);
    }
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
        self.reads.is_same(counts, a, b)
    }
}
