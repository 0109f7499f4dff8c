//! The requests of clients: admission, and the deduplication of retries (protocol rules 11 and 85).

use std::sync::Arc;

use embergrid_definitions::enrich::Incident;
use embergrid_types::{Class, Error, ErrorDetail, RequestId, Seq, Timestamp};

use crate::partition::{
    commit::admission::Cost,
    delivery::turns::skip_turns,
    limits::KeyAdmission,
    messages::{effect::Effect, reply::PendingReply},
    replica::{
        entry::Answer,
        sessions::{EvictionGoal, RequestStatus},
    },
    request::{Op, OpId, Origin, Request},
    view::MapView,
    write::{WritePath, policy::Issuer},
};

/// The progress of a request that has arrived again.
enum FirstAttempt {
    Waiting(OpId),
    /// The answer is in an uncommitted entry.
    Appended(Seq),
    Answered(Answer),
}

impl WritePath<'_> {
    /// Admits a request, or refuses it. Nothing is recorded of such a refusal, so a retry may succeed.
    pub(crate) fn handle_request(&mut self, mut request: Box<Request>, effects: &mut Vec<Effect>) {
        match self.first_attempt(&request) {
            Ok(None) => {}
            Ok(Some(first)) => return self.handle_duplicate(&mut request, first, effects),
            Err(error) => return self.refuse(&mut request, error, effects),
        }
        if let Err(error) = self.check_limits(&request) {
            return self.refuse(&mut request, error, effects);
        }
        let log = &mut self.log;
        if request.id.is_some_and(|id| log.state.sessions.is_full_for(id.session)) {
            log.evict_idle(EvictionGoal::Session, effects);
        }
        self.start(request, Issuer::Client, effects);
    }

    /// A request keeps its turns if this replica does not serve, because it is sent again in a moment.
    #[cold]
    fn refuse(&self, request: &mut Request, error: Error, effects: &mut Vec<Effect>) {
        let is_resent = matches!(error.class, Class::NotPrimary | Class::Unavailable);
        if error.class == Class::Overloaded && !request.turns.is_empty() {
            let map = self.view.maps.get(&request.map);
            effects.extend(map.map(|map| Effect::Incident(map.map.clone(), Incident::UnorderedWrite)));
        }
        skip_turns(&mut request.turns, |_| is_resent, self.log.env, effects);
        effects.push(Effect::Reply { origin: request.origin, answer: Err(error) });
    }

    /// Finds the first attempt of a retry; none if the request is new. An error if that is not known, if
    /// another request has used its id, or if the replica does not serve.
    fn first_attempt(&mut self, request: &Request) -> Result<Option<FirstAttempt>, Error> {
        let WritePath { log, table, .. } = self;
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
                (FirstAttempt::Waiting(op), table.operation_mut(op).map(|first| first.request.fingerprint))
            }
            RequestStatus::Appended(seq) => {
                let answered = log.state.tail.at(seq).and_then(|entry| entry.answered.as_ref());
                (FirstAttempt::Appended(seq), answered.map(|answered| answered.fingerprint))
            }
            RequestStatus::Answered(kept) => {
                (FirstAttempt::Answered(kept.repeat(&request.op)), Some(kept.fingerprint))
            }
        };
        if fingerprint.is_some_and(|first| first != request.fingerprint) {
            return Err(Error::invalid("the idempotency key was used for another request on this row")
                .hint("repeat a request unchanged, and give each new request its own key"));
        }
        Ok(Some(first))
    }

    /// Answers a retry with the result of the first attempt, now or as soon as there is one.
    fn handle_duplicate(&mut self, request: &mut Request, first: FirstAttempt, effects: &mut Vec<Effect>) {
        let waiting = if let FirstAttempt::Waiting(op) = first { self.table.operation_mut(op) } else { None };
        let is_needed = |turn: &_| waiting.as_ref().is_some_and(|first| first.request.turns.contains(turn));
        skip_turns(&mut request.turns, is_needed, self.log.env, effects);
        match first {
            FirstAttempt::Waiting(op) => {
                let displaced =
                    self.table.operation_mut(op).and_then(|first| first.add_retry(request.origin));
                // A session waits only for its last attempt. With a key, each attempt is a request that
                // somebody waits for.
                if let Some(origin) = displaced.filter(|_| request.is_keyed()) {
                    let error = Error::overloaded("too many repeats of the write wait for its first attempt");
                    effects.push(Effect::Reply { origin, answer: Err(error.hint("retry after a pause")) });
                }
            }
            FirstAttempt::Appended(seq) => self.reply_when_committed(seq, request.origin),
            FirstAttempt::Answered(answer) => {
                self.reply_when_delivered(request, PendingReply::Client(request.origin, answer), effects);
            }
        }
    }

    /// Sends the answer to a committed write. Its events may still wait for their delivery, as after a
    /// failover (rule 63).
    fn reply_when_delivered(&mut self, request: &Request, reply: PendingReply, effects: &mut Vec<Effect>) {
        let enricher = self.view.maps.get(&request.map).and_then(|map| map.enricher.as_ref());
        let version = if let PendingReply::Client(_, Ok(outcome)) = &reply { outcome.version } else { None };
        let Some((enricher, version)) = enricher.zip(version) else { return reply.send(effects) };
        let log = &mut self.log;
        let until_us = log.env.now.mono_us + enricher.deadline_us;
        log.maintenance.outbox.reply_after(Seq(version.0), reply, until_us, effects);
    }

    /// Sends the answer that an uncommitted entry holds as soon as the entry commits.
    fn reply_when_committed(&mut self, seq: Seq, origin: Origin) {
        let log = &mut self.log;
        let entry = log.state.tail.at(seq);
        let Some(answered) = entry.and_then(|entry| entry.answered.as_ref()) else { return };
        let reply = PendingReply::Client(origin, answered.answer.clone());
        let index = usize::try_from(seq.0 - log.state.committed().seq.0 - 1).ok();
        let is_pending = index.is_some_and(|index| log.head.pending.add_retry(index, reply));
        debug_assert!(is_pending, "every uncommitted entry is pending");
    }

    fn check_limits(&self, request: &Request) -> Result<(), Error> {
        let log = &self.log;
        self.view.check_not_restoring(request.map)?;
        if log.env.now.wall == Timestamp::UNKNOWN && self.needs_time(request) {
            log.env.now.wall.known().map_err(|error| not_done(request, error))?;
        }
        log.admission.check(Cost::of(request))?;
        if !request.op.is_read() {
            log.check_disks()?;
        }
        if let Some(id) = request.id {
            log.state.sessions.check(id, request.acknowledged_below)?;
            if id.session.is_keyed() {
                self.check_memory_for_key(id, request)?;
            }
        }
        match request.deadline_us {
            Some(deadline_us) if deadline_us <= log.env.now.mono_us => {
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

    /// Refuses a new request with a key if a node that would have to keep its answer has reached its memory
    /// limit, or the share of keys at this node is full.
    fn check_memory_for_key(&self, id: RequestId, request: &Request) -> Result<(), Error> {
        let env = &self.log.env;
        let acknowledged_below = request.acknowledged_below;
        let is_admitted = match env.keys.of(request.fingerprint.user()) {
            KeyAdmission::All => true,
            KeyAdmission::Numbered => acknowledged_below > 0,
            KeyAdmission::Replacing => self.log.state.sessions.frees_answer(id, acknowledged_below),
            KeyAdmission::Closed => false,
        };
        match self.log.refusing_node() {
            Some(node) if !self.log.state.sessions.fits_when_full(id, acknowledged_below) => {
                Err(Error::overloaded(format!(
                    "node {node}, which keeps partition {}, has reached its memory limit, and takes no new idempotency key",
                    self.log.env.partition
                ))
                .detail(ErrorDetail::FullNode(node))
                .hint("retry later, remove rows in requests without a key, add a node or raise `node.memory_limit`"))
            }
            _ if !is_admitted => Err(Error::overloaded(format!(
                "the primary of partition {} has filled its share of memory for `idempotency_keys`, and takes no new idempotency key",
                env.partition
            ))
            .hint("retry when keys have expired (`partition.idempotency_window_ms`, by default 5 minutes), or raise `node.memory_limit`")),
            _ => Ok(()),
        }
    }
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

/// The refusal of a primary that will serve in a moment. `unavailable` may also mean that a write has taken
/// effect, so it lets only a request with an id be retried; `not_primary` says that nothing was done (rule
/// 18).
#[cold]
fn not_done(request: &Request, error: Error) -> Error {
    match request.id {
        None if !request.op.is_read() => Error { class: Class::NotPrimary, ..error },
        _ => error,
    }
}
