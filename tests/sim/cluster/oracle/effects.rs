//! Every entry is explained by one request or by the passing of time: it does what was asked for over the row
//! as it was, and answers accordingly.

use embergrid_core::{
    partition::{Answer, Change, Entry, Op, Outcome, Request, Ttl, WindowChange},
    store::Record,
};
use embergrid_types::{Class, Error, MapId, RowVersion, Timestamp};

use super::{Timeline, Verdict, ensure, processors, sources, stored_events};
use crate::{
    asked::{condition, holds, old_is},
    cluster::draft::KEY_WINDOW_MS,
    grid,
    processors::TRAP,
    readings,
};

/// The entry does what the request asks for.
pub(super) fn explained(of: &Timeline, request: &Request, answer: &Answer, entry: &Entry) -> Verdict {
    let before = of.rows.get(&(request.map, request.key.packed().to_vec()));
    let wrong = |what: &str| format!("{what}: {request:?} over {before:?} became {entry:?}");
    // The oracle of archives judges the queues of labels.
    if answer.as_ref().is_ok_and(|outcome| outcome.queued) {
        return ensure(entry.changes.iter().all(is_hidden), || wrong("queued and yet changed"));
    }
    if stored_events::is_met(of, request) {
        return stored_events::check(of, request, answer, entry).map_err(|broken| wrong(&broken));
    }

    let outcome = match answer {
        Ok(outcome) => outcome,
        Err(error) => {
            ensure(entry.changes.is_empty(), || wrong("rejected and yet changed"))?;
            return ensure(may_reject(of, request, before, error, entry), || wrong("no reason to reject"));
        }
    };
    if let Op::Invoke(call) = &request.op {
        let is_effect = processors::is_effect(&of.view, (request.map, before), call, outcome, entry);
        return ensure(is_effect, || wrong("the processor has seen another row"));
    }
    ensure(outcome.applied == holds(&request.op, before), || wrong("the condition"))?;
    ensure(old_is(outcome, &request.op, before), || wrong("the row shown"))?;
    if !outcome.applied {
        let version = before.map(Record::row_version);
        return ensure(outcome.version == version && entry.changes.is_empty(), || wrong("not applied"));
    }
    let expires_at = |ttl: Option<Ttl>| ttl.map(|ttl| Timestamp(entry.time.0 + ttl.ms as i64));
    // The oracle of context judges the events.
    let changes: Vec<&Change> = entry.changes.iter().filter(|change| !is_hidden(change)).collect();
    match (&request.op, &changes[..]) {
        (
            Op::Put { value, ttl, .. },
            [Change::Put { map, new, .. }] | [Change::Put { map, new, .. }, Change::Window { .. }],
        ) => {
            let fits = amount(of, request, new) == grid::read(&of.view, *map, value).0;
            ensure(fits, || wrong("another row"))?;
            ensure(new.expires_at() == expires_at(*ttl), || wrong("the expiry"))?;
            ensure(is_written(request, entry, outcome, new), || wrong("the version"))
        }
        (Op::Update(_), [Change::Put { new, .. }]) => {
            let raised = before.is_some_and(|old| amount(of, request, new) == amount(of, request, old) + 1);
            ensure(raised, || wrong("another row"))?;
            let expiry = before.and_then(Record::expires_at);
            ensure(new.expires_at() == expiry, || wrong("the expiry"))?;
            ensure(is_written(request, entry, outcome, new), || wrong("the version"))
        }
        (Op::Remove { .. }, [Change::Remove { .. }]) => Ok(()),
        (Op::SetTtl { ttl }, [Change::Metadata { new, .. }]) => {
            ensure(new.expires_at() == expires_at(*ttl), || wrong("the expiry"))
        }
        _ => Err(wrong("another change")),
    }
}

/// Whether it changes an outbox or a mark.
pub(super) fn is_hidden(change: &Change) -> bool {
    matches!(change, Change::Trim { .. }) || change.row().is_some_and(|(table, ..)| table >= MapId::HIDDEN)
}

fn amount(of: &Timeline, request: &Request, record: &Record) -> i64 {
    grid::read(&of.view, request.map, record.value()).0
}

fn is_written(request: &Request, entry: &Entry, outcome: &Outcome, new: &Record) -> bool {
    let version = RowVersion(entry.position.seq.0);
    new.key() == request.key.packed() && new.row_version() == version && outcome.version == Some(version)
}

fn may_reject(
    of: &Timeline,
    request: &Request,
    before: Option<&Record>,
    error: &Error,
    entry: &Entry,
) -> bool {
    let is_write = matches!(request.op, Op::Put { .. } | Op::Update(_) | Op::Invoke(_));
    let strict = of.view.maps.get(&request.map).is_some_and(|map| {
        map.map.name == grid::STRICT || map.map.name == readings::MAP && map.rolling.is_none()
    });
    match error.class {
        Class::Conflict if matches!(request.op, Op::Remove { .. }) && of.is_archived(request.map) => {
            of.rows.contains_key(&(request.map.queued_labels(), request.key.packed().to_vec()))
        }
        Class::Conflict => !condition(&request.op, before),
        Class::NotFound => matches!(request.op, Op::Update(_)) && before.is_none(),
        Class::Invalid if matches!(&request.op, Op::Invoke(call) if call.argument == TRAP) => true,
        Class::Invalid => of.is_payments(request.map) && of.ledger.rejects(&request.op, entry),
        // There was no score.
        Class::Deadline => is_write && strict,
        _ => false,
    }
}

/// An entry that nobody asked for.
pub(super) fn spontaneous(of: &Timeline, entry: &Entry) -> Verdict {
    // The oracles of rolling features and of context judge these.
    let is_upkeep = |change: &Change| {
        matches!(
            change,
            Change::Window {
                change: WindowChange::Backfill(_) | WindowChange::BackfillSection(..) | WindowChange::Drop(_),
                ..
            }
        ) || matches!(
            change,
            Change::Window { change: WindowChange::Events(_) | WindowChange::Restore(_), .. }
        ) || is_hidden(change)
            || of.is_backfill(change)
            || super::scores::is_of_job(of, change)
            || super::erasures::is_of_job(&of.view, change)
            || super::archive::is_of_job(&of.view, change)
            || super::alterations::is_of_job(&of.view, change)
    };
    let expected = match &entry.changes[..] {
        changes @ [_, ..] if changes.iter().all(is_upkeep) => true,
        [Change::Define { .. }, rest @ ..] => rest.iter().all(is_hidden),
        [Change::Catalog(_), defined @ ..] => defined.iter().all(|change| {
            matches!(change, Change::Define { .. } | Change::Remove { map: MapId::JOB_POSITIONS, .. })
        }),
        [Change::Expire { old, .. }, rest @ ..] if rest.iter().all(is_hidden) => {
            old.expires_at().is_some_and(|at| at <= entry.time)
        }
        [Change::Scored { old, new, map }] => {
            old.row_version() == new.row_version()
                && (old.unscored() || old.is_owed_reasons())
                && old.expires_at() == new.expires_at()
                && grid::read(&of.view, *map, old.value()).0 == grid::read(&of.view, *map, new.value()).0
        }
        [Change::EvictSessions(_) | Change::EndSession(_)] => true,
        [Change::ExpireKeys(before)] => before.0 + i64::from(KEY_WINDOW_MS) <= entry.time.0,
        _ => sources::explains(&of.view, entry) || processors::job_write(&of.view, entry).is_some(),
    };
    ensure(expected, || format!("nobody asked for {entry:?}"))
}
