//! The stage `Resolve`: determines the effect of a request on the latest version of its row.
//!
//! The latest version includes uncommitted entries, so a write builds on the one before it without waiting
//! for its commit (protocol rule 7). Many operations are complete here, and are appended at once: rejections,
//! conditions that are not met, removals, and puts into a map that adds nothing to its rows. The others go
//! on, to `Process` for an entry processor, or to `Prepare` with a row that gets features, context or scores.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
};

use bytes::Bytes;
use embergrid_base::row::RowRef;
use embergrid_types::{Error, Result};

use super::{
    Next, Stage, WritePath,
    action::{Lifetime, RowAction, choose_action, patched, updated},
    append::Completion,
    features::read_features,
    operation::{Operation, Write},
    policy::Issuer,
    process::ProcessorCall,
    unstored::stored_len,
};
use crate::{
    partition::{
        limits::memory_limit_error, messages::effect::Effect, replica::entry::Change, request::Outcome,
        view::MapView,
    },
    store::{Parts, Record},
};

impl WritePath<'_> {
    /// Resolves an operation whose key is free, and appends it if it needs no further stage.
    #[inline]
    pub(super) fn resolve(&mut self, op: &mut Operation, effects: &mut Vec<Effect>) -> Next {
        // A client may chain its puts. One that has overtaken the put before it is rejected (rule 58).
        if let Err(error) = self.table.predecessors.check(&mut op.precedence) {
            self.detach_idempotency_key(op, effects);
            return Next::Go(Stage::rejection(error));
        }

        let current = self.current_row(op, effects);
        if let Issuer::Source(index) = op.issuer {
            let (record, rules) = self.table.ingestion.record(op, index);
            op.policy.adapt_to_record(record, rules, current.is_some());
        }

        let completion = match self.take_action(op, current) {
            Ok(Continue(stage)) => return Next::Go(stage),
            Ok(Break(completion)) => completion,
            Err(error) => Completion::rejection(error),
        };

        // After a transient rejection the client sends the write again, so the next one of its chain must not
        // pass yet.
        if !completion.is_transient() {
            self.table.predecessors.resolved(&mut op.precedence);
        }
        self.append(op, completion, effects)
    }

    /// The latest version of an operation's row.
    ///
    /// A row is *overdue* if it should have expired before this primary began to serve, as after a long
    /// outage. Such a row is expired first, so that the operation does not see it (rule 108).
    #[inline]
    fn current_row(&mut self, op: &Operation, effects: &mut Vec<Effect>) -> Option<Record> {
        let map = op.request.map;
        let row = op.latest_row(&self.log)?;
        let is_due =
            self.log.state.store.is_overdue(map, &row) && row.expires_before(self.log.partition_time());

        // A row may become overdue while a processor runs on it, if the primary's lease lapses and returns.
        // The processor's output belongs to the row that it has read, so that row is not expired here.
        let is_in_use = op.output.is_some();
        if !is_due || is_in_use || !self.view.maps.contains_key(&map) {
            return Some(row);
        }

        self.append_expiry(map, row, effects);
        op.latest_row(&self.log)
    }

    /// Checks that the operation may run, and carries out its action. Returns either its result (`Break`), or
    /// the stage in which it goes on (`Continue`).
    fn take_action(&self, op: &Operation, current: Option<Record>) -> Result<ControlFlow<Completion, Stage>> {
        let log = &self.log;
        let request = &*op.request;
        let map = op.request.map;
        let view = self.view.maps.get(&map).ok_or_else(|| {
            let partition = log.env.partition;
            let version = self.view.version;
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
            // A write that is not applied has still read the row, which resets its idle time.
            log.state.store.touch(map, op.hash);
        }

        if view.map.archive.is_some()
            && let Some(queued) = self.queue_if_archived(op, view, current.is_some())?
        {
            return Ok(Break(queued));
        }

        match op.issuer {
            Issuer::Source(index) => return self.take_record(op, index, view, current),
            Issuer::Recall => return self.take_label(op, view, current),
            Issuer::Client | Issuer::Job(_) => {}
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
            RowAction::Features(time, entity) => {
                let features = read_features(log, view, request, entity, time)?;
                Completion::answer(Ok(features))
            }
            RowAction::Remove(old) => Completion::change(&request.op, Change::Remove { map, old }),
            RowAction::SetTtl(old, ttl) => {
                let new = Record::new(&Parts { expires_at: log.expires_at(ttl), ..old.parts() });
                Completion::change(&request.op, Change::Metadata { map, old, new })
            }
        };
        Ok(Break(completion))
    }

    /// Writes `value` over the row `old`, if memory allows. The operation is complete at once, unless the map
    /// adds values to the row or it is a dry run.
    pub(super) fn write_row(
        &self,
        op: &Operation,
        view: &Arc<MapView>,
        old: Option<Record>,
        value: &Bytes,
        lifetime: Lifetime,
    ) -> Result<ControlFlow<Completion, Stage>> {
        // The row was packed before a column was dropped, and its partition may be compacted already.
        let repacked = view.repacked_if_moved(value)?;
        let value = repacked.as_ref().unwrap_or(value);

        if op.policy.stores {
            let len = stored_len(view, value)?;
            self.log.head.charges.check(&view.map, old.as_ref(), len)?;
            if let Some(node) = self.log.full_node(old.as_ref(), len) {
                return Err(memory_limit_error(node, self.log.env.partition));
            }
        }

        if adds_values(view) || !op.policy.stores {
            let write = Write::new(value.clone(), lifetime, view.clone(), old);
            return Ok(Continue(Stage::Prepare(write)));
        }

        let mut parts = Parts::of(op.request.key.packed(), value);
        lifetime.stamp(&mut parts, &self.log);
        let put = Change::Put { map: op.request.map, old, new: Record::new(&parts) };
        Ok(Break(Completion::change(&op.request.op, put)))
    }
}

/// Whether the rows of a map pass the stages from `Prepare` to `Assemble`.
fn adds_values(view: &MapView) -> bool {
    !view.bindings.is_empty()
        || !view.deciders.is_empty()
        || !view.retired_outcomes().is_empty()
        || view.map.is_event_map()
        || view.enricher.is_some()
        || view.map.has_unstored_column()
}

/// Rejects a row whose schema is not known at this catalog version. The node that has checked the row may be
/// ahead of this partition, so the error asks for a retry.
pub(super) fn check_schema(view: &MapView, value: &[u8]) -> Result<()> {
    let Some(schema) = view.map.schema() else { return Ok(()) };
    match RowRef::trusted(schema, value) {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::unavailable(error.message)
            .hint("the partition may not have the map's latest schema yet: retry")),
    }
}
