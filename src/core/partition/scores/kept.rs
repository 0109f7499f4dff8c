//! A score stays for as long as the values that it was computed from (protocol rule 57), or the decision that
//! rests on it (rule 78).

use std::sync::Arc;

use embergrid_api::{report::reasons::StoredReasons, resource::binding::Mode};
use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar},
};
use embergrid_types::{BindingId, Result};
use smallvec::SmallVec;

use super::{
    overwrite::{Overwrite, score_reads, was_read},
    requests::ScoreSet,
};
use crate::{
    binding::{Compiled, Decider},
    partition::{draft::Draft, view::MapView},
    store::{Lineage, Record},
};

/// The scores and decisions that a write takes over from the row that it replaces.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeptScores {
    /// The columns whose values are kept.
    columns: SmallVec<[usize; 4]>,
    /// Those of them whose inputs the write changes.
    stale: SmallVec<[usize; 2]>,
    /// The ids in the old row's lineage that are kept. Some may be those of former definitions.
    lineage: SmallVec<[BindingId; 2]>,
    /// The bindings that are not to score the row.
    pub(crate) bindings: SmallVec<[BindingId; 2]>,
    /// The bindings that are not to decide it.
    pub(crate) decided: SmallVec<[BindingId; 2]>,
    /// Whether the row keeps a decision, also one of rules that are gone.
    pub(crate) has_decision: bool,
}

/// The inputs of `keep_scores`: what a write has changed, and its decisions.
struct Keeping<'a, 'w> {
    write: &'a Overwrite<'w>,
    stable: &'a MapView,
    computed: &'a ScoreSet,
    /// The rules that decide the row again.
    redecided: &'a [&'a Arc<Decider>],
    /// The bindings that score again for a later one, although their inputs are the same.
    renewed: SmallVec<[BindingId; 2]>,
}

impl KeptScores {
    /// All scores and decisions of a stored event. A correction makes those stale whose inputs it changes.
    pub(crate) fn of_event(write: &Overwrite<'_>) -> Self {
        let Overwrite { map, old, before, .. } = *write;
        let schema = before.schema().columns();
        let mut kept = KeptScores {
            columns: (0..schema.len()).filter(|column| schema[*column].is_score).collect(),
            stale: SmallVec::new(),
            lineage: old.lineage().map(|from| from.binding).collect(),
            bindings: map.bindings.iter().map(|binding| binding.id).collect(),
            decided: map.deciders.iter().map(|decider| decider.binding).collect(),
            has_decision: true,
        };

        // Filling in a column that the row predates changes no input: no score has read it.
        let is_corrected = write.changed_columns().any(|column| !before.lacks(column));
        if !is_corrected {
            return kept;
        }

        for binding in &map.bindings {
            let from = write.score_of(binding);
            if was_read(binding, from, |column| write.changes(column)) {
                kept.stale.extend(binding.columns_under(from.map_or(binding.id, |from| from.binding)));
                kept.stale.extend(binding.reasons.as_ref().map(|plan| plan.column));
            }
        }
        kept.stale.extend(retired_scores(write));
        kept.mark_stale_decisions(write);
        kept.stale.retain(|column| !before.is_null(*column));
        kept
    }

    /// The decisions that a write to a state map does not make again, the scores behind them, and the other
    /// scores whose inputs are the same. `stable` is the stable view of the map, and `computed` has the
    /// scores that the write has got so far.
    pub(crate) fn find(write: &Overwrite<'_>, stable: &MapView, computed: &ScoreSet) -> Self {
        let mut kept = KeptScores::default();
        let map = write.map;
        if Mutant::RescoresEveryWrite.is_on() {
            return kept;
        }
        let redecided: SmallVec<[_; 2]> =
            map.deciders.iter().filter(|decider| write.decides_again(decider)).collect();
        let is_redecided = |id: BindingId| redecided.iter().any(|decider| decider.binding == id);
        for decider in map
            .deciders
            .iter()
            .filter(|decider| !is_redecided(decider.binding) && !Mutant::DecidesEveryWrite.is_on())
        {
            kept.columns.extend(decider.columns());
            kept.decided.push(decider.binding);
        }
        kept.has_decision =
            kept.decided_before(write) || (redecided.is_empty() && keeps_retired_decision(write));
        let mut keeping =
            Keeping { write, stable, computed, redecided: &redecided, renewed: SmallVec::new() };
        let mut kept = loop {
            let mut attempt = kept.clone();
            let wanted = attempt.keep_scores(&keeping);
            if wanted.iter().all(|id| keeping.renewed.contains(id)) {
                break attempt;
            }
            keeping.renewed.extend(wanted);
        };
        if kept.has_decision {
            kept.mark_stale_decisions(write);
            kept.keep_retired(write);
        }
        kept
    }

