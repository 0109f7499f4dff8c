//! The read set of a binding, which scores the rows of a map with a model: the columns that its stored scores
//! depend on.
//!
//! A write keeps a row's score unless it changes one of these columns (protocol rule 57). A score outlives
//! the model version that computed it, and versions may have different features. So the set records, for each
//! column, the versions that read it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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

    /// Whether a column that `is_among` accepts is read by a range of versions that `is_relevant` accepts.
    pub(super) fn has_any(
        &self,
        is_relevant: impl Fn(&RangeInclusive<u32>) -> bool,
        is_among: impl Fn(usize) -> bool,
    ) -> bool {
        self.0.iter().any(|(column, versions)| is_relevant(versions) && is_among(*column))
    }
}

/// The columns that the binding reads now, or has read with another version of its model.
pub(super) fn plan(binding: &Binding, inputs: &[InputPlan], schema: &Schema) -> ReadSet {
    let mut unresolved = binding.read_by.clone();
    let mut reads = ReadSet::default();
    for feature in inputs.iter().flat_map(|input| &input.features) {
        let Some(versions) = unresolved.remove(&*feature.name) else { continue };
        reads.add(feature.source.columns(), &versions);
    }

    // The remaining features are those of other versions. Only features of the present version can have an
    // expression, so each of these was read from the column of its name.
    for (name, versions) in &unresolved {
        reads.add(schema.column(name), versions);
    }
    reads
}

impl Compiled {
    /// Whether a column that `is_among` accepts is read by a range of model versions that `is_relevant`
    /// accepts.
    pub fn reads_any(
        &self,
        is_relevant: impl Fn(&RangeInclusive<u32>) -> bool,
        is_among: impl Fn(usize) -> bool,
    ) -> bool {
        self.reads.has_any(is_relevant, is_among)
    }
}
