//! Resolves the record of a source against the stored row (protocol rules 97 and 98).
//!
//! A source connector reads *records* from an upstream system, such as a Kafka topic or the changes of a
//! PostgreSQL table. For those, the stage `Resolve` calls [`WritePath::take_record`] instead of evaluating a
//! client's condition.
//!
//! A *state map*, whose rows every write replaces, mirrors the upstream table. In an *event map*, whose rows
//! the first write fixes, a source only adds events and changes their labels (values that become known
//! later):
//!
//! | record | the map has the row | the map lacks it |
//! |---|---|---|
//! | a put | its labels are taken | it becomes an event |
//! | an upstream update, or a refresh | its labels are taken | skipped |
//! | an upsert | its labels are taken | it becomes an event, if it is new enough |
//! | a delete | it changes labels, or nothing | skipped |
//!
//! In a map with an archive, the labels of a record that would be skipped are [queued](super::queueing).
//!
//! Refreshes and upserts come from a snapshot of the table, as in a *resync*, which reads the whole table
//! again. They must not bring back an event that has expired or was erased. So an upsert is new enough only
//! if it is newer than every expired row and, in a snapshot, than the last erasure.
//!
//! A row carries a *source tag* ([`SourceTag`]). In a state map, that names the source and the split (the
//! stream of records) through which the row was put, so that a resync can sweep away the rows that it has not
//! seen again. In an event map, it holds the upstream position of the row's last change of a label.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{
    borrow::Cow,
    ops::ControlFlow::{self, Break},
    sync::Arc,
};

use bytes::Bytes;
use embergrid_base::{
    mutant::Mutant,
    row::{Builder, Editor, Patch, RowRef, Scalar, label::BoolLabel},
};
use embergrid_types::{Error, Result};

use super::{
    Stage, WritePath,
    action::{Lifetime, patched},
    append::Completion,
    expired_events::newest_expired,
    issuers::sweep::{is_stale, keep_row},
    operation::Operation,
    resolve::check_schema,
};
use crate::{
    partition::{
        messages::source_batch::{RecordOp, Replacement, ReplacementKind, SourceRecord},
        replica::entry::Change,
        request::{Op, Outcome},
        view::{
            MapView,
            sources::{OnDelete, SourceRules},
        },
    },
    store::{Record, SourceTag},
};

/// An operation is either complete, or goes on to a stage.
type Resolved = ControlFlow<Completion, Stage>;

