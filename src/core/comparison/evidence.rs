//! Finds the rows that are no evidence for a comparison, because they lack a value that a side depends on.
//! The two *sides* are revisions of a model and its rules: the *baseline*, and the *candidate* that may
//! replace it.
//!
//! A row *lacks* a column if the value should be there and could not be had. For example, a candidate's rule
//! may read a lookup (a column copied from another map) that was added after the rows were stored. Comparing
//! those rows would say nothing about what the rule does to new writes. So they are skipped, and the report
//! names the column.

use embergrid_base::row::RowRef;
use embergrid_definitions::expr::{RowInput, StepBudget};
use embergrid_types::{KeyRef, Result};

use super::{Case, Contender, Evaluated, Pairing};

impl Pairing {
    /// A column that a row lacks, and without which the results of the two sides cannot be compared.
    pub(super) fn lacking_input(&self, case: &Case, results: &[Result<Evaluated<'_>>; 2]) -> Option<usize> {
        let row = RowRef::trusted(&self.schema, case.record.value()).ok()?;
        let key = KeyRef::from_packed(case.record.key()).ok()?;
        let lacking = self.lacking_columns(row, key);
        if lacking.is_empty() {
            return None;
        }

        // A live write that the candidate fails on or decides otherwise is evidence in any case. The
        // candidate would do the same if it served that write, so the checks that can stop its rollout must
        // see it.
        let [baseline, candidate] = results.each_ref().map(|result| result.as_ref().ok());
        let differs = match (baseline, candidate) {
            (Some(baseline), Some(candidate)) => baseline.outcomes().ne(candidate.outcomes()),
            (Some(_), None) => true,
            (None, _) => false,
        };
        if self.is_live && differs {
            return None;
        }

        let is_lacking = |column: &usize| lacking.contains(column);
        if let Some(column) = needed_columns(&self.candidate, candidate).find(is_lacking) {
            return Some(column);
        }
        needed_columns(self.baseline.as_ref()?, baseline).find(is_lacking)
    }

    /// The columns whose values could not be had for a row.
    fn lacking_columns(&self, row: RowRef<'_>, key: KeyRef<'_>) -> Vec<usize> {
        // The scores under test do not count, because the comparison computes them.
        let is_tested = |column: usize| self.candidate.models().any(|binding| binding.fills(column));
        let columns = 0..self.schema.columns().len();
        let mut lacking: Vec<usize> =
            columns.filter(|column| row.lacks(*column) && !is_tested(*column)).collect();

        // Neither does a computed column that has all its inputs, but fails or reads NaN, as `amount / items`
        // fails for no items. It would do the same in a new write, so the row is a fair example.
        let Some(enricher) = &self.candidate.view.enricher else { return lacking };
        let steps = StepBudget::for_row();
        for (column, expression) in enricher.computed.iter() {
            if !row.lacks(column) || expression.columns().any(|input| lacking.contains(&input)) {
                continue;
            }

            let fails_again = expression.columns().any(|input| row.is_missing(input))
                || expression.eval_known(&RowInput::row(row, key, &steps)).is_none();
            if fails_again {
                lacking.retain(|other| *other != column);
            }
        }

        // The comparison evaluates the columns that are computed from scores too, so only their inputs count.
        for (column, expression) in enricher.computed_from_scores.iter() {
            lacking.retain(|other| *other != column);
            if expression.columns().any(|input| lacking.contains(&input)) {
                lacking.push(column);
            }
        }
        lacking
    }
}

/// The inputs of a side's models, and the columns whose absence can have led to its decisions. `result` is
/// `None` if the side has failed on the row.
fn needed_columns<'a>(
    side: &'a Contender,
    result: Option<&'a Evaluated<'_>>,
) -> impl Iterator<Item = usize> + use<'a> {
    let decisions = result.map_or(&[][..], |result| &result.decided);
    let of_rules = decisions.iter().flat_map(|decided| decided.decider.causes(decided.index));
    side.models().flat_map(|binding| binding.input_columns()).chain(of_rules)
}