    /// Keeps scores and reasons. Returns the bindings whose kept scores a later one needs, and cannot read
    /// (rule 102).
    fn keep_scores(&mut self, keeping: &Keeping<'_, '_>) -> SmallVec<[BindingId; 2]> {
        let Keeping { write, computed, redecided, .. } = *keeping;
        let mut wanted = SmallVec::new();
        // The columns of the earlier bindings that score again. To a later one they differ, whatever their
        // values will be.
        let mut replaced = SmallVec::<[usize; 4]>::new();
        for binding in &write.map.bindings {
            let differs = |at: usize| match write.before.schema().columns()[at].is_score {
                true if Mutant::KeepsLaterScores.is_on() => false,
                _ => replaced.contains(&at) || write.differs(at),
            };
            // A binding that decides again also scores again, so that one revision makes both.
            let is_redecided = redecided.iter().any(|decider| decider.binding == binding.id);
            if !is_redecided && !computed.has_passed_on_other(binding, write.before) {
                if self.has_decision
                    && write.map.is_behind_decision(binding, write.old)
                    && !redecided.iter().any(|decider| decider.reads_scores_of(binding))
                {
                    self.keep_decided_scores(write, binding, differs);
                } else if !keeping.renewed.contains(&binding.id) {
                    self.keep_valid_scores(write, binding, differs);
                }
            }
            if !self.contains(binding.id) && !binding.score_inputs.is_empty() {
                wanted.extend(self.keep_unscorable(keeping, binding));
            }
            if !is_redecided {
                self.keep_reasons(write, binding);
            }
            if !self.contains(binding.id) {
                replaced.extend(binding.outputs.iter().map(|output| output.column));
            }
        }
        wanted
    }

    /// Keeps a later binding from scoring if a kept input is absent or an outdated vector, and returns the
    /// binding of that input. The score that the row has stays as a stale one, as it does if a kept input is
    /// stale.
    fn keep_unscorable(&mut self, keeping: &Keeping<'_, '_>, binding: &Compiled) -> Option<BindingId> {
        let Keeping { write, stable, .. } = *keeping;
        let kept_inputs = || {
            let writer =
                |at: usize| write.map.bindings.iter().find(|it| it.fills(at) && self.contains(it.id));
            binding.score_inputs.iter().filter_map(move |at| Some((*at, writer(*at)?.id)))
        };
        let is_unusable =
            |at: usize| !self.columns.contains(&at) || stable.has_outdated_vector(write.old, at);
        let unusable = kept_inputs().find(|(at, _)| is_unusable(*at)).map(|(_, writer)| writer);
        let is_stale = kept_inputs().any(|(at, _)| self.stale.contains(&at) || write.before.is_stale(at));
        match write.score_of(binding) {
            Some(_) if unusable.is_some() || is_stale => self.keep_decided_scores(write, binding, |_| true),
            _ => self.bindings.extend(unusable.map(|_| binding.id)),
        }
        unusable
    }

    /// Whether the old row has a decision of one of the bindings that do not decide again.
    fn decided_before(&self, write: &Overwrite<'_>) -> bool {
        write
            .map
            .deciders
            .iter()
            .any(|decider| self.decided.contains(&decider.binding) && write.was_decided(decider))
    }

    /// Keeps the scores, decisions and reasons that no binding owns any more. Their inputs are unknown, so
    /// any change makes them stale.
    fn keep_retired(&mut self, write: &Overwrite<'_>) {
        for column in retired_scores(write) {
            self.columns.push(column);
            self.stale.extend(write.changed_columns().next().map(|_| column));
        }
        let orphans =
            write.old.lineage().filter(|from| from.is_decisive && write.map.owner(from.binding).is_none());
        self.lineage.extend(orphans.map(|from| from.binding));
    }

    /// Marks the kept decisions whose inputs or scores change: by a job, or for the new decision of another
    /// binding.
    fn mark_stale_decisions(&mut self, write: &Overwrite<'_>) {
        let is_changed =
            |at| !write.before.lacks(at) && (write.differs(at) || (!write.may_decide && write.changes(at)));
        for decider in write
            .map
            .deciders
            .iter()
            .filter(|decider| self.decided.contains(&decider.binding) && write.was_decided(decider))
        {
            let is_replaced = |binding: &Arc<Compiled>| {
                decider.reads_scores_of(binding)
                    && !self.contains(binding.id)
                    && write.score_of(binding).is_some()
            };
            if write.decision_reads(decider, is_changed) || write.map.bindings.iter().any(is_replaced) {
                self.stale.push(decider.column);
            }
        }
    }

