//! A score stays for as long as the values that it was computed from (protocol rule 57), and so does a decision (rule 78).

use std::ops::RangeInclusive;

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, Scalar, with_scores},
    types::{BindingId, Key, Result},
};
use smallvec::SmallVec;

use crate::{
    binding::{Compiled, Decider, Mode},
    enrich::Incident,
    partition::{MapView, Op},
    store::{Lineage, Parts, Record},
};

/// The scores and decisions that a write takes over from the row that it replaces.
#[derive(Debug, Default)]
pub(crate) struct KeptScores {
    /// The columns whose values are kept.
    columns: SmallVec<[usize; 4]>,
    /// The ids in the old row's lineage that are kept. Some may be those of former definitions.
    lineage: SmallVec<[BindingId; 2]>,
    /// The bindings that are not to score the row.
    pub(crate) bindings: SmallVec<[BindingId; 2]>,
    /// The bindings that are not to decide it.
    pub(crate) decided: SmallVec<[BindingId; 2]>,
}

impl KeptScores {
    /// The scores of `old` whose inputs are the same in the packed row `new`. A refusal is kept like a score, and so are the
    /// nulls of a row that is older than a binding. But the client of a put expects the scores that the row lacks.
    pub(crate) fn find(map: &MapView, old: &Record, new: &[u8], op: &Op) -> Self {
        let (mut kept, is_put) = (KeptScores::default(), matches!(op, Op::Put { .. }));
        let Some(schema) = map.map.schema().filter(|_| !Mutant::RescoresEveryWrite.is_on()) else {
            return kept;
        };
        let (Ok(before), Ok(after)) = (RowRef::trusted(schema, old.value()), RowRef::trusted(schema, new))
        else {
            return kept;
        };
        let redecided = kept.keep_decisions(map, old, before, after, op);
        for from in old.lineage() {
            let Some(binding) = map.bindings.iter().find(|binding| settles(binding, from)) else { continue };
            if redecided.contains(&binding.id) || (is_put && is_lacking(map, binding, from)) {
                continue;
            }
            if still_holds(binding, from, before, after) || Mutant::KeepsStaleScores.is_on() {
                kept.columns.extend(binding.columns_under(from.binding));
                kept.lineage.push(from.binding);
                kept.bindings.push(binding.id);
            }
        }
        let stay_null = map.bindings.iter().filter(|binding| {
            !is_put
                && !redecided.contains(&binding.id)
                && is_blank(binding, old, before)
                && !is_settled(binding, old)
                && binding.reads_same(|versions| versions.contains(&binding.model.version), before, after)
        });
        kept.bindings.extend(stay_null.map(|binding| binding.id));
        kept.keep_reasons(map);
        kept
    }

    /// Keeps the reasons of the bindings whose scores or decisions are kept (rule 79).
    fn keep_reasons(&mut self, map: &MapView) {
        let kept = self.bindings.iter().chain(self.decided.iter().filter(|id| !self.bindings.contains(id)));
        let columns = kept.filter_map(|binding| map.reasons_column(*binding));
        self.columns.extend(columns);
    }

    /// Keeps the decisions whose inputs are unchanged, and their nulls unless a live put expects a decision. Returns the bindings
    /// that decide again: they also score again, so that one revision makes both.
    fn keep_decisions(
        &mut self,
        map: &MapView,
        old: &Record,
        before: RowRef<'_>,
        after: RowRef<'_>,
        op: &Op,
    ) -> SmallVec<[BindingId; 2]> {
        let is_history = op.is_history();
        let mut redecided = SmallVec::new();
        for decider in &map.deciders {
            let is_expected = matches!(op, Op::Put { .. }) && !is_history && before.is_null(decider.column);
            if !is_expected && has_same_inputs(map, decider, old, before, after) {
                if !Mutant::DecidesEveryWrite.is_on() {
                    self.columns.extend(decider.columns());
                    self.decided.push(decider.binding);
                }
            } else if !is_history {
                redecided.push(decider.binding);
            }
        }
        redecided
    }

    /// The kept values of the old row, by column.
    pub(crate) fn values<'a>(
        &self,
        map: &'a MapView,
        old: Option<&'a Record>,
    ) -> Result<Vec<(usize, Scalar<'a>)>> {
        let Some((old, schema)) = old.filter(|_| !self.columns.is_empty()).zip(map.map.schema()) else {
            return Ok(Vec::new());
        };
        let row = RowRef::trusted(schema, old.value())?;
        Ok(self.columns.iter().map(|column| (*column, row.value(*column))).collect())
    }

    /// The kept lineage of the old row. A score names the version of the row that it was computed for.
    pub(crate) fn lineage<'a>(&self, old: Option<&'a Record>) -> SmallVec<[Lineage<'a>; 2]> {
        let Some(old) = old.filter(|_| !self.lineage.is_empty()) else { return SmallVec::new() };
        let keep = |from: Lineage<'a>| {
            let kept_from = from.kept_from.or(Some(old.row_version())).filter(|_| !from.is_refused());
            Lineage { kept_from, ..from }
        };
        old.lineage().filter(|from| self.lineage.contains(&from.binding)).map(keep).collect()
    }

    /// Whether the scores of this binding are kept.
    pub(crate) fn contains(&self, binding: BindingId) -> bool {
        self.bindings.contains(&binding)
    }
}