impl WritePath<'_> {
    /// Resolves the record with this index in its batch.
    #[inline(never)]
    pub(super) fn take_record(
        &self,
        op: &Operation,
        index: u32,
        view: &Arc<MapView>,
        stored: Option<Record>,
    ) -> Result<Resolved> {
        let (record, rules) = self.table.ingestion.record(op, index);
        let Some(stored) = stored else { return self.take_without_row(op, record, rules, view) };

        // The row has the labels of a later change, so this record counts as applied.
        if is_redelivered(record, rules, &stored, view) {
            return Ok(Break(Completion::answer(Ok(Outcome { applied: true, ..Outcome::default() }))));
        }

        // Both an update and a delete that changes labels come as a patch.
        if let Op::Patch(patch) = &op.request.op {
            check_schema(view, &patch.values)?;
            let value = patched(patch, view, &stored)?;
            let lifetime = updated_lifetime(record, rules, &stored, view);
            return self.write_row(op, view, Some(stored), &value, lifetime);
        }
        if let Some(row) = record.op.row() {
            return self.overwrite_row(op, record, rules, row, view, stored);
        }

        // The remaining records bring no values.
        let map = op.request.map;
        let removes_rows = rules.on_delete == OnDelete::Remove || Mutant::SourceRemovesEvents.is_on();
        let change = match (&record.op, rules.source_tag(record.split)) {
            (RecordOp::Remove, _) if !removes_rows => None,
            (RecordOp::Remove, Some(source_tag)) if self.is_taken_over(&stored, source_tag) => None,
            (RecordOp::Remove, _) => Some(Change::Remove { map, old: stored }),
            // The row may have been put again since the sweep found it.
            (RecordOp::Sweep, Some(source_tag)) if is_stale(&stored, source_tag) => {
                Some(Change::Remove { map, old: stored })
            }
            (RecordOp::Keep, Some(source_tag)) => keep_row(map, Some(stored), source_tag),
            _ => None,
        };
        Ok(complete(op, change))
    }

    /// Resolves a record whose key has no row: inserts its row, or skips the record.
    #[inline]
    fn take_without_row(
        &self,
        op: &Operation,
        record: &SourceRecord,
        rules: &SourceRules,
        view: &Arc<MapView>,
    ) -> Result<Resolved> {
        let Some(row) = record.op.row() else { return Ok(complete(op, None)) };
        check_schema(view, row)?;

        if let RecordOp::Replace(replacement) = &record.op {
            if !self.creates_row(record, replacement, view) {
                return Ok(complete(op, None));
            }
            check_complete(replacement, view)?;
        }

        let source_tag = rules.source_tag(record.split).or_else(|| position_to_store(record, rules, view));
        self.write_row(op, view, None, row, Lifetime::of_put(None, source_tag, view))
    }

    /// Whether the replacement in a record creates its row if the map lacks it.
    pub(super) fn creates_row(
        &self,
        record: &SourceRecord,
        replacement: &Replacement,
        view: &MapView,
    ) -> bool {
        if may_be_erased(record, &replacement.row, view) {
            return false;
        }

        match replacement.kind {
            // An updated event that is not there may have expired or been erased, and must not count again.
            ReplacementKind::Update => !view.map.is_event_map() || Mutant::UpdateInsertsEvent.is_on(),
            ReplacementKind::Refresh => false,
            ReplacementKind::Upsert => {
                let Some(plan) = &view.rolling else { return true };
                // The horizon is the latest event time among the expired rows.
                let Some(horizon) = newest_expired(&self.log, view, view.map.id) else { return true };
                plan.time_in(&replacement.row).is_some_and(|time| time > horizon)
            }
        }
    }

    /// Writes the `row` of a put or a replacement over the stored one.
    fn overwrite_row(
        &self,
        op: &Operation,
        record: &SourceRecord,
        rules: &SourceRules,
        row: &Bytes,
        view: &Arc<MapView>,
        stored: Record,
    ) -> Result<Resolved> {
        check_schema(view, row)?;
        let row = merged(record, rules, row, &stored, view)?;
        let source_tag = rules.source_tag(record.split);

        // A resync reads every row again, and most of them are as they were. Those only need the new source
        // tag, to survive the sweep. An event with the same values may still gain something: the time of a
        // label, or the knowledge that a new column is null.
        let is_refresh = record.op.replacement_kind() == Some(ReplacementKind::Refresh);
        if is_refresh && !view.map.is_event_map() && is_unchanged(&row, &stored, view)? {
            let change = source_tag.and_then(|source_tag| keep_row(op.request.map, Some(stored), source_tag));
            return Ok(complete(op, change));
        }

        // Only a put into a state map restarts the row's time to live.
        let lifetime = if view.map.is_event_map() {
            updated_lifetime(record, rules, &stored, view)
        } else if is_refresh {
            Lifetime::Kept(stored.expires_at(), source_tag)
        } else {
            Lifetime::of_put(None, source_tag, view)
        };
        self.write_row(op, view, Some(stored), &row, lifetime)
    }

    /// Whether a row was last put by another source than that of the tag `own`, and that source still exists.
    /// The row is then in that source's table, so a delete in this source's table must not remove it.
    fn is_taken_over(&self, row: &Record, own: SourceTag) -> bool {
        let Some(source_tag) = row.source_tag() else { return false };
        if source_tag.shares_source(own) {
            return false;
        }

        let mut source_tags = self.view.splits.iter().filter_map(|(id, split)| split.rules.source_tag(*id));
        source_tags.any(|open| open.shares_source(source_tag))
    }
}

/// Whether the row of a snapshot may be an event that an erasure has removed. Without event times, any row
/// may be.
fn may_be_erased(record: &SourceRecord, row: &Bytes, view: &MapView) -> bool {
    let Some(erased_at) = view.map.erased_at else { return false };
    if record.snapshot.is_none() || !view.map.is_event_map() {
        return false;
    }

    let event_time = view.rolling.as_ref().and_then(|plan| plan.time_in(row));
    event_time.is_none_or(|time| time <= erased_at)
}

