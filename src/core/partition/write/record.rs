//! The row that a source's put or replacement writes: a pure function of the record and the stored row (protocol rule 97).

use std::borrow::Cow;

use bytes::Bytes;
use embergrid_base::{
    row::{Editor, RowRef, Scalar, label::BoolLabel},
    types::{Error, Result},
};

use crate::{
    partition::{MapView, RecordOp, Replacement, SourceRecord, SourceRules},
    store::Record,
};

/// The record's `row`, with the values that it keeps of the stored one.
///
/// # Errors
/// `not_found` if it leaves out unchanged columns, and there is no row to take them from.
#[inline]
pub(super) fn row_to_write<'a>(
    record: &SourceRecord,
    row: &'a Bytes,
    stored: Option<&Record>,
    rules: &SourceRules,
    map: &MapView,
) -> Result<Cow<'a, Bytes>> {
    let merged = match (map.map.schema(), stored, &record.op) {
        (_, _, RecordOp::Put(_)) if rules.set_by_others.is_empty() && !rules.keeps_absent => None,
        (Some(schema), Some(stored), _) => {
            let (new, old) = (RowRef::trusted(schema, row)?, RowRef::trusted(schema, stored.value())?);
            merge(record, new, old, rules, map)?
        }
        (Some(schema), None, RecordOp::Replace(replacement)) => {
            check_complete(replacement, RowRef::trusted(schema, row)?)?;
            None
        }
        _ => None,
    };
    Ok(merged.map_or(Cow::Borrowed(row), |merged| Cow::Owned(merged.into())))
}

/// Whether the stored row has the same values in all columns that clients write.
pub(super) fn is_unchanged(row: &[u8], stored: &Record, map: &MapView) -> Result<bool> {
    let Some(schema) = map.map.schema() else { return Ok(row == stored.value()) };
    let (new, old) = (RowRef::trusted(schema, row)?, RowRef::trusted(schema, stored.value())?);
    Ok(!(0..schema.data_columns()).any(|at| old.differs(&new, at)))
}

/// The new row with the kept values of the old one; none if it keeps nothing but labels, which a later stage settles.
fn merge(
    record: &SourceRecord,
    new: RowRef<'_>,
    old: RowRef<'_>,
    rules: &SourceRules,
    map: &MapView,
) -> Result<Option<Vec<u8>>> {
    let schema = new.schema();
    let (unchanged, revoked): (&[u16], &[u16]) = match &record.op {
        RecordOp::Replace(replacement) => (&replacement.unchanged, &replacement.revoked),
        _ => (&[], &[]),
    };
    let is_label = |at: usize| map.enricher.as_ref().is_some_and(|enricher| enricher.labels.contains(at));
    let absent = rules.keeps_absent.then(|| absent_columns(record, new)).into_iter().flatten();
    let kept = rules.set_by_others.iter().copied().chain(absent).chain(columns(new, unchanged));
    let mut kept = kept
        .filter(|at| *at < schema.data_columns() && new.is_null(*at) && !old.is_null(*at) && !is_label(*at))
        .peekable();
    if kept.peek().is_none() && revoked.is_empty() {
        return Ok(None);
    }
    let mut editor = Editor::new(schema, new.bytes())?;
    editor.copy(old, kept)?;
    let labels = columns(new, revoked).filter_map(|at| BoolLabel::of(schema, &schema.columns()[at].name));
    for label in labels.filter(|label| label.is_true(old)) {
        // A put of false may be a redelivery. With the stored time it is a row that was read and changed (rule 66).
        editor.set(label.value, Scalar::Bool(false))?;
        editor.copy(old, new.is_null(label.time).then_some(label.time))?;
    }
    editor.finish().map(Some)
}

/// The columns whose fields a record lacks, and those that the map has gained since it was decoded.
fn absent_columns(record: &SourceRecord, row: RowRef<'_>) -> impl Iterator<Item = usize> {
    columns(row, &record.absent).chain((0..row.schema().data_columns()).filter(move |at| row.lacks(*at)))
}

/// Translates indices in the schema that has packed a row to those in the schema that reads it.
fn columns(row: RowRef<'_>, indices: &[u16]) -> impl Iterator<Item = usize> {
    indices
        .iter()
        .filter_map(move |index| Some(row.schema().columns_at(row.schema_id()).nth(usize::from(*index))?.0))
}

/// Refuses a replacement that leaves out unchanged columns.
pub(super) fn check_complete(replacement: &Replacement, row: RowRef<'_>) -> Result<()> {
    let Some(at) = columns(row, &replacement.unchanged).next() else { return Ok(()) };
    let name = &row.schema().columns()[at].name;
    Err(Error::not_found(format!("the update leaves out the unchanged column `{name}`, and the map has no row to take it from"))
        .hint("have the origin send whole rows (in PostgreSQL with `REPLICA IDENTITY FULL`), and update the row again"))
}
