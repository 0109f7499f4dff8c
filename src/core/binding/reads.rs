//! The read set of a binding: the columns that its scores depend on.

use std::ops::RangeInclusive;

use embergrid_base::row::Schema;
use embergrid_catalog::Binding;

use super::{Compiled, compiled::InputPlan};

/// The columns that a binding reads, each with the versions of the model that read it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ReadSet(Vec<(usize, RangeInclusive<u32>)>);

impl ReadSet {
    /// Adds columns that these versions of the model read.
    pub(super) fn add(&mut self, columns: impl IntoIterator<Item = usize>, versions: &RangeInclusive<u32>) {
        self.0.extend(columns.into_iter().map(|column| (column, versions.clone())));
    }

    /// Whether it has one of some columns, with versions that `counts` accepts.
    pub(super) fn has_any(
        &self,
        counts: impl Fn(&RangeInclusive<u32>) -> bool,
        is_among: impl Fn(usize) -> bool,
    ) -> bool {
        self.0.iter().any(|(column, versions)| counts(versions) && is_among(*column))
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
    /// Whether one of some columns is read by model versions that `counts` accepts.
    pub fn reads_any(
        &self,
        counts: impl Fn(&RangeInclusive<u32>) -> bool,
        is_among: impl Fn(usize) -> bool,
    ) -> bool {
        self.reads.has_any(counts, is_among)
    }
}
