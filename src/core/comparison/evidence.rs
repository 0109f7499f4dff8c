//! Finds the rows that are no evidence for a comparison, because they lack a value that a side depends on.

use embergrid_base::row::RowRef;
use embergrid_definitions::expr::{Source, StepBudget};
use embergrid_types::{KeyRef, Result};

use super::{Case, Contender, Evaluated, Pairing};

impl Pairing {
    /// A column that a row lacks, and without which the results of the two sides cannot be compared.
    ///
    /// A live write that the candidate fails on or decides otherwise is evidence in any case: a canary would
    /// do the same.
    pub(super) fn lacking_input(&self, case: &Case, results: &[Result<Evaluated<'_>>; 2]) -> Option<usize> {
        let row = RowRef::trusted(&self.schema, case.record.value()).ok()?;
        let lacking = self.lacking_columns(row, KeyRef::from_packed(case.record.key()).ok()?);
        let [baseline, candidate] = results.each_ref().map(|result| result.as_ref().ok());
        let differs = baseline.is_some_and(|baseline| {
            candidate.is_none_or(|candidate| baseline.outcomes().ne(candidate.outcomes()))
        });
        if lacking.is_empty() || (self.is_live && differs) {
            return None;
        }
        let sides = [(&self.candidate, candidate)]
            .into_iter()
            .chain(self.baseline.as_ref().map(|side| (side, baseline)));
        sides.flat_map(|(side, result)| inputs(side, result)).find(|column| lacking.contains(column))
    }

    /// The columns whose values could not be had for a row. The scores under test are not among them, nor is
    /// a computed column that fails or reads NaN: it would do so again.
    fn lacking_columns(&self, row: RowRef<'_>, key: KeyRef<'_>) -> Vec<usize> {
        let view = &self.candidate.view;
        let is_tested = |at: usize| self.candidate.models().any(|binding| binding.fills(at));
        let mut lacking: Vec<usize> =
            (0..self.schema.columns().len()).filter(|at| row.lacks(*at) && !is_tested(*at)).collect();
        let computed = view.enricher.iter().flat_map(|enricher| enricher.computed.iter());
        let steps = StepBudget::for_row();
        for (column, expression) in computed.filter(|(column, _)| row.lacks(*column)) {
            let has_inputs = expression.columns().all(|at| !lacking.contains(&at));
            if has_inputs
                && (expression.columns().any(|at| row.is_missing(at))
                    || expression.eval_known(&Source::row(row, key, &steps)).is_none())
            {
                lacking.retain(|at| *at != column);
            }
        }
        lacking
    }
}

/// The inputs of a side's models, and the columns whose absence can have led to its decisions.
fn inputs<'a>(
    side: &'a Contender,
    result: Option<&'a Evaluated<'_>>,
) -> impl Iterator<Item = usize> + use<'a> {
    let decided = result.map_or(&[][..], |result| &result.decided);
    let of_rules = decided.iter().flat_map(|made| made.decider.causes(made.index));
    side.models().flat_map(|binding| binding.input_columns()).chain(of_rules)
}
