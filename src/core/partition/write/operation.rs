//! A client operation, and the decision over its row.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_base::{
    row::{Patch, RowRef},
    types::{Error, JobId, Key, RowVersion, Timestamp},
};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::enrichment::WriteContext;
use crate::{
    catalog::Invocation,
    expr::Update,
    partition::{
        Answer, Change, MapView, Op, Origin, Outcome, ProcessorOutput, PutMode, Request, RowEdit, Ttl,
        primary::entities::AdmittedEvent,
        scores::{canary::Assignment, kept::KeptScores, requests::ScoreSet},
    },
    store::{KeyHash, Record},
};

/// Retries of one request that wait for its answer together. A further one displaces the oldest.
const MAX_RETRIES: usize = 8;

/// An admitted request.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) request: Box<Request>,
    pub(crate) hash: KeyHash,
    /// The origins of the request's retries, which get the same answer.
    pub(crate) retries: SmallVec<[Origin; 1]>,
    pub(crate) admitted_us: u64,
    pub(crate) issuer: Issuer,
    /// The output of its processor, once that has run.
    pub(crate) output: Option<Box<ProcessorOutput>>,
}

/// The origin of an operation. Only a client's has a reply of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Issuer {
    Client,
    /// The record with this index in the running batch of a source.
    Source(u32),
    /// A row of this update job.
    Job(JobId),
}

impl Operation {
    /// Whether it is a record of a source.
    pub(crate) fn is_record(&self) -> bool {
        matches!(self.issuer, Issuer::Source(_))
    }

    /// The request has arrived again. Returns the retry that this one displaces.
    pub(crate) fn add_retry(&mut self, origin: Origin) -> Option<Origin> {
        let displaced = (self.retries.len() == MAX_RETRIES).then(|| self.retries.remove(0));
        self.retries.push(origin);
        displaced
    }

    /// The scores that it keeps when it replaces `old` by the packed row `new`.
    pub(crate) fn kept_scores<'a>(
        &self,
        map: &'a MapView,
        old: Option<&'a Record>,
        new: &[u8],
    ) -> KeptScores<'a> {
        match (&self.request.op, old) {
            (Op::Put { mode: PutMode::Rescore | PutMode::DryRun, .. }, _) | (_, None) => {
                KeptScores::default()
            }
            (op, Some(old)) => KeptScores::find(map, old, new, op),
        }
    }
}

/// A row about to be written.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) value: Bytes,
    pub(crate) lifetime: Lifetime,
    /// The event that it is, in a map with rolling features.
    pub(crate) event: Option<Box<AdmittedEvent>>,
    /// Its reads and its events for other partitions, in a map with enrichment.
    pub(crate) context: Option<Box<WriteContext>>,
    /// Whether it creates a row that is too late to get rolling features, or is a dry run of one.
    pub(crate) is_too_late: bool,
    /// The revision that serves it, in a map with a candidate.
    pub(crate) assignment: Option<Assignment>,
}

impl Write {
    /// A write before its features and its context.
    pub(crate) fn new(value: Bytes, lifetime: Lifetime) -> Self {
        Write { value, lifetime, event: None, context: None, is_too_late: false, assignment: None }
    }
}

/// The time to live of a written row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lifetime {
    /// Counted from the write; for ever if none.
    New(Option<Ttl>),
    /// Until the same time as before; for ever if none.
    Kept(Option<Timestamp>),
}

impl Lifetime {
    /// That of a put with this time to live, or else with the map's.
    fn of_put(ttl: Option<Ttl>, map: &MapView) -> Self {
        Lifetime::New(ttl.or(map.map.expiry.ttl_ms.map(|ms| Ttl { ms })))
    }
}

/// The effect of an operation, given the current row.
#[derive(Debug)]
pub(crate) enum Decision<'a> {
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

/// A write that waits for its context or its scores.
#[derive(Debug)]
pub(crate) struct UnscoredWrite {
    pub(crate) write: Write,
    pub(crate) map: Arc<MapView>,
    pub(crate) scores: ScoreSet,
}

