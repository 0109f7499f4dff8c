//! Reasons that a row is owed: a mark in its lineage, set with the score and cleared with the reasons
//! (protocol rule 79).

use embergrid_api::report::reasons::StoredReasons;
use embergrid_base::row::{RowRef, Scalar, with_scores};
use embergrid_definitions::expr::{Source, StepBudget};
use embergrid_types::{BindingId, KeyRef};

use crate::{
    partition::view::MapView,
    store::{Lineage, Parts, Record},
};

impl MapView {
    /// The lineage of a new score, marked if its binding explains the row. `key` and `row` are packed, and
    /// the row has its scores and decisions. Reasons that it has already are never replaced.
    pub(crate) fn mark_reasons<'a>(&self, from: Lineage<'a>, key: &[u8], row: &[u8]) -> Lineage<'a> {
        let views = std::iter::once(self).chain(self.candidate.as_ref().map(|candidate| &*candidate.view));
        let scorer =
            views.filter_map(|view| view.binding(from.binding)).find(|of| of.revision == from.revision);
        let owed_reasons = scorer.filter(|_| !from.is_refused()).and_then(|binding| {
            let plan = binding.reasons.as_ref()?;
            let row = RowRef::trusted(self.map.schema()?, row).ok()?;
            let key = KeyRef::from_packed(key).ok()?;
            let steps = StepBudget::for_row();
            (row.is_null(plan.column) && plan.selects(&Source::row(row, key, &steps)))
                .then_some(binding.revision)
        });
        Lineage { owed_reasons, ..from }
    }

    /// The record without the mark of a binding, and with its reasons unless they make the row too long. If
    /// the inputs have changed since the request, the reasons lose the values that they quote.
    pub(crate) fn with_reasons(&self, record: &Record, binding: BindingId, reasons: Option<&str>) -> Record {
        let value = reasons.and_then(|json| {
            let schema = self.map.schema()?;
            let plan = self.owner(binding)?.reasons.as_ref()?;
            let is_stale = RowRef::trusted(schema, record.value()).ok()?.is_stale(plan.score.column);
            let json = if is_stale { &StoredReasons::without_values(json)? } else { json };
            with_scores(schema, record.value(), &[(plan.column, Scalar::Str(json))]).ok()
        });
        let mut parts = Parts { value: value.as_deref().unwrap_or(record.value()), ..record.parts() };
        parts
            .lineage
            .iter_mut()
            .filter(|from| from.binding == binding)
            .for_each(|from| from.owed_reasons = None);
        Record::new(&parts)
    }
}
