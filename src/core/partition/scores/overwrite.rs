//! The difference between a written row and the one that it replaces: which inputs of scores and decisions
//! change.

use std::{cell::OnceCell, ops::RangeInclusive};

use embergrid_base::row::RowRef;
use embergrid_definitions::{
    enrich::Section,
    expr::{Source, StepBudget},
};
use embergrid_types::{Key, KeyRef};

use crate::{
    binding::{Compiled, Decider},
    partition::view::MapView,
    store::{Lineage, Record},
};

/// A write over a stored row.
pub(crate) struct Overwrite<'a> {
    pub(crate) map: &'a MapView,
    pub(crate) old: &'a Record,
    pub(crate) before: RowRef<'a>,
    pub(crate) after: RowRef<'a>,
    /// Whether the writer has sent a whole row, and so expects the scores and decisions that the old one
    /// lacks.
    pub(crate) is_put: bool,
    /// False for history and most update jobs, which keep decisions whatever they change.
    pub(crate) may_decide: bool,
    /// Caches the derived columns that it [changes](Self::changes).
    pub(crate) affected: OnceCell<Vec<usize>>,
    /// Caches the score columns that it changes.
    pub(crate) affected_scores: OnceCell<Vec<usize>>,
    /// Caches the score columns that [differ](Self::differs).
    pub(crate) differing_scores: OnceCell<Vec<usize>>,
}

impl<'a> Overwrite<'a> {
    /// Whether a column has another value. The new row has no scores yet, so a score differs if one of its
    /// inputs does.
    #[inline]
    pub(crate) fn differs(&self, column: usize) -> bool {
        if !self.is_score(column) {
            return self.before.differs(&self.after, column);
        }
        let differs = |at: usize| self.before.differs(&self.after, at);
        self.differing_scores.get_or_init(|| self.dependent_scores(&differs)).contains(&column)
    }

    /// Whether the writer changes a column, or what the row contributes to a derived one or to a score.
    /// Derived values are not compared: they also differ if a column is newer than the row, and they are not
    /// known before the context is read.
    pub(crate) fn changes(&self, column: usize) -> bool {
        if self.is_score(column) {
            self.affected_scores
                .get_or_init(|| self.dependent_scores(&|at| self.changes(at)))
                .contains(&column)
        } else if self.is_derived(column) {
            self.affected.get_or_init(|| self.find_affected()).contains(&column)
        } else {
            self.differs(column)
        }
    }

    /// The written columns that have other values, without labels.
    pub(crate) fn changed_columns(&self) -> impl Iterator<Item = usize> {
        let is_label =
            |at: usize| self.map.enricher.as_ref().is_some_and(|enricher| enricher.labels.contains(at));
        (0..self.after.schema().data_columns()).filter(move |at| self.differs(*at) && !is_label(*at))
    }

    fn is_derived(&self, column: usize) -> bool {
        self.after.schema().columns()[column].is_derived
    }

    #[inline]
    fn is_score(&self, column: usize) -> bool {
        self.after.schema().columns()[column].is_score
    }

    /// The score columns that depend on some other columns. The inputs of a retired score are unknown, so any
    /// change counts for it.
    fn dependent_scores(&self, is_among: &dyn Fn(usize) -> bool) -> Vec<usize> {
        let retired = self.map.retired.iter().copied();
        let mut scores = Vec::from_iter(
            retired.filter(|at| self.is_score(*at) && self.changed_columns().next().is_some()),
        );
        let is_source = |at: usize| if self.is_score(at) { scores.contains(&at) } else { is_among(at) };
        let dependents = self.map.dependents(self.old, is_source);
        scores.extend(dependents.iter().flat_map(|binding| &binding.outputs).map(|output| output.column));
        scores
    }

    fn find_affected(&self) -> Vec<usize> {
        let mut affected: Vec<usize> =
            self.rekeyed().flat_map(Section::columns).chain(self.outdated_unseen()).collect();
        for (column, expression) in self.map.enricher.iter().flat_map(|enricher| enricher.computed.iter()) {
            if expression
                .columns()
                .any(|at| if self.is_derived(at) { affected.contains(&at) } else { self.differs(at) })
            {
                affected.push(column);
            }
        }
        affected
    }