/// Decides an operation over the current row.
pub(crate) fn decide<'a>(op: &'a Operation, current: Option<&Record>, map: &MapView) -> Decision<'a> {
    match &op.request.op {
        Op::Put { value, mode, want_old, ttl } => match condition(*mode, current) {
            Condition::Met => Decision::Write(value, Lifetime::of_put(*ttl, map)),
            Condition::NotMet => Decision::Answer(Ok(not_applied(current, *want_old))),
            Condition::Conflict(error) => Decision::Answer(Err(error)),
        },
        Op::Remove { expected, want_old } => match (expected, current) {
            (Some(expected), _) if current.map(Record::row_version) != Some(*expected) => {
                Decision::Answer(Err(conflict(*expected, current)))
            }
            (_, Some(record)) => Decision::Remove(record.clone()),
            (_, None) => Decision::Answer(Ok(not_applied(None, *want_old))),
        },
        Op::RemoveUnchanged { version, value_hash } => match current {
            Some(record) if record.row_version() == *version && xxh3_64(record.value()) == *value_hash => {
                Decision::Remove(record.clone())
            }
            _ => Decision::Answer(Ok(not_applied(current, false))),
        },
        Op::Update(update) => match current {
            Some(record) => Decision::Update(record.clone(), update.clone()),
            None => Decision::Answer(Err(Box::new(
                map.explain_missing_row(Error::not_found("there is no row to update")),
            ))),
        },
        Op::Patch(patch) => match current {
            Some(record) => Decision::Patch(record.clone(), patch),
            None => Decision::Answer(Ok(not_applied(None, false))),
        },
        Op::Invoke(invocation) => match &op.output {
            Some(output) => decide_edit(&output.edit, current, map),
            None => Decision::Invoke(invocation),
        },
        Op::Features { at, entity } => Decision::Features(*at, entity.as_deref()),
        Op::SetTtl { ttl } => match current {
            Some(record) => Decision::SetTtl(record.clone(), *ttl),
            None => Decision::Answer(Ok(not_applied(None, false))),
        },
    }
}

/// A processor creates a row as a put does, and changes one as an update does.
fn decide_edit<'a>(edit: &'a RowEdit, current: Option<&Record>, map: &MapView) -> Decision<'a> {
    match (edit, current) {
        (RowEdit::Write(value), Some(old)) => Decision::Write(value, Lifetime::Kept(old.expires_at())),
        (RowEdit::Write(value), None) => Decision::Write(value, Lifetime::of_put(None, map)),
        (RowEdit::Remove, Some(old)) => Decision::Remove(old.clone()),
        (RowEdit::Remove, None) | (RowEdit::Keep, _) => Decision::Answer(Ok(not_applied(current, false))),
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
pub(crate) fn updated(update: &Update, map: &MapView, key: &Key, old: &Record) -> Result<Write, Error> {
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
    let value = update.apply(row, key.payload())?.into();
    Ok(Write::new(value, Lifetime::Kept(old.expires_at())))
}

/// The row that a patch makes of the current one.
pub(crate) fn patched(patch: &Patch, map: &MapView, old: &Record) -> Result<Bytes, Error> {
    let schema = map.map.schema().ok_or_else(|| Error::internal("a patch was applied to a plain map"))?;
    Ok(patch.apply(RowRef::trusted(schema, old.value())?)?.into())
}

/// The reply to an operation that was applied.
pub(crate) fn outcome(op: &Op, change: &Change, show_record: bool) -> Outcome {
    let show_record = show_record || matches!(op, Op::Update(_));
    let want_old = matches!(op, Op::Put { want_old: true, .. } | Op::Remove { want_old: true, .. });
    let (old, new) = change.row().map_or((None, None), |(_, old, new)| (old, new));
    Outcome {
        applied: true,
        version: new.map(Record::row_version),
        old: old.filter(|_| want_old).cloned(),
        record: new.filter(|_| show_record).cloned(),
        ..Outcome::default()
    }
}
