//! The action that an operation takes on its row: a pure function of the request and the current row.
//!
//! The stage `Resolve` calls [`choose_action`], which evaluates conditions such as "only if absent" or "only
//! at this version", and then carries out the [`RowAction`]. Nothing in this file changes the partition.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_base::{
    mutant::Mutant,
    row::{Patch, RowRef, Schema},
};
use embergrid_catalog::Invocation;
use embergrid_definitions::expr::Update;
use embergrid_types::{Error, Key, Result, RowVersion, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use super::operation::Operation;
use crate::{
    partition::{
        commit::log_writer::LogWriter,
        messages::invocation::RowEdit,
        replica::entry::Answer,
        request::{Op, Outcome, PutMode, Ttl},
        view::MapView,
    },
    store::{Parts, Record, SourceTag},
};

/// The expiry of a written row, and its source tag. The tag names the source connector that has put the row.
/// When that source reads its whole table again, it can thus remove the rows that are gone from the table.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lifetime {
    /// The row expires after this time to live, counted from its entry. With `None`, it never does.
    New(Option<Ttl>, Option<SourceTag>),
    /// The row keeps the expiry time that it had. With `None`, it never expires.
    Kept(Option<Timestamp>, Option<SourceTag>),
}

impl Lifetime {
    /// The lifetime of a put with this time to live, or else with the map's.
    pub(super) fn of_put(ttl: Option<Ttl>, source_tag: Option<SourceTag>, map: &MapView) -> Self {
        let map_ttl = map.map.expiry.ttl_ms.map(|ms| Ttl { ms });
        Lifetime::New(ttl.or(map_ttl), source_tag)
    }

    /// The lifetime of an update of this row, which changes neither its expiry time nor its source tag.
    pub(super) fn of_update(old: &Record) -> Self {
        let source_tag = if Mutant::UpdateDropsTag.is_on() { None } else { old.source_tag() };
        Lifetime::Kept(old.expires_at(), source_tag)
    }

    /// Gives a row the version, the expiry time and the source tag with which the next entry writes it.
    #[inline]
    pub(super) fn stamp(self, row: &mut Parts<'_>, log: &LogWriter<'_>) {
        match self {
            Lifetime::New(ttl, source_tag) => {
                row.expires_at = log.expires_at(ttl);
                row.source_tag = source_tag;
            }
            Lifetime::Kept(expires_at, source_tag) => {
                row.expires_at = expires_at;
                row.source_tag = source_tag;
            }
        }
        row.row_version = RowVersion(log.next_seq().0);
    }
}

/// The effect of an operation, given the current row.
#[derive(Debug)]
pub(super) enum RowAction<'a> {
    /// Nothing changes, and the operation gets this answer.
    Answer(Answer),
    /// This packed row is written.
    Write(&'a Bytes, Lifetime),
    /// The new row is computed from this one.
    Update(Record, Arc<Update>),
    /// Some columns of this row are set.
    Patch(Record, &'a Patch),
    /// A processor has to run.
    Invoke(&'a Arc<Invocation>),
    /// This row is removed.
    Remove(Record),
    /// This row's expiry changes.
    SetTtl(Record, Option<Ttl>),
    /// The features of the key's entity are read. The fields are those of [`Op::Features`].
    Features(Option<Timestamp>, Option<&'a str>),
}

/// Evaluates the condition of an operation on the current row, and chooses its action.
pub(super) fn choose_action<'a>(op: &'a Operation, current: Option<&Record>, map: &MapView) -> RowAction<'a> {
    match &op.request.op {
        Op::Put { value, mode, want_old, ttl } => match condition(*mode, current) {
            Condition::Met => RowAction::Write(value, Lifetime::of_put(*ttl, None, map)),
            Condition::NotMet => RowAction::Answer(Ok(not_applied(current, *want_old))),
            Condition::Conflict(error) => RowAction::Answer(Err(error)),
        },
        Op::Remove { expected, want_old } => match (expected, current) {
            (Some(expected), _) if current.map(Record::row_version) != Some(*expected) => {
                RowAction::Answer(Err(conflict(*expected, current)))
            }
            (_, Some(record)) => RowAction::Remove(record.clone()),
            (_, None) => RowAction::Answer(Ok(not_applied(None, *want_old))),
        },
        Op::RemoveUnchanged { version, value_hash } => match current {
            Some(record) if record.row_version() == *version && xxh3_64(record.value()) == *value_hash => {
                RowAction::Remove(record.clone())
            }
            _ => RowAction::Answer(Ok(not_applied(current, false))),
        },
        Op::Update(update) => match current {
            Some(record) => RowAction::Update(record.clone(), update.clone()),
            None => RowAction::Answer(Err(Box::new(missing_row_error(update, map)))),
        },
        Op::Patch(patch) => match current {
            Some(record) => RowAction::Patch(record.clone(), patch),
            None => RowAction::Answer(Ok(not_applied(None, false))),
        },
        // An invocation is resolved twice: before its processor has run, and again with the output.
        Op::Invoke(invocation) => match &op.output {
            Some(output) => action_of_edit(&output.edit, current, map),
            None => RowAction::Invoke(invocation),
        },
        Op::Features { at, entity } => RowAction::Features(*at, entity.as_deref()),
        Op::SetTtl { ttl } => match current {
            Some(record) => RowAction::SetTtl(record.clone(), *ttl),
            None => RowAction::Answer(Ok(not_applied(None, false))),
        },
    }
}

/// The action for the output of a processor, which creates a row as a put does, and changes one as an update
/// does.
fn action_of_edit<'a>(edit: &'a RowEdit, current: Option<&Record>, map: &MapView) -> RowAction<'a> {
    match (edit, current) {
        (RowEdit::Write(value), Some(old)) => RowAction::Write(value, Lifetime::of_update(old)),
        (RowEdit::Write(value), None) => RowAction::Write(value, Lifetime::of_put(None, None, map)),
        (RowEdit::Remove, Some(old)) => RowAction::Remove(old.clone()),
        (RowEdit::Remove, None) | (RowEdit::Keep, _) => RowAction::Answer(Ok(not_applied(current, false))),
    }
}