    /// The sections that the new row reads under another key.
    pub(crate) fn rekeyed(&self) -> impl Iterator<Item = &'a Section> {
        let sections = self.map.enricher.iter().flat_map(|enricher| enricher.active());
        sections.filter(|section| {
            section.key_columns().any(|at| self.differs(at))
                && self.keys(section).is_none_or(|[old, new]| old != new)
        })
    }

    /// The keys of a section before and after the write; none if its expression fails.
    fn keys(&self, section: &Section) -> Option<[Option<Key>; 2]> {
        let steps = StepBudget::for_row();
        let [old, new] = self.sources(&steps)?.map(|row| section.key(&row).ok());
        Some([old?, new?])
    }

    /// The `unseen` features that describe a value which the row no longer has.
    pub(crate) fn outdated_unseen(&self) -> impl Iterator<Item = usize> {
        let features = self.map.plans().flat_map(|(_, plan)| plan.unseen());
        let steps = StepBudget::for_row();
        let outdated = features.filter(move |(_, of)| {
            of.columns().any(|at| self.differs(at))
                && self.sources(&steps).is_none_or(|[old, new]| of.eval(&old) != of.eval(&new))
        });
        outdated.map(|(column, _)| column)
    }

    fn sources<'s>(&'s self, steps: &'s StepBudget) -> Option<[Source<'s>; 2]> {
        let key = KeyRef::from_packed(self.old.key()).ok()?;
        Some([self.before, self.after].map(|row| Source::row(row, key, steps)))
    }

    /// Whether the old row has a decision of these rules.
    pub(crate) fn was_decided(&self, decider: &Decider) -> bool {
        !self.before.is_null(decider.column)
    }

    /// Whether these rules decide the new row (protocol rule 78).
    pub(crate) fn decides_again(&self, decider: &Decider) -> bool {
        self.may_decide
            && ((self.is_put && !self.was_decided(decider))
                || self.decision_reads(decider, |at| self.changes(at)))
    }

    /// Whether the rules read one of some columns, or the models of their binding and of the scores that they
    /// read do. It does not matter whether these scores have come since.
    pub(crate) fn decision_reads(&self, decider: &Decider, is_among: impl Fn(usize) -> bool) -> bool {
        let mut models = self
            .map
            .bindings
            .iter()
            .filter(|binding| binding.id == decider.binding || decider.reads_scores_of(binding));
        decider.inputs_for(self.before).any(&is_among)
            || models.any(|binding| score_reads(binding, self.score_of(binding), &is_among))
    }

    /// The lineage of the old row's score under a binding or a former definition of it.
    pub(super) fn score_of(&self, binding: &Compiled) -> Option<Lineage<'a>> {
        score_of(self.old, binding)
    }
}

/// The lineage of a row's score under a binding or a former definition of it.
pub(super) fn score_of<'a>(record: &'a Record, binding: &Compiled) -> Option<Lineage<'a>> {
    record.lineage().find(|from| binding.has_had(from.binding) && !from.is_refused())
}

/// Whether a binding reads one of some columns now, or has read one for the score with this lineage.
pub(super) fn score_reads(
    binding: &Compiled,
    from: Option<Lineage<'_>>,
    is_among: impl Fn(usize) -> bool,
) -> bool {
    // A refusal does not say which version has refused.
    let is_reader = |versions: &RangeInclusive<u32>| {
        from.is_some_and(|from| from.is_refused()) || versions.contains(&binding.model.version)
    };
    let is_older =
        |from: &Lineage<'_>| (from.binding, from.model_version) != (binding.id, binding.model.version);
    binding.reads_any(is_reader, &is_among)
        || from.filter(is_older).is_some_and(|from| was_read(binding, Some(from), is_among))
}

/// Whether one of some columns was read for the score with this lineage. Without one, the present version
/// stands in.
pub(super) fn was_read(
    binding: &Compiled,
    from: Option<Lineage<'_>>,
    is_among: impl Fn(usize) -> bool,
) -> bool {
    let version =
        from.filter(|from| !from.is_refused()).map_or(binding.model.version, |from| from.model_version);
    match from.and_then(|from| binding.former(from.binding).map(|former| (former, from.model_version))) {
        Some((former, version)) => former.reads_any(version, is_among),
        None => binding.reads_any(|versions| versions.contains(&version), is_among),
    }
}
