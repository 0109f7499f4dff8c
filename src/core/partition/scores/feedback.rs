//! The scores of a stored event that windows count (protocol rule 118).
//!
//! A *feedback feature* is a rolling feature over the scores or decisions of earlier events. The live window
//! takes them from the event's first write. A job that computes windows from the stored rows, such as a
//! backfill, must find the same values there. Decisions never change, and two rules achieve it for scores:
//!
//! - A *late* score counts as null. That is one which the first write did not store, because it missed its
//!   deadline or a job has added it, and any score of history. The row's *lineage*, which has an entry for each
//!   binding that has scored it, flags them.
//! - Any other score that a feature reads is *fixed*: no job replaces it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, Scalar, with_scores},
};
use embergrid_definitions::{
    expr::{RowInput, StepBudget},
    rolling::Plan,
};
use embergrid_types::{Error, KeyRef, Result, Timestamp};

use crate::{binding::Compiled, partition::view::MapView, store::Record};

impl MapView {
    /// Whether any rolling feature reads a score or a decision.
    pub(crate) fn has_feedback(&self) -> bool {
        self.rolling.as_deref().is_some_and(Plan::has_feedback)
    }

    /// Packs the event of a complete row for the map's own entity. The other arguments and the errors are
    /// those of [`Plan::event`].
    pub(crate) fn event_of(
        &self,
        record: &Record,
        steps: &StepBudget,
        time: Timestamp,
        is_replaced: bool,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Vec<u8>> {
        let plan = self.rolling.as_ref().ok_or_else(|| Error::internal("the map has no rolling features"))?;

        let late = plan.score_inputs.iter().filter(|column| self.is_late_score(record, **column));
        let nulls: Vec<_> = late.map(|column| (*column, Scalar::Null)).collect();
        let without_late;
        let packed = if nulls.is_empty() || Mutant::CountsLateScores.is_on() {
            record.value()
        } else {
            without_late = with_scores(&plan.schema, record.value(), &nulls)?;
            &without_late
        };

        let row = RowRef::trusted(&plan.schema, packed)?;
        let key = KeyRef::from_packed(record.key())?;
        plan.event(&RowInput::row(row, key, steps), time, is_replaced, failed)
    }

    /// Whether the rolling feature in `column` reads a score that is late in this row.
    pub(crate) fn reads_late_score(&self, record: &Record, column: usize) -> bool {
        let Some(plan) = &self.rolling else { return false };
        let is_read = |score: &&usize| plan.inputs_of(column).any(|input| input == **score);
        plan.score_inputs.iter().filter(is_read).any(|score| self.is_late_score(record, *score))
    }

    /// Whether a row must keep its scores of a binding: a decision rests on them, or windows count them.
    pub(crate) fn has_fixed_scores(&self, binding: &Compiled, record: &Record) -> bool {
        binding.outputs.iter().any(|output| self.is_counted_score(record, output.column))
            || self.is_behind_decision(binding, record)
    }

    /// Whether a row has a score in this column that windows count.
    pub(crate) fn is_counted_score(&self, record: &Record, column: usize) -> bool {
        let Some(plan) = &self.rolling else { return false };
        plan.score_inputs.contains(&column)
            && RowRef::trusted(&plan.schema, record.value()).is_ok_and(|row| !row.is_null(column))
            && !self.is_late_score(record, column)
    }

    /// Whether the value in a score column of a row is late.
    fn is_late_score(&self, record: &Record, column: usize) -> bool {
        let mut is_late_without_binding = false;
        for entry in record.lineage() {
            match self.owner(entry.binding) {
                Some(binding) if binding.columns_under(entry.binding).any(|filled| filled == column) => {
                    return entry.is_late;
                }
                Some(_) => {}
                None => is_late_without_binding |= entry.is_late,
            }
        }

        // The columns of a deleted binding are unknown. Its entry stands for every score that has no other,
        // except for texts, which are taken for decisions.
        is_late_without_binding && !self.text_scores.contains(&column)
    }
}
