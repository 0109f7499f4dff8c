//! The later scores of a stored row: those that were computed from its other scores (protocol rule 102).

use std::sync::Arc;

use embergrid_base::row::{Editor, Kind, Scalar};
use embergrid_types::{Error, Result};
use smallvec::SmallVec;

use super::overwrite::{score_of, score_reads};
use crate::{
    binding::Compiled,
    partition::view::MapView,
    store::{Parts, Record},
};

type Bindings<'a> = SmallVec<[&'a Arc<Compiled>; 2]>;

impl MapView {
    /// The transitive closure of the bindings that read some columns, now or for the scores that a row has.
    /// It is a fixed point, because former definitions need not follow the present order.
    pub(crate) fn dependents(&self, record: &Record, is_among: impl Fn(usize) -> bool) -> Bindings<'_> {
        let mut found = Bindings::new();
        loop {
            let is_read = |at: usize| is_among(at) || found.iter().any(|binding| binding.fills(at));
            let mut others =
                self.bindings.iter().filter(|binding| found.iter().all(|it| it.id != binding.id));
            match others.find(|binding| score_reads(binding, score_of(record, binding), is_read)) {
                Some(next) => found.push(next),
                None => return found,
            }
        }
    }

    /// Whether a column of a row has a vector that neither the stable revision nor a canary would give:
    /// another model version has computed it. A later model cannot tell such a vector from one of its own
    /// space.
    pub(crate) fn has_outdated_vector(&self, record: &Record, column: usize) -> bool {
        let mut outputs =
            self.bindings.iter().flat_map(|it| it.outputs.iter().map(move |output| (it, output)));
        let found =
            outputs.find(|(_, output)| output.column == column && matches!(output.kind, Kind::Vector(_)));
        let Some((stable, _)) = found else { return false };
        let Some(from) = score_of(record, stable) else {
            return self.null_columns(stable, record).next().is_none();
        };
        let canary = self.candidate.iter().filter(|candidate| candidate.split.is_some());
        let mut serving = canary.filter_map(|it| it.view.binding_named(&stable.name)).chain([stable]);
        let origin = (stable.model_under(from.binding), from.model_version);
        !serving.any(|binding| (&*binding.model.name, binding.model.version) == origin)
    }

    /// Refuses to compute a later score from an [outdated](Self::has_outdated_vector) vector among the
    /// `stored` columns.
    pub(crate) fn check_vectors(
        &self,
        record: &Record,
        stored: impl IntoIterator<Item = usize>,
    ) -> Result<()> {
        let outdated = stored.into_iter().find(|at| self.has_outdated_vector(record, *at));
        let Some(earlier) = outdated.and_then(|at| self.bindings.iter().find(|it| it.fills(at))) else {
            return Ok(());
        };
        Err(Error::invalid(format!(
            "the row has a vector of another version of `{}`: `embergrid job score {} --binding {}` replaces it, and the scores that read it",
            earlier.model.name, self.map.name, earlier.name
        )))
    }

    /// Marks some scores of a row as stale, and the later ones that depend on them.
    pub(super) fn mark_stale_scores(&self, editor: &mut Editor<'_>, record: &Record, stale: &[usize]) {
        editor.mark(stale.iter().copied());
        for binding in self.dependents(record, |at| stale.contains(&at)) {
            editor.mark(
                score_of(record, binding).into_iter().flat_map(|from| binding.columns_under(from.binding)),
            );
        }
    }

    /// The row without the scores that depend on those in the replaced columns. They are owed again. Those
    /// behind a decision stay and become stale, unless `includes_decided`.
    ///
    /// # Errors
    /// `invalid` if the row is too long under the present schema.
    pub(crate) fn without_later_scores(
        &self,
        record: &Record,
        is_replaced: impl Fn(usize) -> bool,
        includes_decided: bool,
    ) -> Result<Record> {
        let mut later = self.dependents(record, &is_replaced);
        later.retain(|binding| !binding.outputs.iter().any(|output| is_replaced(output.column)));
        let Some(schema) = self.map.schema().filter(|_| !later.is_empty()) else { return Ok(record.clone()) };
        let mut editor = Editor::new(schema, record.value())?;
        let mut parts = record.parts();
        for binding in later {
            let mut columns =
                binding.columns_under(score_of(record, binding).map_or(binding.id, |from| from.binding));
            editor.mark(self.decisions_on(binding, record).map(|decider| decider.column));
            if !includes_decided && self.is_behind_decision(binding, record) {
                editor.mark(columns);
            } else {
                columns.try_for_each(|column| editor.set(column, Scalar::Null))?;
                parts.lineage.retain(|from| !binding.has_had(from.binding));
                parts.unscored = true;
            }
        }
        let value = editor.finish()?;
        Ok(Record::new(&Parts { value: &value, lineage: parts.lineage.iter().copied().collect(), ..parts }))
    }
}
