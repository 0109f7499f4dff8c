//! The stage `Resolve`: turns a request into an answer, a change or a row to complete, given the latest version of its row.

use std::{
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
};

use bytes::Bytes;
use embergrid_base::{
    row::RowRef,
    types::{Error, Result},
};

use super::{
    Next, Stage, WritePath,
    action::{Lifetime, RowAction, choose_action, patched, updated},
    append::Completion,
    features::read_features,
    novelty::Novelty,
    operation::{Operation, Write},
    policy::Issuer,
    process::ProcessorCall,
    record::{check_complete, is_unchanged, row_to_write},
    removal::has_own_values,
};
use crate::{
    partition::{
        Change, Effect, MapView, Op, Outcome, RecordOp, ReplacementKind, SourceRecord, SourceRules,
        primary::log_writer::memory_limit_error,
        producers::{
            sweep::{is_stale, keep_row},
            tombstones::{Tombstone, Tombstones},
        },
    },
    store::{Parts, Record, SourceMark},
};

impl WritePath<'_> {
    #[inline]
    pub(super) fn resolve(&mut self, op: &mut Operation, effects: &mut Vec<Effect>) -> Next {
        if let Err(error) = self.table.predecessors.check(&mut op.precedence) {
            self.detach_idempotency_key(op, effects);
            return Next::Go(Stage::refusal(error));
        }
        let current = self.current_row(op, effects);
        let completion = match self.take_action(op, current) {
            Ok(Continue(stage)) => return Next::Go(stage),
            Ok(Break(mut completion)) => {
                self.trace_removal(op, &mut completion);
                completion
            }
            Err(error) => Completion::refusal(error),
        };
        if !completion.is_transient() {
            self.table.predecessors.resolved(&mut op.precedence);
        }
        self.append(op, completion, effects)
    }

    /// The latest version of an operation's row. An overdue row expires first, so that the operation does not see it (rule 108).
    #[inline]
    fn current_row(&mut self, op: &Operation, effects: &mut Vec<Effect>) -> Option<Record> {
        let map = op.request.map;
        let row = op.latest_row(&self.log)?;
        let is_due =
            self.log.state.store.is_overdue(map, &row) && row.expires_before(self.log.partition_time());

        // A lease may lapse and return while a processor runs. Its output then still belongs to the row that it has read.
        let is_in_use = op.output.is_some();
        if !is_due || is_in_use || !self.view.maps.contains_key(&map) {
            return Some(row);
        }
        self.append_expiry(map, row, effects);
        op.latest_row(&self.log)
    }

    fn take_action(&self, op: &Operation, current: Option<Record>) -> Result<ControlFlow<Completion, Stage>> {
        let (log, request, map) = (&self.log, &*op.request, op.request.map);
        let view = self.view.maps.get(&map).ok_or_else(|| {
            let (partition, version) = (log.env.partition, self.view.version);
            Error::not_found(format!("partition {partition} has no map {map} at catalog version {version}"))
        })?;
        if op.policy.stores {
            view.map.check_writable()?;
        }
        self.table.ingestion.check_guard(op, log)?;
        if self.is_skipped_by_job(op, current.as_ref())? {
            return Ok(Break(Completion::answer(Ok(Outcome::default()))));
        }
        if view.map.expiry.max_idle_ms.is_some() && op.policy.stores {
            // Also a write that is not applied has read the row.
            log.state.store.touch(map, op.hash);
        }
        if let Issuer::Source(index) = op.issuer
            && !matches!(request.op, Op::Patch(_))
        {
            return self.take_record(op, index, view, current);
        }
        let completion = match choose_action(op, current.as_ref(), view) {
            RowAction::Write(value, lifetime) => {
                check_schema(view, value)?;
                return self.write_row(op, view, current, value, lifetime);
            }
            RowAction::Update(old, update) => {
                let value = updated(&update, view, &request.key, &old)?;
                return self.write_row(op, view, current, &value, Lifetime::of_update(&old));
            }
            RowAction::Patch(old, patch) => {
                check_schema(view, &patch.values)?;
                let value = patched(patch, view, &old)?;
                return self.write_row(op, view, current, &value, Lifetime::of_update(&old));
            }
            RowAction::Invoke(invocation) => {
                let processor = self.view.processors.select(&invocation.processor)?.clone();
                let call = ProcessorCall {
                    processor,
                    invocation: invocation.clone(),
                    map: view.clone(),
                    row: current,
                };
                return Ok(Continue(Stage::Process(Box::new(call))));
            }
            RowAction::Answer(answer) => Completion::answer(answer),
            RowAction::Features(at, entity) => {
                Completion::answer(Ok(read_features(log, view, request, entity, at)?))
            }
            RowAction::Remove(old) => Completion::change(&request.op, Change::Remove { map, old }),
            RowAction::SetTtl(old, ttl) => {
                let new = Record::new(&Parts { expires_at: log.expires_at(ttl), ..old.parts() });
                Completion::change(&request.op, Change::Ttl { map, old, new })
            }
        };
        Ok(Break(completion))
    }

    /// Resolves a source's record other than an update (protocol rules 97 and 98).
    #[inline(never)]
    fn take_record(
        &self,
        op: &Operation,
        index: u32,
        view: &Arc<MapView>,
        current: Option<Record>,
    ) -> Result<ControlFlow<Completion, Stage>> {
        let (record, rules) = self.table.ingestion.record(op, index);
        let (map, mark) = (op.request.map, rules.mark(record.split));
        if let Some(row) = record.op.row()
            && let Some(next) = self.write_record(op, (record, rules), row, view, current.as_ref())?
        {
            return Ok(next);
        }
        let remove = |old| Change::Remove { map, old };
        let change = match (&record.op, mark) {
            (RecordOp::Remove | RecordOp::Withdraw(_), Some(mark)) => {
                current.filter(|row| !self.is_taken_over(row, mark)).map(remove)
            }
            (RecordOp::Remove | RecordOp::Withdraw(_), None) => current.map(remove),
            (RecordOp::Sweep, Some(mark)) => current.filter(|row| is_stale(row, mark)).map(remove),
            (RecordOp::Keep | RecordOp::Replace(_), Some(mark)) if !record.is_filtered => {
                keep_row(map, current, mark)
            }
            _ => None,
        };
        Ok(Break(match change {
            Some(change) => Completion::change(&op.request.op, change),
            None => Completion::answer(Ok(Outcome::default())),
        }))
    }

    /// Writes the `row` of a put or a replacement over the stored or the retained one; none if the record is skipped.
    #[inline]
    fn write_record(
        &self,
        op: &Operation,
        (record, rules): (&SourceRecord, &SourceRules),
        row: &Bytes,
        view: &Arc<MapView>,
        current: Option<&Record>,
    ) -> Result<Option<ControlFlow<Completion, Stage>>> {
        check_schema(view, row)?;
        let (kind, mark) = (record.op.replacement_kind(), rules.mark(record.split));
        let is_refresh = kind == Some(ReplacementKind::Refresh);
        // A table's deletes come last in their transaction, so a move may find another row at its key. In a log that is read
        // again, it finds its own.
        let may_return = current.is_none() || (kind == Some(ReplacementKind::Move) && mark.is_some());
        let may_have_trace =
            view.rolling.is_some() || (!rules.never_withdraws && has_own_values(view, rules));
        let tombstone = match may_return && may_have_trace {
            true => Tombstones { log: &self.log, map: view }.get_newer(record.key.packed(), current),
            false => Tombstone::default(),
        };
        // An insert with another time uses the key again, for a new event. After a sweep, any write may be of such an event.
        let time = || view.rolling.as_ref()?.time_in(row);
        let is_same_row = tombstone.swept_by.is_none() && (kind.is_some() || record.enters_filter);
        let retained =
            tombstone.row.filter(|_| is_same_row || tombstone.time.is_none_or(|then| time() == Some(then)));
        let is_restored = retained.is_some();
        // A retained row has missed the updates outside of `where`, so its large values may be outdated.
        if is_restored
            && kind != Some(ReplacementKind::Move)
            && let RecordOp::Replace(replacement) = &record.op
            && let Some(schema) = view.map.schema()
        {
            check_complete(replacement, RowRef::trusted(schema, row)?)?;
        }
        let old = retained.or_else(|| current.cloned());
        let novelty = match &old {
            Some(_) if is_restored => Some(Novelty::Changed),
            Some(stored) if is_refresh && is_unchanged(row, stored, view)? => None,
            Some(_) => Some(Novelty::of_overwrite(&record.op)),
            None => Novelty::of_absent(record, rules, tombstone.time, view, &self.log),
        };
        let Some(novelty) = novelty else { return Ok(None) };
        let row = row_to_write(record, row, old.as_ref(), rules, view)?;
        let lifetime = match &old {
            Some(stored) if is_refresh => Lifetime::Kept(stored.expires_at(), mark),
            _ => Lifetime::of_put(None, mark, view),
        };
        // A restored row takes the memory of its tombstone, which the stage `Assemble` strips.
        let mut next = match is_restored {
            true => Continue(Stage::Prepare(Write::new(row.into_owned(), lifetime, view.clone(), old))),
            false => self.write_row(op, view, old, &row, lifetime)?,
        };
        if let Continue(Stage::Prepare(write)) = &mut next {
            (write.novelty, write.is_restored) = (novelty, is_restored);
        }
        Ok(Some(next))
    }

    /// Whether another source than that of `own` has put a row, and still exists. The row is then in that source's table.
    fn is_taken_over(&self, row: &Record, own: SourceMark) -> bool {
        let mut marks = self.view.splits.iter().filter_map(|(id, split)| split.rules.mark(*id));
        row.source_mark()
            .is_some_and(|mark| !mark.shares_source(own) && marks.any(|open| open.shares_source(mark)))
    }

    /// Writes a row, if memory allows: as it is, unless the map adds values to it.
    fn write_row(
        &self,
        op: &Operation,
        view: &Arc<MapView>,
        old: Option<Record>,
        value: &Bytes,
        lifetime: Lifetime,
    ) -> Result<ControlFlow<Completion, Stage>> {
        if op.policy.stores {
            self.log.head.charges.check(&view.map, old.as_ref(), value)?;
            if let Some(node) = self.log.full_node(old.as_ref(), value) {
                return Err(memory_limit_error(node, self.log.env.partition));
            }
        }

        if adds_values(view) || !op.policy.stores {
            return Ok(Continue(Stage::Prepare(Write::new(value.clone(), lifetime, view.clone(), old))));
        }
        let mut parts = Parts::of(op.request.key.packed(), value);
        lifetime.stamp(&mut parts, &self.log);
        let new = Record::new(&parts);
        Ok(Break(Completion::change(&op.request.op, Change::Put { map: op.request.map, old, new })))
    }
}

/// Whether the rows of a map pass the stages from `Prepare` to `Assemble`.
fn adds_values(view: &MapView) -> bool {
    !view.bindings.is_empty()
        || !view.deciders.is_empty()
        || !view.retired_outcomes().is_empty()
        || view.map.is_event_map()
        || view.enricher.is_some()
}

/// Refuses a row whose schema is not known at this catalog version.
fn check_schema(view: &MapView, value: &[u8]) -> Result<()> {
    let Some(schema) = view.map.schema() else { return Ok(()) };
    RowRef::trusted(schema, value).map(drop).map_err(|error| {
        Error::unavailable(error.message)
            .hint("the partition may not have the map's latest schema yet: retry")
    })
}
