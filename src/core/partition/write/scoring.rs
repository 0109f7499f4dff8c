//! Synchronous scoring: a write waits for its scores, and row and scores commit in one entry.

use std::{collections::VecDeque, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    row::{Scalar, with_scores},
    types::{Class, Error, Key, MapId},
};
use smallvec::{SmallVec, smallvec};

use super::{
    key_locks::{MapKeyHash, OpId},
    operation::{Issuer, Operation, UnscoredWrite, Write},
    operations::{Completion, Operations, WaitingOperation},
};
use crate::{
    binding::{Compiled, Mode, OnDeadline, Scores},
    partition::{
        Change, Effect, MapView, Op, Outcome, ScoreTask, Served, ServedBy, Ticket,
        scores::{
            canary::Assignment,
            decisions::Undecided,
            kept::KeptScores,
            requests::{Requester, ScoreSet},
        },
    },
    rolling::Plan,
    store::{Lineage, Parts, Record},
};

/// Requests the scores of writes, and completes the writes when the scores are there or their time is up.
pub(crate) struct Scoring<'a> {
    pub(crate) operations: Operations<'a>,
}

impl Scoring<'_> {
    /// Requests the scores that a write waits for: those that it does not keep of the row that it replaces. It holds its key
    /// lock meanwhile. Its context is read and its columns are computed before.
    pub(crate) fn begin(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        mut write: Write,
        replaced: Option<&Record>,
        map: Arc<MapView>,
        effects: &mut Vec<Effect>,
    ) {
        if write.reads().is_some() {
            return self.read_context(op, held, write, map, effects);
        }
        let is_dry_run = op.request.op.is_read();
        let report =
            |incident| effects.extend((!is_dry_run).then(|| Effect::Incident(map.map.clone(), incident)));
        if let Some(value) = map.with_computed(&op.request.key, &write.value, report) {
            write.value = value.into();
        }
        let canary = map
            .canary_for(&op.request.key, &write.value, self.operations.log.context.me)
            .filter(|_| !map.has_stable_refusal(op.kept_scores(&map, replaced, &write.value).lineage))
            .cloned();
        let by = if canary.is_some() { ServedBy::Candidate } else { ServedBy::Stable };
        write.assignment = map.candidate.is_some().then(|| Assignment { stable: map.clone(), by });
        self.request(op, held, write, replaced, canary.unwrap_or(map), effects);
    }

    /// Requests the scores of a complete row under the view that serves it.
    fn request(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        mut write: Write,
        replaced: Option<&Record>,
        map: Arc<MapView>,
        effects: &mut Vec<Effect>,
    ) {
        let (is_dry_run, is_pending) = (op.request.op.is_read(), write.is_pending());
        let kept = op.kept_scores(&map, replaced, &write.value);
        let is_awaited = |binding: &&Arc<Compiled>| {
            (binding.mode == Mode::Sync || is_dry_run) && !kept.contains(binding.id) && !is_pending
        };
        let sync_bindings = || map.bindings.iter().filter(is_awaited);
        // The scores of sources and jobs have no deadline, or a backlog would be stored unscored.
        let since_us = if op.issuer == Issuer::Client { op.admitted_us } else { u64::MAX };
        let deadline = |binding: &Arc<Compiled>| since_us.saturating_add(binding.deadline_us);
        let deadlines = sync_bindings().map(deadline).chain(op.request.deadline_us);
        let deadline_us = deadlines.min().filter(|_| sync_bindings().next().is_some());
        if deadline_us.is_none() && write.event.is_none() && self.is_next(&op, held) {
            let outgoing = write.take_outgoing();
            let completion = self.assemble(&op, write, &map, ScoreSet::default(), (replaced, &kept), effects);
            return self.operations.complete_with(
                op,
                held,
                completion.unwrap_or_else(Completion::refusal),
                outgoing,
                effects,
            );
        }
        let is_stand_in = matches!(write.assignment, Some(Assignment { by: ServedBy::CandidateFailed, .. }));
        let mut unscored = UnscoredWrite { write, map: map.clone(), scores: ScoreSet::default() };

        if deadline_us.is_none_or(|deadline_us| deadline_us <= self.operations.log.context.now.mono_us) {
            // Nothing to wait for, or no time left.
            sync_bindings().for_each(|binding| unscored.scores.add_missing(binding.clone()));
            return self.complete(op, held, unscored, effects);
        }
        let id = self.hold(&op, held, &mut unscored.write);
        for binding in sync_bindings() {
            let ticket = self.operations.log.score_requests.issue(Requester::Operation(id));
            unscored.scores.add_requested(binding.clone(), ticket);
            effects.push(Effect::Score(ScoreTask {
                ticket,
                binding: binding.clone(),
                map: map.clone(),
                key: op.request.key.clone(),
                row: unscored.write.value.clone(),
                is_live: !is_dry_run && !op.request.op.is_history() && !is_stand_in,
            }));
        }
        self.operations.park(id, WaitingOperation { op, deadline_us, scoring: Some(unscored) });
    }

    /// Takes the result of one score request of a parked write.
    pub(crate) fn handle_result(
        &mut self,
        id: OpId,
        ticket: Ticket,
        result: Result<Scores, Error>,
        effects: &mut Vec<Effect>,
    ) {
        let waiting = self.operations.table.waiting.get_mut(&id);
        let Some(WaitingOperation { op, scoring: Some(UnscoredWrite { write, scores, map }), .. }) = waiting
        else {
            return;
        };
        if let Some((Assignment { stable, .. }, binding)) =
            write.assignment.as_ref().zip(scores.binding(ticket))
            && stable.stand_in(binding, &result).is_some()
        {
            let stable = stable.clone();
            return self.fall_back(id, stable, effects);
        }
        let is_optional = scores.binding(ticket).is_some_and(|binding| is_optional(op, binding));
        let refusal = match result {
            Ok(computed) => {
                scores.resolve(ticket, Some(computed));
                None
            }
            Err(error) if is_optional && error.is_transient() => {
                scores.resolve(ticket, None);
                None
            }
            // Later events may have counted this one (rule 29), and its label has to be stored too.
            Err(error) if is_optional && map.rolling.is_some() => {
                scores.refuse(ticket, &error);
                None
            }
            Err(mut error) => {
                // A source would send a record on which the model fails for ever, instead of storing a dead letter.
                if op.is_record() && error.class == Class::Internal {
                    error.class = Class::Invalid;
                }
                Some(match scores.binding(ticket) {
                    Some(binding) => map.mark_refusal(binding, error),
                    None => error,
                })
            }
        };
        if refusal.is_none() && !scores.is_complete() {
            return;
        }
        let Some(WaitingOperation { op, scoring: Some(unscored), .. }) = self.operations.unpark(id) else {
            return;
        };
        match refusal {
            Some(error) => self.operations.complete(op, Some(id), Completion::refusal(error), effects),
            None => self.complete(op, Some(id), unscored, effects),
        }
    }

    /// Scores a parked write again under the stable view, because the candidate has failed on it. The deadline starts again: the
    /// stable revision must not be late through the candidate's fault.
    fn fall_back(&mut self, id: OpId, stable: Arc<MapView>, effects: &mut Vec<Effect>) {
        let Some(WaitingOperation { mut op, scoring: Some(UnscoredWrite { mut write, .. }), .. }) =
            self.operations.unpark(id)
        else {
            return;
        };
        let log = &self.operations.log;
        op.admitted_us = log.context.now.mono_us;
        let replaced =
            log.latest(op.request.map, op.hash, op.request.key.packed()).filter(|_| write.event.is_none());
        write.assignment = Some(Assignment { stable: stable.clone(), by: ServedBy::CandidateFailed });
        self.request(op, Some(id), write, replaced.as_ref(), stable, effects);
    }

    /// Completes a write with the scores that have come. An event waits for the earlier ones of its entity, and takes the later
    /// ones along that have waited for it (rule 30). A record waits for the earlier ones of its batch (rule 71).
    pub(crate) fn complete(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        mut unscored: UnscoredWrite,
        effects: &mut Vec<Effect>,
    ) {
        let (map, entity) = (op.request.map, unscored.write.event.as_ref().map(|event| event.entity.clone()));
        let first = entity.as_ref().and_then(|entity| self.queue(map, entity)?.front().copied());
        if (first.is_some() && first != held && !Mutant::EventsOvertake.is_on()) || !self.is_next(&op, held) {
            unscored.scores.give_up();
            let id = self.hold(&op, held, &mut unscored.write);
            return self
                .operations
                .park(id, WaitingOperation { op, deadline_us: None, scoring: Some(unscored) });
        }
        self.store(op, held, unscored, effects);
        let Some(entity) = entity else { return };
        while let Some(id) = self.next_scored(map, &entity)
            && let Some(WaitingOperation { op, scoring: Some(unscored), .. }) = self.operations.unpark(id)
        {
            self.store(op, Some(id), unscored, effects);
        }
    }

    /// Prepares a write to wait: it holds the lock of its key and, if it is an event, its position in its entity's queue.
    pub(crate) fn hold(&mut self, op: &Operation, held: Option<OpId>, write: &mut Write) -> OpId {
        let table = &mut self.operations.table;
        let id = held.unwrap_or_else(|| table.new_id());
        if op.is_record() && held.is_none() {
            table.ingestion.enqueue(id);
        }
        if op.request.op.is_read() {
            // A dry run has read all that it needs, and callers may well use one key for all of theirs.
            table.locks.release(id, &mut table.runnable);
        } else if held.is_none() && !Mutant::ScoresWithoutSlot.is_on() {
            table.locks.acquire(id, smallvec![MapKeyHash::of(op.request.map, op.hash)]);
        }
        if let Some(event) = write.event.as_mut().filter(|event| !event.is_queued)
            && let Some(queue) = self.queue(op.request.map, &event.entity)
        {
            queue.push_back(id);
            event.is_queued = true;
        }
        id
    }

    fn queue(&mut self, map: MapId, entity: &Key) -> Option<&mut VecDeque<OpId>> {
        self.operations.log.head.entities.queue(map, entity.packed())
    }

    /// The first write in an entity's queue, if it waits for nothing else.
    fn next_scored(&mut self, map: MapId, entity: &Key) -> Option<OpId> {
        let id = *self.queue(map, entity)?.front()?;
        self.is_scored(id).then_some(id)
    }

    /// Whether a parked write waits for no read, no score and no earlier record.
    pub(crate) fn is_scored(&self, id: OpId) -> bool {
        let Some(WaitingOperation { op, scoring: Some(UnscoredWrite { write, scores, .. }), .. }) =
            self.operations.table.waiting.get(&id)
        else {
            return false;
        };
        write.reads().is_none() && scores.is_complete() && self.is_next(op, Some(id))
    }

    fn is_next(&self, op: &Operation, held: Option<OpId>) -> bool {
        !op.is_record() || self.operations.table.ingestion.is_next(held)
    }

    fn store(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        mut unscored: UnscoredWrite,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(queue) =
            unscored.write.event.as_ref().and_then(|event| self.queue(op.request.map, &event.entity))
            && let Some(index) = queue.iter().position(|id| Some(*id) == held)
        {
            queue.remove(index);
        }
        let outgoing = unscored.write.take_outgoing();
        let completion = self.completion(&op, unscored, effects).unwrap_or_else(Completion::refusal);
        self.operations.complete_with(op, held, completion, outgoing, effects);
    }

    /// Decides again which scores a write keeps: a missing score of the old row may have arrived while the write waited.
    fn completion(
        &self,
        op: &Operation,
        UnscoredWrite { write, map, scores }: UnscoredWrite,
        effects: &mut Vec<Effect>,
    ) -> Result<Completion, Error> {
        let old = self.operations.log.latest(op.request.map, op.hash, op.request.key.packed());
        let kept = op.kept_scores(&map, old.as_ref(), &write.value);
        self.assemble(op, write, &map, scores, (old.as_ref(), &kept), effects)
    }

    /// The row with the scores that it keeps and those that have come, and with its decisions; or a refusal if a required
    /// score is missing.
    fn assemble(
        &self,
        op: &Operation,
        write: Write,
        map: &MapView,
        mut scores: ScoreSet,
        (old, kept): (Option<&Record>, &KeptScores<'_>),
        effects: &mut Vec<Effect>,
    ) -> Result<Completion, Error> {
        scores.remove(|binding| kept.contains(binding));
        let is_live = !op.request.op.is_read() && !op.request.op.is_history() && !write.is_pending();
        let assignment = write.assignment.as_ref().filter(|_| is_live);
        let served = assignment
            .and_then(|assignment| Some((&assignment.stable, assignment.outcome(map, kept, &scores)?)));
        let report = |record: &Record| {
            let (stable, by) = served?;
            let known_series = self.known_series(&write, map, old);
            Some(Effect::Served(Served { map: stable.clone(), record: record.clone(), known_series, by }))
        };
        if let Some(late) = scores.missing().find(|binding| !is_optional(op, binding)) {
            effects.extend(report(&Record::new(&Parts::of(op.request.key.packed(), &write.value))));
            return Err(Error::deadline(format!(
                "the score of the binding `{}` did not come in time",
                late.name
            ))
            .hint("retry, or give the binding a longer deadline or `on_deadline = \"store_unscored\"`"));
        }
        if Mutant::RefusesAdmittedEvents.is_on() && write.event.is_some() && scores.missing().next().is_some()
        {
            return Err(Error::deadline("the score did not come in time"));
        }
        let value = match map.rolling.as_ref().filter(|_| write.event.is_some()) {
            Some(plan) => {
                let created = (plan.created, Scalar::I64(self.operations.log.next_seq().0 as i64));
                scored_or_refused(map, &write.value, &mut scores, &[created])
            }
            None => scored_value(map, &write.value, &scores, &kept.values)?,
        };
        let value = self.with_decisions(op, &write, map, value, (old, kept), effects)?;
        let added = scores.lineage().map(|from| map.mark_reasons(from, op.request.key.packed(), &value));
        let lineage: SmallVec<[Lineage<'_>; 2]> = kept.lineage.iter().copied().chain(added).collect();
        if op.request.op.is_read() {
            let record = Record::new(&Parts { lineage, ..Parts::of(op.request.key.packed(), &value) });
            return Ok(Completion::Answer(Ok(Outcome { record: Some(record), ..Outcome::default() })));
        }
        let decided = kept.bindings.len() + scores.lineage().count();
        let unscored = decided < map.bindings.len() && !write.is_pending() && !Mutant::StoresUnmarked.is_on();
        let new = self.operations.new_record(op, &value, write.lifetime, unscored, lineage);
        effects.extend(report(&new));
        let overwritten = map.rolling.as_ref().zip(old).filter(|_| matches!(op.request.op, Op::Put { .. }));
        let was_too_late =
            overwritten.map(|(plan, old)| self.operations.log.was_too_late(op.request.map, plan, old));
        let change = Change::Put { map: op.request.map, old: old.cloned(), new };
        Ok(match (write.event, was_too_late) {
            (Some(admitted), _) => Completion::Event(change, admitted),
            (None, Some(too_late)) => Completion::Overwrite { change, too_late },
            (None, None) => Completion::Scored(change),
        })
    }

    /// The scored row of a write with the decisions that it does not keep. History gets none.
    fn with_decisions(
        &self,
        op: &Operation,
        write: &Write,
        map: &MapView,
        scored: Vec<u8>,
        (old, kept): (Option<&Record>, &KeptScores<'_>),
        effects: &mut Vec<Effect>,
    ) -> Result<Vec<u8>, Error> {
        if op.request.op.is_history() || map.deciders.len() == kept.decided.len() {
            return Ok(scored);
        }
        let mixed = write.assignment.as_ref().filter(|_| Mutant::MixesRevisions.is_on());
        let map = mixed.map_or(map, |assignment| &assignment.stable);
        let known_series = self.known_series(write, map, old);
        let deciders = map.deciders.iter().filter(|decider| !kept.decided.contains(&decider.binding));
        match map.decide(deciders, Undecided { key: op.request.key.payload(), row: &scored, known_series }) {
            Ok((value, decided)) => {
                effects.extend(decided.into_iter().filter(|_| !op.request.op.is_read()).map(Effect::Decided));
                Ok(value)
            }
            // An admitted event is stored in any case (rule 29).
            Err(_) if write.event.is_some() => Ok(scored),
            Err(error) => Err(error),
        }
    }

    /// See [`Undecided::known_series`].
    fn known_series(&self, write: &Write, map: &MapView, old: Option<&Record>) -> usize {
        let (log, id) = (&self.operations.log, map.map.id);
        let was_too_late = |(plan, old): (&Arc<Plan>, &Record)| log.was_too_late(id, plan, old);
        match write.is_too_late || map.rolling.as_ref().zip(old).is_some_and(was_too_late) {
            true => 0,
            false => log.head.definitions.get(&id).map_or(0, |definition| definition.ready),
        }
    }
}

/// The row with the scores that have come, and with other values by column.
fn scored_value(
    map: &MapView,
    row: &[u8],
    scores: &ScoreSet,
    others: &[(usize, Scalar<'_>)],
) -> Result<Vec<u8>, Error> {
    let Some(schema) = map.map.schema() else { return Ok(row.to_vec()) };
    let scores = scores.computed().flat_map(|(_, scores)| scores);
    let values: SmallVec<[(usize, Scalar<'_>); 4]> =
        scores.map(|score| (score.column, score.value.scalar())).chain(others.iter().copied()).collect();
    with_scores(schema, row, &values)
}

/// The same for a row that is stored in any case. Scores that it cannot hold become refusals.
pub(crate) fn scored_or_refused(
    map: &MapView,
    row: &[u8],
    scores: &mut ScoreSet,
    others: &[(usize, Scalar<'_>)],
) -> Vec<u8> {
    scored_value(map, row, scores, others).unwrap_or_else(|error| {
        scores.refuse_computed(&error);
        scored_value(map, row, scores, others).unwrap_or_else(|_| row.to_vec())
    })
}

/// Whether an operation may end without the score of this binding. A dry run is made for its scores.
fn is_optional(op: &Operation, binding: &Compiled) -> bool {
    (binding.mode == Mode::Async || binding.on_deadline == OnDeadline::StoreUnscored)
        && !op.request.op.is_read()
}
