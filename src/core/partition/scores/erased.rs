//! The effect of an erasure on a row that has copied an erased value (protocol rule 95).

use embergrid_api::report::reasons::StoredReasons;
use embergrid_base::row::{CONTEXT, Editor, RowRef, Scalar, Schema};
use embergrid_definitions::erasure::Eraser;
use embergrid_types::{Key, Result, RowVersion};

use super::{
    backfilled::{ReplayMode, with_features},
    overwrite::was_read,
};
use crate::{
    filter::read_scanned,
    partition::view::MapView,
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

    /// The row without its copies of erased values, and without what was computed from them or quotes them;
    /// none if it has none. Its scores and decisions stay.
    pub(crate) fn without_copies(&self, eraser: &Eraser, record: &Record) -> Result<Option<Record>> {
        let Some(schema) = self.map.schema() else { return Ok(None) };
        let before = read_scanned(schema, record)?;
        let copies = eraser.copies_in(&Key::from_packed(record.key())?, before);
        if copies.is_empty() {
            return Ok(None);
        }
        let mut editor = Editor::new(schema, record.value())?;
        editor.unset(copies)?;
        let erased = with_features(self, record, &editor.finish()?, ReplayMode::Recompute, &mut Vec::new())?;
        self.without_quotes(before, &erased).map(Some)
    }

    /// A recomputed row. If it has lost an origin, it also loses the traces of that value, which no erasure
    /// would find any more.
    pub(crate) fn without_untraceable(&self, before: RowRef<'_>, record: Record) -> Result<Record> {
        let after = RowRef::trusted(before.schema(), record.value())?;
        let mut origins = self.plans().flat_map(|(_, plan)| plan.origin_columns());
        let has_lost = origins.any(|at| !before.is_null(at) && before.differs(&after, at));
        if has_lost { self.without_quotes(before, &record) } else { Ok(record) }
    }

    /// Strips stored reasons, refusals and retired computed columns, whose inputs are unknown. Scores whose
    /// inputs differ from those `before` become stale, which also strips the reasons that are being computed.
    fn without_quotes(&self, before: RowRef<'_>, record: &Record) -> Result<Record> {
        let row = RowRef::trusted(before.schema(), record.value())?;
        let mut editor = Editor::new(row.schema(), record.value())?;
        let mut lineage = record.parts().lineage;
        let retired = self.map.enrichment.computed.iter().filter(|column| column.is_retired);
        editor.unset(retired.filter_map(|column| row.schema().column(&column.name)))?;
        let mut stale = Vec::new();
        for from in &mut lineage {
            if from.is_refused() {
                from.refusal = Some(ERASED);
            } else if let Some(binding) = self.owner(from.binding)
                && was_read(binding, Some(*from), |at| before.differs(&row, at))
            {
                stale.extend(binding.columns_under(from.binding));
            }
        }
        self.mark_stale_scores(&mut editor, record, &stale);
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

/// The part of a row that the reply to a put shows: scores, decisions and the status of its context, without
/// quoted values. The result is no stored row, and so has no version.
pub(crate) fn only_scores(schema: &Schema, record: &Record) -> Result<Record> {
    let row = RowRef::trusted(schema, record.value())?;
    let mut editor = Editor::blank(schema);
    let shown =
        schema.columns().iter().enumerate().filter(|(_, column)| column.is_score || column.name == CONTEXT);
    for (at, _) in shown {
        let stripped = row.value(at).as_str().and_then(StoredReasons::without_values);
        editor.set(at, stripped.as_deref().map_or(row.value(at), Scalar::Str))?;
    }
    let mut lineage = record.parts().lineage;
    lineage.iter_mut().filter(|from| from.is_refused()).for_each(|from| from.refusal = Some(ERASED));
    Ok(Record::new(&Parts {
        value: &editor.finish()?,
        row_version: RowVersion(0),
        lineage: lineage.iter().copied().collect(),
        ..record.parts()
    }))
}
