//! The later scores of a stored row: those that were computed from its other scores (protocol rule 102).

use std::sync::Arc;

use embergrid_base::{
    row::{Editor, Scalar},
    types::Result,
};
use smallvec::SmallVec;

use super::overwrite::{score_of, score_reads};
use crate::{
    binding::Compiled,
    partition::MapView,
    store::{Parts, Record},
};

type Bindings<'a> = SmallVec<[&'a Arc<Compiled>; 2]>;

impl MapView {
    /// The transitive closure of the bindings that read some columns, now or for the scores that a row has. It is a fixed point,
    /// because former definitions need not follow the present order.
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

    /// The row without the scores that depend on those in the replaced columns. They are owed again. Those behind a decision stay and
    /// become stale, unless `includes_decided`.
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
        let (mut editor, mut parts) = (Editor::new(schema, record.value())?, record.parts());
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
