//! Client requests: admission, duplicates, key locks, and the decision over the current row.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_base::{
    row::RowRef,
    types::{Class, Error, Seq, Timestamp},
};
use smallvec::{SmallVec, smallvec};

use super::{
    enrichment::Enrichment,
    events::{Events, no_features},
    key_locks::{MapKeyHash, OpId},
    operation::{Decision, Issuer, Lifetime, Operation, UnscoredWrite, Write, decide, patched, updated},
    operations::{Completion, Operations, WaitingOperation},
    process::ResolvedCall,
    scoring::Scoring,
};
use crate::{
    partition::{
        Answer, Change, Effect, MapView, Op, Origin, Outcome, Request, View,
        primary::{
            admission::Cost,
            log_writer::{LogWriter, memory_limit_error},
            pending::PendingReply,
        },
        replica::sessions::{EvictionGoal, RequestStatus},
    },
    store::{Parts, Record},
};

/// Takes requests in and runs them.
pub(crate) struct Requests<'a> {
    pub(crate) scoring: Scoring<'a>,
    pub(crate) view: &'a View,
}

/// The progress of a request that has arrived again.
enum FirstAttempt {
    Waiting(OpId),
    /// Its answer is in an uncommitted entry.
    Appended(Seq),
    Answered(Answer),
}

/// The next step of an operation.
enum Step {
    Complete(Completion),
    /// The row gets its rolling features and its scores. It replaces this record.
    Compute(Write, Arc<MapView>, Option<Record>),
    Invoke(ResolvedCall),
    ReadFeatures(Arc<MapView>, Option<Timestamp>, Option<String>),
}