/// Completes an operation with one change of its row, or with none.
fn complete(op: &Operation, change: Option<Change>) -> Resolved {
    Break(match change {
        Some(change) => Completion::change(&op.request.op, change),
        None => Completion::answer(Ok(Outcome::default())),
    })
}

/// The position of a record in the upstream log, as a source tag. `None` unless its source changes the labels
/// of events.
fn position(record: &SourceRecord, rules: &SourceRules, view: &MapView) -> Option<SourceTag> {
    let position = record.position?;
    if !view.map.is_event_map() || !rules.sets_labels() {
        return None;
    }
    Some(SourceTag::at_position(rules.id, position))
}

/// The upstream position that a record leaves in its row.
///
/// The row of a snapshot leaves none. A transaction that was open when the snapshot began has earlier
/// positions, and still follows it.
pub(super) fn position_to_store(
    record: &SourceRecord,
    rules: &SourceRules,
    view: &MapView,
) -> Option<SourceTag> {
    match record.op.replacement_kind() {
        Some(ReplacementKind::Upsert) => None,
        _ => position(record, rules, view),
    }
}

/// Whether a record is older than the labels of its row. After a restart, Debezium delivers its last changes
/// again, under new offsets. Applying them would set a label back to an earlier value.
pub(crate) fn is_redelivered(
    record: &SourceRecord,
    rules: &SourceRules,
    stored: &Record,
    view: &MapView,
) -> bool {
    match (position(record, rules, view), stored.source_tag()) {
        (Some(own), Some(stored)) => own.is_earlier_position(stored) && !Mutant::IgnoresLabelPosition.is_on(),
        _ => false,
    }
}

/// The lifetime of a row of which a record changes only a part.
fn updated_lifetime(record: &SourceRecord, rules: &SourceRules, stored: &Record, view: &MapView) -> Lifetime {
    match position_to_store(record, rules, view) {
        Some(position) => Lifetime::Kept(stored.expires_at(), Some(position)),
        None => Lifetime::of_update(stored),
    }
}

/// Whether the stored row has the same values in all columns that clients write.
fn is_unchanged(row: &[u8], stored: &Record, view: &MapView) -> Result<bool> {
    let Some(schema) = view.map.schema() else { return Ok(row == stored.value()) };
    let new = RowRef::trusted(schema, row)?;
    let old = RowRef::trusted(schema, stored.value())?;
    Ok((0..schema.data_columns()).all(|column| !old.differs(&new, column)))
}

/// The `row` of a record, merged with the stored row.
///
/// The result keeps the stored values of the columns about which the record says nothing. It also takes back
/// those of the source's labels that were true, and no longer are upstream.
fn merged<'a>(
    record: &SourceRecord,
    rules: &SourceRules,
    row: &'a Bytes,
    stored: &Record,
    view: &MapView,
) -> Result<Cow<'a, Bytes>> {
    let Some(schema) = view.map.schema() else { return Ok(Cow::Borrowed(row)) };
    let new = RowRef::trusted(schema, row)?;
    let old = RowRef::trusted(schema, stored.value())?;

    // The row has nulls in two kinds of columns that the record does not state: those that an upstream update
    // has left out as unchanged, and those for which the record has no field.
    let unchanged: Vec<usize> = match &record.op {
        RecordOp::Replace(replacement) => columns(new, &replacement.unchanged).collect(),
        _ => Vec::new(),
    };
    let absent: Vec<usize> = absent_columns(record, new).collect();

    let mut kept = Vec::new();
    let mut reversed = Vec::new();
    for column in 0..schema.data_columns() {
        let is_stated = !unchanged.contains(&column) && !absent.contains(&column);
        let is_label = view.enricher.as_ref().is_some_and(|enricher| enricher.labels.contains(column));
        let follows_upstream = is_stated && rules.labels.contains(&column);

        // A null keeps the stored value if the record says nothing about the column, or another writer sets
        // it.
        let null_keeps_stored = if is_label {
            !follows_upstream && is_undated(view, column)
        } else {
            unchanged.contains(&column)
                || rules.set_by_others.contains(&column)
                || (rules.keeps_absent && !is_stated)
        };
        if null_keeps_stored && new.is_null(column) && (!old.is_null(column) || old.lacks(column)) {
            kept.push(column);
        }

        if follows_upstream
            && old.value(column) == Scalar::Bool(true)
            && new.value(column) != Scalar::Bool(true)
            && let Some(label) = BoolLabel::of(schema, &schema.columns()[column].name)
        {
            reversed.push(label);
        }
    }
    if kept.is_empty() && reversed.is_empty() {
        return Ok(Cow::Borrowed(row));
    }

    let mut editor = Editor::new(schema, row)?;
    editor.copy(old, kept)?;
    for label in reversed {
        // A put of false without a time is taken for a repeat of the row as it was first written, and would
        // be ignored. With the stored time, it looks like a row that was read and changed, and takes the
        // label back now (rule 66).
        editor.set(label.value, Scalar::Bool(false))?;
        if new.is_null(label.time) {
            editor.copy(old, [label.time])?;
        }
    }
    Ok(Cow::Owned(editor.finish()?.into()))
}