    /// Keeps the scores behind a decision, also those of a binding that was deleted and made again.
    fn keep_decided_scores(
        &mut self,
        write: &Overwrite<'_>,
        binding: &Compiled,
        differs: impl Fn(usize) -> bool,
    ) {
        let from = write.score_of(binding);
        let columns = || binding.columns_under(from.map_or(binding.id, |from| from.binding));
        self.columns.extend(columns());
        if was_read(binding, from, differs) {
            self.stale.extend(columns());
        }
        self.lineage.extend(from.map(|from| from.binding));
        self.bindings.push(binding.id);
    }

    /// Keeps scores whose inputs are the same. A refusal is kept like a score, and so are the nulls of a row
    /// that is older than the binding. But the client of a put expects the scores that the row lacks.
    fn keep_valid_scores(
        &mut self,
        write: &Overwrite<'_>,
        binding: &Compiled,
        differs: impl Fn(usize) -> bool,
    ) {
        let from = write.old.lineage().find(|from| settles(binding, *from));
        if score_reads(binding, from, differs) && !Mutant::KeepsStaleScores.is_on() {
            return;
        }
        match from {
            Some(from) if write.is_put && is_lacking(binding, from) => {}
            Some(from) if binding.columns_under(from.binding).any(|at| write.before.is_stale(at)) => {}
            Some(from) => {
                self.columns.extend(binding.columns_under(from.binding));
                self.lineage.push(from.binding);
                self.bindings.push(binding.id);
            }
            None if !write.is_put && is_blank(binding, write.old, write.before) => {
                self.bindings.push(binding.id)
            }
            None => {}
        }
    }

    /// Keeps the reasons of a binding with its scores, or with its decision while their inputs are the same
    /// (rule 79).
    fn keep_reasons(&mut self, write: &Overwrite<'_>, binding: &Compiled) {
        let Some(column) =
            binding.reasons.as_ref().map(|plan| plan.column).filter(|at| !write.before.is_null(*at))
        else {
            return;
        };
        let is_stale =
            was_read(binding, write.score_of(binding), |at| write.changes(at) && write.differs(at));
        if self.contains(binding.id) || (self.decided.contains(&binding.id) && !is_stale) {
            self.columns.push(column);
            self.stale.extend(is_stale.then_some(column));
        }
    }

    /// Adds the kept values of the old row. Stale reasons lose the inputs that they quote, which may have
    /// been erased.
    pub(crate) fn fill_row(&self, map: &MapView, row: &mut Draft, old: Option<&Record>) -> Result<()> {
        let Some((old, schema)) = old.filter(|_| !self.columns.is_empty()).zip(map.map.schema()) else {
            return Ok(());
        };
        let old = RowRef::trusted(schema, old.value())?;
        let mut editor = Editor::new(schema, row)?;
        editor.copy(old, self.columns.iter().copied())?;
        editor.mark(self.stale.iter().copied());
        for &column in &self.stale {
            if let Some(stripped) = old.value(column).as_str().and_then(StoredReasons::without_values) {
                editor.set(column, Scalar::Str(&stripped))?;
            }
        }
        *row = editor.finish()?.into();
        Ok(())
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

/// The score columns in which the old row has a value that no binding owns.
fn retired_scores(write: &Overwrite<'_>) -> impl Iterator<Item = usize> {
    let Overwrite { map, old, before, .. } = *write;
    let is_owned = move |at: usize| {
        old.lineage()
            .filter_map(|from| Some(map.owner(from.binding)?.columns_under(from.binding)))
            .flatten()
            .any(|owned| owned == at)
    };
    map.retired
        .iter()
        .copied()
        .filter(move |at| before.schema().columns()[*at].is_score && !before.is_null(*at) && !is_owned(*at))
}

/// Whether the old row has a decision of rules that are gone, and the write is a label, a repeat or that of a
/// job.
fn keeps_retired_decision(write: &Overwrite<'_>) -> bool {
    write.map.retired_outcomes().iter().any(|at| !write.before.is_null(*at))
        && (!write.may_decide || write.changed_columns().next().is_none())
}

/// Whether this lineage says that the row is owed no score of the binding. The refusal of a former definition
/// says nothing.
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

/// Whether a put is scored in spite of this lineage: that of a definition without one of the present outputs,
/// or a refusal where the put itself can be refused.
fn is_lacking(binding: &Compiled, from: Lineage<'_>) -> bool {
    if from.is_refused() {
        return binding.mode == Mode::Sync;
    }
    binding.former(from.binding).is_some_and(|former| !former.covers(binding))
}