impl<'a> Requests<'a> {
    fn operations(&mut self) -> &mut Operations<'a> {
        &mut self.scoring.operations
    }

    fn log(&self) -> &LogWriter<'a> {
        &self.scoring.operations.log
    }

    /// Admits a request, or refuses it. Nothing is recorded of such a refusal, so a retry may succeed.
    pub(crate) fn handle(&mut self, request: Box<Request>, effects: &mut Vec<Effect>) {
        match self.first_attempt(&request) {
            Ok(None) => {}
            Ok(Some(first)) => return self.handle_duplicate(&request, first, effects),
            Err(error) => return refuse(&request, error, effects),
        }
        if let Err(error) = self.check_limits(&request) {
            return refuse(&request, error, effects);
        }
        let log = &mut self.operations().log;
        if request.id.is_some_and(|id| log.state.sessions.is_full_for(id.session)) {
            log.evict_idle(EvictionGoal::Session, effects);
        }
        let op = log.new_operation(request, Issuer::Client);
        self.lock_and_start(op, effects);
    }

    /// Starts an operation, or parks it until its key is free.
    #[inline]
    pub(crate) fn lock_and_start(&mut self, op: Operation, effects: &mut Vec<Effect>) {
        let (table, key) = (&mut *self.operations().table, MapKeyHash::of(op.request.map, op.hash));
        if table.locks.is_free(key) {
            self.start(op, None, effects);
        } else {
            let id = table.new_id();
            table.locks.acquire(id, smallvec![key]);
            if op.is_record() {
                table.ingestion.enqueue(id);
            }
            let deadline_us = op.request.deadline_us;
            self.operations().park(id, WaitingOperation { op, deadline_us, scoring: None });
        }
    }

    /// Finds the first attempt of a retry; none if the request is new. An error if that is not known, if another request has
    /// used its id, or if the replica does not serve.
    fn first_attempt(&self, request: &Request) -> Result<Option<FirstAttempt>, Error> {
        let Operations { log, table } = &self.scoring.operations;
        log.check_serving().map_err(|error| not_done(request, error))?;
        let Some(id) = request.id else { return Ok(None) };
        if id.number < request.acknowledged_below {
            return Err(forgotten(id.number));
        }
        let (first, fingerprint) = match log.state.sessions.find(id) {
            RequestStatus::New => return Ok(None),
            RequestStatus::Forgotten => return Err(forgotten(id.number)),
            RequestStatus::Evicted => return Err(evicted(id.number)),
            RequestStatus::InProgress(op) => {
                (FirstAttempt::Waiting(op), table.waiting.get(&op).map(|first| first.op.request.fingerprint))
            }
            RequestStatus::Appended(seq) => {
                let answered = log.state.tail.at(seq).and_then(|entry| entry.answered.as_ref());
                (FirstAttempt::Appended(seq), answered.map(|answered| answered.fingerprint))
            }
            RequestStatus::Answered(kept) => {
                (FirstAttempt::Answered(kept.answer.clone()), Some(kept.fingerprint))
            }
        };
        if fingerprint.is_some_and(|first| first != request.fingerprint) {
            return Err(Error::invalid("the idempotency key was used for another request on this row")
                .hint("repeat a request unchanged, and give each new request its own key"));
        }
        Ok(Some(first))
    }

    /// Answers a retry with the result of the first attempt, now or as soon as there is one.
    fn handle_duplicate(&mut self, request: &Request, first: FirstAttempt, effects: &mut Vec<Effect>) {
        match first {
            FirstAttempt::Waiting(op) => {
                let waiting = self.operations().table.waiting.get_mut(&op);
                let displaced = waiting.and_then(|waiting| waiting.op.add_retry(request.origin));
                // A session waits only for its last attempt. With a key, each attempt is a request that somebody waits for.
                if let Some(origin) = displaced.filter(|_| request.is_keyed()) {
                    let error = Error::overloaded("too many repeats of the write wait for its first attempt");
                    effects.push(Effect::Reply { origin, answer: Err(error.hint("retry after a pause")) });
                }
            }
            FirstAttempt::Appended(seq) => self.reply_when_committed(seq, request.origin),
            FirstAttempt::Answered(answer) => {
                self.reply_when_delivered(request, PendingReply { origin: request.origin, answer }, effects);
            }
        }
    }

    /// Sends the answer to a committed write. Its events may still wait for their delivery, as after a failover (rule 63).
    fn reply_when_delivered(&mut self, request: &Request, reply: PendingReply, effects: &mut Vec<Effect>) {
        let enricher = self.view.maps.get(&request.map).and_then(|map| map.enricher.as_ref());
        let version = reply.answer.as_ref().ok().and_then(|outcome| outcome.version);
        let Some((enricher, version)) = enricher.zip(version) else { return reply.send(effects) };
        let log = &mut self.scoring.operations.log;
        let until_us = log.context.now.mono_us + enricher.deadline_us;
        log.maintenance.outbox.reply_after(Seq(version.0), reply, until_us, effects);
    }

    /// Sends the answer that an uncommitted entry holds as soon as the entry commits.
    fn reply_when_committed(&mut self, seq: Seq, origin: Origin) {
        let log = &mut self.operations().log;
        let entry = log.state.tail.at(seq);
        let Some(answered) = entry.and_then(|entry| entry.answered.as_ref()) else { return };
        let reply = PendingReply { origin, answer: answered.answer.clone() };
        let index = usize::try_from(seq.0 - log.state.committed().seq.0 - 1).ok();
        let is_pending = index.is_some_and(|index| log.head.pending.add_retry(index, reply));
        debug_assert!(is_pending, "every uncommitted entry is pending");
    }

    fn check_limits(&self, request: &Request) -> Result<(), Error> {
        let log = self.log();
        self.view.check_not_restoring()?;
        if log.context.now.wall == Timestamp::UNKNOWN && self.needs_time(request) {
            log.context.now.wall.known().map_err(|error| not_done(request, error))?;
        }
        log.admission.check(Cost::of(request))?;
        if !request.op.is_read() {
            log.check_disks()?;
        }
        if let Some(id) = request.id {
            log.state.sessions.check(id, request.acknowledged_below)?;
            if id.session.is_keyed() {
                log.check_memory_for_key(id, request.acknowledged_below)?;
            }
        }
        match request.deadline_us {
            Some(deadline_us) if deadline_us <= log.context.now.mono_us => {
                Err(Error::deadline("the request's deadline had passed when it arrived"))
            }
            _ => Ok(()),
        }
    }

    /// Whether a request dates a row, an event or an idempotency key, or reads windows or the time (rule 55).
    #[cold]
    fn needs_time(&self, request: &Request) -> bool {
        let is_timed = |view: &Arc<MapView>| view.rolling.is_some() || view.map.expiry.ttl_ms.is_some();
        match &request.op {
            _ if request.is_keyed() => true,
            Op::Put { ttl, .. } => ttl.is_some() || self.view.maps.get(&request.map).is_some_and(is_timed),
            Op::SetTtl { ttl } => ttl.is_some(),
            Op::Features { .. } | Op::Invoke(_) => true,
            Op::Remove { .. } | Op::RemoveUnchanged { .. } | Op::Update(_) | Op::Patch(_) => false,
        }
    }

    /// Runs an operation whose key is free, or locked under `held`: to its end, or until it waits for scores.
    pub(crate) fn start(&mut self, mut op: Operation, held: Option<OpId>, effects: &mut Vec<Effect>) {
        let precedence = op.request.precedence;
        if let Err(error) = self.operations().table.predecessors.check(precedence) {
            self.operations().detach_key(&mut op, effects);
            return self.operations().complete(op, held, Completion::refusal(error), effects);
        }
        let completion = match self.resolve(&op) {
            Step::Complete(completion) => completion,
            Step::Compute(write, map, replaced) => {
                match self.admit(&op.request, write, replaced.as_ref(), &map, effects) {
                    Ok(write) => {
                        self.operations().table.predecessors.decided(precedence);
                        return self.scoring.begin(op, held, write, replaced.as_ref(), map, effects);
                    }
                    Err(error) => Completion::refusal(error),
                }
            }
            Step::Invoke(call) => return self.invoke(op, held, call, effects),
            Step::ReadFeatures(map, at, Some(entity)) => {
                Completion::Answer(self.log().read_entity(&map, &op.request, &entity, at).map_err(Box::new))
            }
            Step::ReadFeatures(map, at, None) => {
                let events = Events::of(&mut self.operations().log, &map).ok_or_else(|| no_features(&map));
                Completion::Answer(events.and_then(|events| events.read(&op.request, at)).map_err(Box::new))
            }
        };
        if !completion.is_transient() {
            self.operations().table.predecessors.decided(precedence);
        }
        self.operations().complete(op, held, completion, effects);
    }

    /// Starts a record while earlier ones wait for their scores, if it can wait behind them. Otherwise it changes nothing, and
    /// returns false.
    pub(crate) fn start_in_line(&mut self, op: Operation, effects: &mut Vec<Effect>) -> bool {
        let is_free = self.operations().table.locks.is_free(MapKeyHash::of(op.request.map, op.hash));
        let Some(Step::Compute(write, map, replaced)) = is_free.then(|| self.resolve(&op)) else {
            return false;
        };
        let Ok(write) = self.admit(&op.request, write, replaced.as_ref(), &map, effects) else {
            return false;
        };
        self.scoring.begin(op, None, write, replaced.as_ref(), map, effects);
        true
    }

    /// Gives a write its labels and its rolling features. An event is admitted last, when nothing can refuse it any more.
    fn admit(
        &mut self,
        request: &Request,
        mut write: Write,
        replaced: Option<&Record>,
        map: &MapView,
        effects: &mut Vec<Effect>,
    ) -> Result<Write, Error> {
        if let Some(enrichment) = Enrichment::of(self.log(), map) {
            write = enrichment.prepare(request, write, replaced)?;
        }
        if let Some(old) = replaced.filter(|_| !request.op.is_read()) {
            map.report_late_inputs(old, &write.value, effects)?;
        }
        match Events::of(&mut self.operations().log, map) {
            Some(mut events) => events.add_features(request, write, replaced, effects),
            None => Ok(write),
        }
    }

    /// Decides an operation over the latest version of its row.
    fn resolve(&self, op: &Operation) -> Step {
        let log = self.log();
        let Request { map, key, .. } = &*op.request;
        let Some(view) = self.view.maps.get(map) else {
            return Step::Complete(Completion::refusal(Error::not_found(format!(
                "partition {} has no map {map} at catalog version {}",
                log.context.partition, self.view.version
            ))));
        };
        let current = log.latest(*map, op.hash, key.packed());
        if let Issuer::Job(job) = op.issuer {
            match self.is_selected(job, current.as_ref()) {
                Ok(is_selected) if is_selected || op.output.is_some() => {}
                Ok(_) => return Step::Complete(Completion::Answer(Ok(Outcome::default()))),
                Err(error) => return Step::Complete(Completion::refusal(error)),
            }
        }
        if view.map.expiry.max_idle_ms.is_some() && !op.request.op.is_read() {
            // Also a write that is not applied has read the row.
            log.state.store.touch(*map, op.hash);
        }
        match decide(op, current.as_ref(), view) {
            Decision::Answer(answer) => Step::Complete(Completion::Answer(answer)),
            Decision::Write(value, lifetime) => match check_schema(view, value) {
                Ok(()) => self.write(op, view, current, value, lifetime),
                Err(error) => Step::Complete(Completion::refusal(error)),
            },
            Decision::Update(old, update) => match updated(&update, view, key, &old) {
                Ok(Write { value, lifetime, .. }) => self.write(op, view, current, &value, lifetime),
                Err(error) => Step::Complete(Completion::refusal(error)),
            },
            Decision::Patch(old, patch) => {
                match check_schema(view, &patch.values).and_then(|()| patched(patch, view, &old)) {
                    Ok(value) => self.write(op, view, current, &value, Lifetime::Kept(old.expires_at())),
                    Err(error) => Step::Complete(Completion::refusal(error)),
                }
            }
            Decision::Invoke(invocation) => match self.view.processors.select(&invocation.processor).cloned()
            {
                Ok(processor) => Step::Invoke(ResolvedCall {
                    processor,
                    invocation: invocation.clone(),
                    map: view.clone(),
                    row: current,
                }),
                Err(error) => Step::Complete(Completion::refusal(error)),
            },
            Decision::Features(at, entity) => match view.check_feature_entity(entity) {
                Ok(()) => Step::ReadFeatures(view.clone(), at, entity.map(str::to_owned)),
                Err(error) => Step::Complete(Completion::refusal(error)),
            },
            Decision::Remove(old) => Step::Complete(Completion::Change(Change::Remove { map: *map, old })),
            Decision::SetTtl(old, ttl) => {
                let new = Record::new(&Parts { expires_at: log.expires_at(ttl), ..old.parts() });
                Step::Complete(Completion::Change(Change::Ttl { map: *map, old, new }))
            }
        }
    }

    /// Writes the row, if memory allows: at once, or together with its features and scores.
    fn write(
        &self,
        op: &Operation,
        view: &Arc<MapView>,
        current: Option<Record>,
        value: &Bytes,
        lifetime: Lifetime,
    ) -> Step {
        let is_dry_run = op.request.op.is_read();
        if let Some(node) = self.log().full_node(current.as_ref(), value).filter(|_| !is_dry_run) {
            return Step::Complete(Completion::refusal(memory_limit_error(
                node,
                self.log().context.partition,
            )));
        }
        let is_bound = !view.bindings.is_empty() || !view.deciders.is_empty();
        if is_bound || view.rolling.is_some() || view.enricher.is_some() || is_dry_run {
            return Step::Compute(Write::new(value.clone(), lifetime), view.clone(), current);
        }
        let new = self.scoring.operations.new_record(op, value, lifetime, false, SmallVec::new());
        Step::Complete(Completion::Change(Change::Put { map: op.request.map, old: current, new }))
    }

    /// Runs the operations that have got their key locks, in order of arrival.
    pub(crate) fn run_ready(&mut self, effects: &mut Vec<Effect>) {
        while !self.operations().table.runnable.is_empty() {
            let id = self.operations().table.runnable.remove(0);
            if let Some(waiting) = self.operations().unpark(id) {
                self.start(waiting.op, Some(id), effects);
            }
        }
    }

    /// Ends the operations whose deadlines have passed.
    pub(crate) fn time_out(&mut self, effects: &mut Vec<Effect>) {
        while let Some((deadline_us, id)) = self.operations().table.deadlines.first().copied() {
            if deadline_us > self.operations().log.context.now.mono_us {
                return;
            }
            let Some(WaitingOperation { op, scoring, .. }) = self.operations().unpark(id) else { return };
            match scoring {
                Some(UnscoredWrite { write, map, .. }) if write.reads().is_some() => {
                    self.scoring.read_context(op, Some(id), write, map, effects);
                }
                Some(scoring) => self.scoring.complete(op, Some(id), scoring, effects),
                None => {
                    let error = Error::deadline(match op.request.op {
                        Op::Invoke(_) => "the request's deadline passed before its processor had finished",
                        _ => "the request's deadline passed while its key was busy",
                    });
                    self.operations().complete(op, Some(id), Completion::refusal(error), effects);
                }
            }
            // The next in line may have become runnable, and its own deadline may have passed too.
            self.run_ready(effects);
        }
    }
}

