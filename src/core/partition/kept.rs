//! A score stays for as long as the values that it was computed from (protocol rule 57).

use std::ops::RangeInclusive;

use smallvec::SmallVec;

use super::MapView;
use crate::{
    binding::Compiled,
    store::{Lineage, Parts, Record},
};
use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, Scalar, with_scores},
    types::{BindingId, Result},
};

/// The scores that a write takes over from the row that it replaces.
#[derive(Debug, Default)]
pub(super) struct KeptScores<'a> {
    /// By score column.
    pub(super) values: Vec<(usize, Scalar<'a>)>,
    pub(super) lineage: Vec<Lineage<'a>>,
}

impl<'a> KeptScores<'a> {
    /// The scores of `old` whose inputs are the same in the packed row `new`. A refusal is kept like a score.
    pub(super) fn find(map: &'a MapView, old: &'a Record, new: &[u8]) -> Self {
        let mut kept = KeptScores::default();
        let Some(schema) = map.map.schema() else { return kept };
        let (Ok(before), Ok(after)) = (RowRef::trusted(schema, old.value()), RowRef::trusted(schema, new))
        else {
            return kept;
        };
        for from in old.lineage().filter(|_| !Mutant::RescoresEveryWrite.is_on()) {
            let Some(binding) = map.binding(from.binding) else { continue };
            // A refusal does not say which version has refused.
            let is_reader = |versions: &RangeInclusive<u32>| {
                from.is_refused()
                    || versions.contains(&binding.model.version)
                    || versions.contains(&from.model_version)
            };
            if binding.reads_same(is_reader, before, after) || Mutant::KeepsStaleScores.is_on() {
                kept.values.extend(
                    binding.outputs.iter().map(|output| (output.column, before.value(output.column))),
                );
                let kept_from = from.kept_from.or(Some(old.row_version())).filter(|_| !from.is_refused());
                kept.lineage.push(Lineage { kept_from, ..from });
            }
        }
        kept
    }

    /// Whether the scores of this binding are kept.
    pub(super) fn contains(&self, binding: BindingId) -> bool {
        self.lineage.iter().any(|from| from.binding == binding)
    }
}

/// The record with features that a backfill has computed. Scores that were computed without them are void, and owed again.
pub(super) fn with_features(map: &MapView, old: &Record, filled: &[u8]) -> Result<Record> {
    let Some(schema) = map.map.schema() else { return Ok(old.clone()) };
    let (before, after) = (RowRef::trusted(schema, old.value())?, RowRef::trusted(schema, filled)?);
    let voided = |from: Lineage<'_>| {
        let binding = map.binding(from.binding)?;
        let version = if from.is_refused() { binding.model.version } else { from.model_version };
        (!binding.reads_same(|versions| versions.contains(&version), before, after)).then_some(&**binding)
    };
    let voided: SmallVec<[&Compiled; 2]> = old.lineage().filter_map(voided).collect();
    if voided.is_empty() {
        return Ok(Record::new(&Parts { value: filled, ..old.parts() }));
    }
    let outputs = voided.iter().flat_map(|binding| &binding.outputs);
    let nulls: Vec<_> = outputs.map(|output| (output.column, Scalar::Null)).collect();
    let value = with_scores(schema, filled, &nulls)?;
    let lineage =
        old.lineage().filter(|from| voided.iter().all(|binding| binding.id != from.binding)).collect();
    Ok(Record::new(&Parts { value: &value, lineage, unscored: true, ..old.parts() }))
}
