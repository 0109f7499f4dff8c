//! The effect of an erasure on a row that has copied an erased value (protocol rule 95).

use embergrid_api::report::reasons::StoredReasons;
use embergrid_base::{
    row::{AS_LABELLED, Editor, RowRef, Scalar, with_scores},
    types::{Key, Result},
};

use super::{backfilled::with_features, overwrite::was_read};
use crate::{
    erasure::Eraser,
    filter::read_scanned,
    partition::{MapView, ReplayMode},
    store::{Parts, Record},
};

/// Replaces an error that may quote a value.
const ERASED: &str = "the reason was erased";

impl MapView {
    /// Whether a row belongs to an erased entity.
    pub(crate) fn is_erased(&self, eraser: &Eraser, record: &Record) -> Result<bool> {
        let row = self.map.schema().map(|schema| read_scanned(schema, record)).transpose()?;
        Ok(eraser.owns_row(&Key::from_packed(record.key())?, row))
    }

    /// The row without the former values that its labels were counted with; none unless those name an erased entity.
    pub(crate) fn without_former_values(&self, eraser: &Eraser, record: &Record) -> Result<Option<Record>> {
        let Some((schema, column)) =
            self.map.schema().and_then(|schema| Some((schema, schema.column(AS_LABELLED)?)))
        else {
            return Ok(None);
        };
        let row = read_scanned(schema, record)?;
        if row.is_null(column) || !eraser.owned_row_when_labelled(&Key::from_packed(record.key())?, row)? {
            return Ok(None);
        }
        let value = with_scores(schema, record.value(), &[(column, Scalar::Null)])?;
        Ok(Some(Record::new(&Parts { value: &value, ..record.parts() })))
    }

    /// The row without its copies of erased values, and without what was computed from them or quotes them; none if it has none.
    /// Its scores and decisions stay.
    pub(crate) fn without_copies(&self, eraser: &Eraser, record: &Record) -> Result<Option<Record>> {
        let Some(schema) = self.map.schema() else { return Ok(None) };
        let before = read_scanned(schema, record)?;
        let copies = eraser.copies_in(&Key::from_packed(record.key())?, before);
        if copies.is_empty() {
            return Ok(None);
        }
        // The active computed columns are evaluated again. The inputs of retired ones are unknown.
        let computed = self.map.enrichment.computed.iter().filter_map(|column| schema.column(&column.name));
        let mut editor = Editor::new(schema, record.value())?;
        editor.unset(copies.into_iter().chain(computed))?;
        let erased = with_features(self, record, &editor.finish()?, ReplayMode::Recompute, &mut Vec::new())?;
        self.without_quotes(before, &erased).map(Some)
    }

    /// Strips stored reasons and refusals. Scores whose inputs differ from those `before` become stale, which also strips the
    /// reasons that are being computed.
    fn without_quotes(&self, before: RowRef<'_>, record: &Record) -> Result<Record> {
        let row = RowRef::trusted(before.schema(), record.value())?;
        let (mut editor, mut lineage) = (Editor::new(row.schema(), record.value())?, record.parts().lineage);
        for from in &mut lineage {
            if from.is_refused() {
                from.refusal = Some(ERASED);
            } else if let Some(binding) = self.owner(from.binding)
                && was_read(binding, Some(*from), |at| before.differs(&row, at))
            {
                editor.mark(binding.columns_under(from.binding));
            }
        }
        for &column in &self.text_scores {
            if let Some(stripped) = row.value(column).as_str().and_then(StoredReasons::without_values) {
                editor.set(column, Scalar::Str(&stripped))?;
                editor.mark([column]);
            }
        }
        Ok(Record::new(&Parts {
            value: &editor.finish()?,
            lineage: lineage.iter().copied().collect(),
            ..record.parts()
        }))
    }
}