/// Refuses a row whose schema is not known at this catalog version.
fn check_schema(view: &MapView, value: &[u8]) -> Result<(), Error> {
    let Some(schema) = view.map.schema() else { return Ok(()) };
    RowRef::trusted(schema, value).map(drop).map_err(|error| {
        Error::unavailable(error.message)
            .hint("the partition may not have the map's latest schema yet: retry")
    })
}

fn forgotten(number: u64) -> Error {
    Error::conflict(format!("request {number} was answered before, and its answer acknowledged"))
        .hint("give every request a number of its own")
}

/// The client waits for an answer that is gone. A conflict would tell it that nothing was done.
fn evicted(number: u64) -> Error {
    Error::deadline(format!(
        "request {number} was answered before, or may have been: its session was idle, and its answers were evicted"
    ))
    .hint("it may have taken effect: read the row to find out")
}

/// The refusal of a primary that will serve in a moment. `unavailable` may also mean that a write has taken effect, so it lets
/// only a request with an id be retried; `not_primary` says that nothing was done (rule 18).
#[cold]
fn not_done(request: &Request, error: Error) -> Error {
    match request.id {
        None if !request.op.is_read() => Error { class: Class::NotPrimary, ..error },
        _ => error,
    }
}

fn refuse(request: &Request, error: Error, effects: &mut Vec<Effect>) {
    effects.push(Effect::Reply { origin: request.origin, answer: Err(error) });
}
