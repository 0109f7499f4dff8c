//! The action that an operation takes on its row: a pure function of the request and the current row.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_base::{
    mutant::Mutant,
    row::{Patch, RowRef},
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
    store::{Parts, Record, SourceMark},
};

/// The time to live of a written row, and the mark by which a resync may remove it earlier.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lifetime {
    /// Counted from the write; for ever if none.
    New(Option<Ttl>, Option<SourceMark>),
    /// Until the same time as before; for ever if none.
    Kept(Option<Timestamp>, Option<SourceMark>),
}

impl Lifetime {
    /// The lifetime of a put with this time to live, or else with the map's.
    pub(super) fn of_put(ttl: Option<Ttl>, mark: Option<SourceMark>, map: &MapView) -> Self {
        Lifetime::New(ttl.or(map.map.expiry.ttl_ms.map(|ms| Ttl { ms })), mark)
    }

    /// The lifetime of an update of this row.
    pub(super) fn of_update(old: &Record) -> Self {
        Lifetime::Kept(old.expires_at(), old.source_mark().filter(|_| !Mutant::UpdateDropsMark.is_on()))
    }

    /// Gives a row the version, the expiry and the mark with which the next entry writes it.
    #[inline]
    pub(super) fn stamp(self, row: &mut Parts<'_>, log: &LogWriter<'_>) {
        (row.expires_at, row.source_mark) = match self {
            Lifetime::New(ttl, mark) => (log.expires_at(ttl), mark),
            Lifetime::Kept(expires_at, mark) => (expires_at, mark),
        };
        row.row_version = RowVersion(log.next_seq().0);
    }
}

/// The effect of an operation, given the current row.
#[derive(Debug)]
pub(super) enum RowAction<'a> {
    /// Nothing changes.
    Answer(Answer),
    /// The row is written.
    Write(&'a Bytes, Lifetime),
    /// The row is computed from this one.
    Update(Record, Arc<Update>),
    /// Some columns of this row are set.
    Patch(Record, &'a Patch),
    /// A processor has to run.
    Invoke(&'a Arc<Invocation>),
    /// This row is removed.
    Remove(Record),
    /// This row's expiry changes.
    SetTtl(Record, Option<Ttl>),
    /// The features of the entity are read, at this time and under this name.
    Features(Option<Timestamp>, Option<&'a str>),
}

/// Evaluates the condition of an operation on the current row.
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
            None => {
                let error = Error::not_found("there is no row to update");
                let mut labels =
                    map.map.enrichment.labels.iter().filter_map(|label| map.map.schema()?.column(label));
                let sets_label = labels.any(|at| update.assigns(at));
                RowAction::Answer(Err(Box::new(if sets_label {
                    map.explain_missing_row(error)
                } else {
                    error
                })))
            }
        },
        Op::Patch(patch) => match current {
            Some(record) => RowAction::Patch(record.clone(), patch),
            None => RowAction::Answer(Ok(not_applied(None, false))),
        },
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

/// A processor creates a row as a put does, and changes one as an update does.
fn action_of_edit<'a>(edit: &'a RowEdit, current: Option<&Record>, map: &MapView) -> RowAction<'a> {
    match (edit, current) {
        (RowEdit::Write(value), Some(old)) => RowAction::Write(value, Lifetime::of_update(old)),
        (RowEdit::Write(value), None) => RowAction::Write(value, Lifetime::of_put(None, None, map)),
        (RowEdit::Remove, Some(old)) => RowAction::Remove(old.clone()),
        (RowEdit::Remove, None) | (RowEdit::Keep, _) => RowAction::Answer(Ok(not_applied(current, false))),
    }
}

enum Condition {
    Met,
    NotMet,
    Conflict(Box<Error>),
}

fn condition(mode: PutMode, current: Option<&Record>) -> Condition {
    let met = match mode {
        PutMode::Always | PutMode::Rescore | PutMode::DryRun | PutMode::History => true,
        PutMode::IfAbsent => current.is_none(),
        PutMode::IfPresent => current.is_some(),
        PutMode::IfVersion(expected) => {
            if current.map(Record::row_version) != Some(expected) {
                return Condition::Conflict(conflict(expected, current));
            }
            true
        }
    };
    if met { Condition::Met } else { Condition::NotMet }
}

#[cold]
fn conflict(expected: RowVersion, current: Option<&Record>) -> Box<Error> {
    let message = match current {
        Some(record) => format!("the row has version {}, not {expected}", record.row_version()),
        None => format!("there is no row, so none of version {expected}"),
    };
    Box::new(Error::conflict(message).hint("read the row again, then retry with its current version"))
}

fn not_applied(current: Option<&Record>, want_old: bool) -> Outcome {
    Outcome {
        applied: false,
        version: current.map(Record::row_version),
        old: current.filter(|_| want_old).cloned(),
        ..Outcome::default()
    }
}

/// The row that an update computes from the current one.
pub(super) fn updated(update: &Update, map: &MapView, key: &Key, old: &Record) -> Result<Bytes> {
    let Some(schema) = map.map.schema() else {
        return Err(Error::invalid(format!(
            "the map `{}` is plain: its values have no columns",
            map.map.name
        )));
    };
    if update.schema() != schema.id() {
        return Err(Error::unavailable(format!(
            "the map `{}` has changed its schema meanwhile",
            map.map.name
        ))
        .hint("retry"));
    }
    let row = RowRef::trusted(schema, old.value())?;
    Ok(update.apply(row, key.payload())?.into())
}

/// The row that a patch makes of the current one.
pub(super) fn patched(patch: &Patch, map: &MapView, old: &Record) -> Result<Bytes> {
    let schema = map.map.schema().ok_or_else(|| Error::internal("a patch was applied to a plain map"))?;
    Ok(patch.apply(RowRef::trusted(schema, old.value())?)?.into())
}
