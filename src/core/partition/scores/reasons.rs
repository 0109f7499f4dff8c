//! Sets and clears the flag that a row is owed *reasons*: the features that have moved its score most
//! (protocol rule 79).
//!
//! No write waits for reasons. A *binding*, which ties a model to a map, may be set to store them for the
//! rows that meet a condition. The new score of such a row gets a flag in its entry of the row's *lineage*,
//! the record of where each score comes from. The flag names the revision of the binding that owes the
//! reasons. The primary has them computed in the background, and a later log entry stores them and clears the
//! flag.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_api::report::reasons::StoredReasons;
use embergrid_base::row::{RowRef, Scalar, with_scores};
use embergrid_definitions::expr::{RowInput, StepBudget};
use embergrid_types::{BindingId, KeyRef};

use crate::{
    partition::view::MapView,
    store::{Lineage, Parts, Record},
};

impl MapView {
    /// The revision that owes a row reasons for the new score with this lineage. `None` if the row gets none.
    /// `key` and `row` are packed, and the row has its scores and decisions.
    #[inline]
    pub(crate) fn owed_reasons(&self, entry: &Lineage<'_>, key: &[u8], row: &[u8]) -> Option<u32> {
        // Most maps store no reasons, and their writes should not search for the score's revision.
        if self.candidate.is_none() && self.bindings.iter().all(|binding| binding.reasons.is_none()) {
            return None;
        }
        self.explaining_revision(entry, key, row)
    }

    /// Computes [`owed_reasons`](Self::owed_reasons) in a map that may store some.
    #[inline(never)]
    fn explaining_revision(&self, entry: &Lineage<'_>, key: &[u8], row: &[u8]) -> Option<u32> {
        if entry.is_rejected() {
            return None;
        }

        // During a rollout, the score may be that of the candidate revision, which only the candidate's view
        // has.
        let candidate_view = self.candidate.as_ref().map(|candidate| &*candidate.view);
        let binding = std::iter::once(self)
            .chain(candidate_view)
            .filter_map(|view| view.binding(entry.binding))
            .find(|binding| binding.revision == entry.revision)?;
        let plan = binding.reasons.as_ref()?;

        // Reasons that the row has already are never replaced.
        let row = RowRef::trusted(self.map.schema()?, row).ok()?;
        if !row.is_null(plan.column) {
            return None;
        }

        let key = KeyRef::from_packed(key).ok()?;
        let steps = StepBudget::for_row();
        let is_selected = plan.selects(&RowInput::row(row, key, &steps));
        is_selected.then_some(binding.revision)
    }

    /// The record with the `reasons` of a binding, given as JSON. The binding's flag is cleared in any case,
    /// even if there are no reasons or they cannot be stored.
    pub(crate) fn with_reasons(&self, record: &Record, binding: BindingId, reasons: Option<&str>) -> Record {
        let value = reasons.and_then(|json| self.row_with_reasons(record, binding, json));
        let mut parts = Parts { value: value.as_deref().unwrap_or(record.value()), ..record.parts() };

        for entry in &mut parts.lineage {
            if entry.binding == binding {
                entry.owed_reasons = None;
            }
        }
        Record::new(&parts)
    }

    /// The packed row with these reasons. `None` if the binding has no column for them, or if they make the
    /// row too long.
    fn row_with_reasons(&self, record: &Record, binding: BindingId, json: &str) -> Option<Vec<u8>> {
        let schema = self.map.schema()?;
        let plan = self.owner(binding)?.reasons.as_ref()?;

        // If the score is stale, its inputs have changed since the request, perhaps by an erasure. The
        // reasons then lose the values that they quote.
        let is_stale = RowRef::trusted(schema, record.value()).ok()?.is_stale(plan.score.column);
        let json = if is_stale { &StoredReasons::without_values(json)? } else { json };
        with_scores(schema, record.value(), &[(plan.column, Scalar::Str(json))]).ok()
    }
}