/// The patch that sets those of the source's labels which a replacement states, with their times. `None` if
/// it states none.
pub(super) fn upstream_labels(
    record: &SourceRecord,
    rules: &SourceRules,
    view: &MapView,
) -> Result<Option<Patch>> {
    let RecordOp::Replace(replacement) = &record.op else { return Ok(None) };
    check_schema(view, &replacement.row)?;
    let schema = view.map.schema_to_update()?;
    let row = RowRef::trusted(schema, &replacement.row)?;
    let unstated: Vec<usize> =
        columns(row, &replacement.unchanged).chain(absent_columns(record, row)).collect();

    let mut assigned = Vec::new();
    for &column in rules.labels.iter().filter(|column| !unstated.contains(column)) {
        assigned.push(column);
        // A time that the row lacks must not replace the stored one.
        if let Some(label) = BoolLabel::of(schema, &schema.columns()[column].name) {
            assigned.extend([label.time, label.changes].into_iter().filter(|time| !row.is_null(*time)));
        }
    }
    if assigned.is_empty() {
        return Ok(None);
    }

    // The other values are left out, because an erasure could not find them in the queue.
    let mut values = Builder::new(schema);
    for &column in &assigned {
        values.set(column, row.value(column))?;
    }
    Patch::new(schema, assigned.into_iter(), values.finish_partial()?).map(Some)
}

/// Whether a column is a label without a time, which is one of another type than `bool`. The `bool` ones that
/// a put omits are kept by a later stage, with their times.
fn is_undated(view: &MapView, column: usize) -> bool {
    let mut labels = view.enricher.iter().flat_map(|enricher| enricher.labels.iter());
    labels.any(|label| label.column == column && label.dated.is_none())
}

/// The columns whose fields a record lacks, and those that the map has gained since it was decoded.
fn absent_columns(record: &SourceRecord, row: RowRef<'_>) -> impl Iterator<Item = usize> {
    let added = (0..row.schema().data_columns()).filter(move |column| row.lacks(*column));
    columns(row, &record.absent).chain(added)
}

/// Translates indices in the schema that has packed a row to those in the schema that reads it. Dropped
/// columns are left out.
fn columns(row: RowRef<'_>, indices: &[u16]) -> impl Iterator<Item = usize> {
    indices
        .iter()
        .filter_map(move |index| row.schema().indices_of(row.schema_id()).nth(usize::from(*index))?)
}

/// Rejects inserting a replacement that leaves out unchanged columns, since there is no stored row to take
/// them from.
fn check_complete(replacement: &Replacement, view: &MapView) -> Result<()> {
    let Some(schema) = view.map.schema() else { return Ok(()) };
    let row = RowRef::trusted(schema, &replacement.row)?;
    let Some(column) = columns(row, &replacement.unchanged).next() else { return Ok(()) };

    let name = &schema.columns()[column].name;
    let message = format!(
        "the update leaves out the unchanged column `{name}`, and the map has no row to take it from"
    );
    Err(Error::not_found(message).hint(
        "have the upstream database send whole rows (in PostgreSQL with `REPLICA IDENTITY FULL`), and \
         update the row again",
    ))
}
