//! The *later* scores of a stored row: those that were computed from its other scores (protocol rule 102).
//!
//! A *binding* scores the rows of a map with a model, and a row's *lineage* has an entry for each binding
//! that has scored it. In a chain of models, a later binding reads the score of an *earlier* one. For
//! example, a classifier reads an embedding. So whatever happens to a score has to be passed down the chain.
//! If a job or a late score replaces it, the later scores are removed and computed again. If it becomes
//! *stale*, which means that it is kept although its inputs have changed, the later scores become stale too.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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

type Bindings<'a> = SmallVec<&'a Arc<Compiled>, 2>;

impl MapView {
    /// The bindings that depend on the columns that `is_among` selects, directly or through the scores of
    /// other bindings. A column counts if a binding reads it now, or has read it for the score that `record`
    /// has.
    pub(crate) fn dependents(&self, record: &Record, is_among: impl Fn(usize) -> bool) -> Bindings<'_> {
        // One pass in topological order would not do. A stored score may come from a former definition of its
        // binding, which need not follow the present order. So the search is repeated until it finds nothing
        // new.
        let mut found = Bindings::new();
        loop {
            let is_affected =
                |column: usize| is_among(column) || found.iter().any(|binding| binding.fills(column));
            let mut others =
                self.bindings.iter().filter(|binding| found.iter().all(|known| known.id != binding.id));
            match others.find(|binding| score_reads(binding, score_of(record, binding), is_affected)) {
                Some(next) => found.push(next),
                None => return found,
            }
        }
    }

    /// Whether a column of a row holds a vector from a model version that no longer serves the map.
    ///
    /// Each version of an embedding model has its own vector space. A later model cannot tell that a vector
    /// is from another space, and would compute a meaningless score from it.
    pub(crate) fn has_outdated_vector(&self, record: &Record, column: usize) -> bool {
        let writes_vector = |binding: &&Arc<Compiled>| {
            binding
                .outputs
                .iter()
                .any(|output| output.column == column && matches!(output.kind, Kind::Vector(_)))
        };
        let Some(stable) = self.bindings.iter().find(writes_vector) else { return false };

        // If the binding has not scored the row and its columns have values all the same, their model is
        // unknown.
        let Some(entry) = score_of(record, stable) else {
            return self.null_columns(stable, record).next().is_none();
        };

        // During a canary, a candidate revision of the binding scores a share of the rows, so its model
        // version serves the map too.
        let scored_by = (stable.model_under(entry.binding), entry.model_version);
        let has_same_model = |binding: &Compiled| (&*binding.model.name, binding.model.version) == scored_by;
        if let Some(candidate) = &self.candidate
            && candidate.split.is_some()
            && let Some(canary) = candidate.view.binding_named(&stable.name)
            && has_same_model(canary)
        {
            return false;
        }
        !has_same_model(stable)
    }

    /// Rejects computing a later score from an [outdated](Self::has_outdated_vector) vector among the
    /// `stored` columns.
    pub(crate) fn check_vectors(
        &self,
        record: &Record,
        stored: impl IntoIterator<Item = usize>,
    ) -> Result<()> {
        if let Some(outdated) = stored.into_iter().find(|column| self.has_outdated_vector(record, *column))
            && let Some(earlier) = self.bindings.iter().find(|binding| binding.fills(outdated))
        {
            let remedy = if earlier.reads_unstored() {
                "writing the row again".to_owned()
            } else {
                format!("`embergrid job score {} --binding {}`", self.map.name, earlier.name)
            };
            return Err(Error::invalid(format!(
                "the row has a vector of another version of `{}`: {remedy} replaces it, and the scores that \
                 read it",
                earlier.model.name
            )));
        }
        Ok(())
    }

    /// Sets the stale flag on the score columns in `stale`, and on the later scores that depend on them.
    pub(super) fn mark_stale_scores(&self, editor: &mut Editor<'_>, record: &Record, stale: &[usize]) {
        editor.mark(stale.iter().copied());
        for binding in self.dependents(record, |column| stale.contains(&column)) {
            if let Some(entry) = score_of(record, binding) {
                editor.mark(binding.columns_under(entry.binding));
            }
        }
    }

    /// The row without the later scores that depend on the columns that are about to be replaced. The row is
    /// flagged as unscored, so the primary computes them again.
    ///
    /// A [fixed](Self::has_fixed_scores) later score stays and becomes stale, unless `includes_decided` is
    /// set. A decision that rests on it becomes stale in either case.
    ///
    /// # Errors
    /// `invalid` if the row is too long under the present schema.
    pub(crate) fn without_later_scores(
        &self,
        record: &Record,
        is_replaced: impl Fn(usize) -> bool,
        includes_decided: bool,
    ) -> Result<Record> {
        // A later binding whose own scores are among the replaced ones is left to the caller.
        let mut later = self.dependents(record, &is_replaced);
        later.retain(|binding| !binding.outputs.iter().any(|output| is_replaced(output.column)));
        if later.is_empty() {
            return Ok(record.clone());
        }
        let Some(schema) = self.map.schema() else { return Ok(record.clone()) };

        let mut editor = Editor::new(schema, record.value())?;
        let mut parts = record.parts();
        for binding in later {
            // A former definition of the binding may have stored the score, in other columns than the present
            // one.
            let scored_as = score_of(record, binding).map_or(binding.id, |entry| entry.binding);
            let columns = binding.columns_under(scored_as);

            editor.mark(self.decisions_on(binding, record).map(|decider| decider.column));
            if !includes_decided && self.has_fixed_scores(binding, record) {
                editor.mark(columns);
            } else {
                for column in columns {
                    editor.set(column, Scalar::Null)?;
                }
                parts.lineage.retain(|entry| !binding.has_had(entry.binding));
                parts.unscored = true;
            }
        }

        let value = editor.finish()?;
        Ok(Record::new(&Parts { value: &value, lineage: parts.lineage.iter().copied().collect(), ..parts }))
    }
}