/// The result of checking a put's mode against the current row.
enum Condition {
    Met,
    NotMet,
    Conflict(Box<Error>),
}

fn condition(mode: PutMode, current: Option<&Record>) -> Condition {
    match mode {
        PutMode::Always | PutMode::Rescore | PutMode::DryRun | PutMode::History => Condition::Met,
        PutMode::IfAbsent if current.is_none() => Condition::Met,
        PutMode::IfPresent if current.is_some() => Condition::Met,
        PutMode::IfAbsent | PutMode::IfPresent => Condition::NotMet,
        PutMode::IfVersion(expected) if current.map(Record::row_version) == Some(expected) => Condition::Met,
        PutMode::IfVersion(expected) => Condition::Conflict(conflict(expected, current)),
    }
}

#[cold]
fn conflict(expected: RowVersion, current: Option<&Record>) -> Box<Error> {
    let message = match current {
        Some(record) => format!("the row has version {}, not {expected}", record.row_version()),
        None => format!("there is no row, so none of version {expected}"),
    };
    Box::new(Error::conflict(message).hint("read the row again, then retry with its current version"))
}

/// The error of an update that finds no row. One that sets a label gets a hint on why the row may be missing.
fn missing_row_error(update: &Update, map: &MapView) -> Error {
    let error = Error::not_found("there is no row to update");
    let mut label_columns =
        map.map.enrichment.labels.iter().filter_map(|label| map.map.schema()?.column(label));
    let sets_label = label_columns.any(|column| update.assigns(column));
    if sets_label { map.explain_missing_row(error) } else { error }
}

/// The outcome of an operation that leaves the row as it is. With `want_old`, it includes that row.
fn not_applied(current: Option<&Record>, want_old: bool) -> Outcome {
    Outcome {
        applied: false,
        version: current.map(Record::row_version),
        old: if want_old { current.cloned() } else { None },
        ..Outcome::default()
    }
}

/// The row that an update computes from the current one.
pub(super) fn updated(update: &Update, map: &MapView, key: &Key, old: &Record) -> Result<Bytes> {
    let row = RowRef::trusted(check_update_schema(update, map)?, old.value())?;
    Ok(update.apply(row, key.payload())?.into())
}

/// The schema of a map, if an update was compiled for it.
pub(super) fn check_update_schema<'m>(update: &Update, map: &'m MapView) -> Result<&'m Schema> {
    let Some(schema) = map.map.schema() else {
        let message = format!("the map `{}` is plain: its values have no columns", map.map.name);
        return Err(Error::invalid(message));
    };

    // The update was compiled for one schema, and the partition may have another by now.
    if update.schema() != schema.id() {
        let message = format!("the map `{}` has changed its schema meanwhile", map.map.name);
        return Err(Error::unavailable(message).hint("retry"));
    }
    Ok(schema)
}

/// The row that a patch makes of the current one.
pub(super) fn patched(patch: &Patch, map: &MapView, old: &Record) -> Result<Bytes> {
    let schema = map.map.schema().ok_or_else(|| Error::internal("a patch was applied to a plain map"))?;
    let row = RowRef::trusted(schema, old.value())?;
    Ok(patch.apply(row)?.into())
}