/// Whether the rows are the same in what the rules read, and in the inputs of the binding's own scores and of those that the
/// rules read. It does not matter whether these scores have come since.
fn has_same_inputs(
    map: &MapView,
    decider: &Decider,
    old: &Record,
    before: RowRef<'_>,
    after: RowRef<'_>,
) -> bool {
    let mut read = map.bindings.iter().filter(|binding| {
        binding.id == decider.binding
            || binding.outputs.iter().any(|output| decider.scores.contains(&output.column))
    });
    decider.inputs.iter().all(|column| before.value(*column).is_identical(after.value(*column)))
        && read.all(|binding| {
            match old.lineage().find(|from| binding.has_had(from.binding) && !from.is_refused()) {
                Some(from) => still_holds(binding, from, before, after),
                None => {
                    binding.reads_same(|versions| versions.contains(&binding.model.version), before, after)
                }
            }
        })
}

/// Whether this lineage says that the row is owed no score of the binding. The refusal of a former definition says nothing.
fn settles(binding: &Compiled, from: Lineage<'_>) -> bool {
    from.binding == binding.id || (binding.has_had(from.binding) && !from.is_refused())
}

/// Whether the row has the scores of a binding or of a former definition, or the binding's refusal.
pub(crate) fn is_settled(binding: &Compiled, record: &Record) -> bool {
    record.lineage().any(|from| settles(binding, from))
}

/// Whether all columns of a binding are null in the row of this record, and no score is owed.
pub(crate) fn is_blank(binding: &Compiled, record: &Record, row: RowRef<'_>) -> bool {
    !record.unscored() && binding.outputs.iter().all(|output| row.is_null(output.column))
}

/// Whether a put is scored in spite of this lineage: that of a definition without one of the present outputs, or a refusal
/// where the put itself can be refused.
fn is_lacking(map: &MapView, binding: &Compiled, from: Lineage<'_>) -> bool {
    if from.is_refused() {
        return map.rolling.is_none() && binding.mode == Mode::Sync;
    }
    binding.former(from.binding).is_some_and(|former| !former.covers(binding))
}

/// Whether the rows are the same in what the binding reads now, and in what was read for the score with this lineage.
fn still_holds(binding: &Compiled, from: Lineage<'_>, before: RowRef<'_>, after: RowRef<'_>) -> bool {
    let former = binding.former(from.binding);
    // A refusal does not say which version has refused.
    let is_reader = |versions: &RangeInclusive<u32>| {
        from.is_refused()
            || versions.contains(&binding.model.version)
            || (former.is_none() && versions.contains(&from.model_version))
    };
    binding.reads_same(is_reader, before, after)
        && former.is_none_or(|former| former.reads_same(from.model_version, before, after))
}

/// The record with features that a backfill has computed. Computed columns follow them, and their errors go to `incidents`.
/// Scores that were computed from other values are void, and owed again.
pub(crate) fn with_features(
    map: &MapView,
    old: &Record,
    filled: &[u8],
    incidents: &mut Vec<Incident>,
) -> Result<Record> {
    let Some(schema) = map.map.schema() else { return Ok(old.clone()) };
    let computed =
        map.with_computed(&Key::from_packed(old.key())?, filled, |incident| incidents.push(incident));
    let filled = computed.as_deref().unwrap_or(filled);
    let (before, after) = (RowRef::trusted(schema, old.value())?, RowRef::trusted(schema, filled)?);
    let is_void = |from: &Lineage<'_>| {
        let Some(binding) = map.owner(from.binding) else { return false };
        let version = if from.is_refused() { binding.model.version } else { from.model_version };
        match binding.former(from.binding) {
            Some(former) => !former.reads_same(from.model_version, before, after),
            None => !binding.reads_same(|versions| versions.contains(&version), before, after),
        }
    };
    let voided: SmallVec<[BindingId; 2]> = old.lineage().filter(is_void).map(|from| from.binding).collect();
    if voided.is_empty() {
        return Ok(Record::new(&Parts { value: filled, ..old.parts() }));
    }
    let columns = voided.iter().filter_map(|id| Some(map.owner(*id)?.columns_under(*id))).flatten();
    let nulls: Vec<_> = columns.map(|column| (column, Scalar::Null)).collect();
    let value = with_scores(schema, filled, &nulls)?;
    let lineage = old.lineage().filter(|from| !voided.contains(&from.binding)).collect();
    Ok(Record::new(&Parts { value: &value, lineage, unscored: true, ..old.parts() }))
}
