//! The two pieces of state that travel through the stages of a write.
//!
//! An [`Operation`] is an admitted request, and exists from the first stage to the last. A [`Write`] is the
//! row that the operation is about to store. It exists only if the map adds values to the row, such as
//! features or scores, and collects them from `Prepare` to `Assemble`.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{cell::OnceCell, sync::Arc};

use bytes::Bytes;
use embergrid_api::resource::binding::{Mode, OnDeadline};
use embergrid_base::{mutant::Mutant, row::RowRef};
use embergrid_types::{Error, Precedence, Result};

use super::{
    action::Lifetime,
    policy::{Issuer, Policy},
};
use crate::{
    binding::Compiled,
    partition::{
        commit::{entities::AdmittedEvent, key_hash::MapKeyHash, log_writer::LogWriter},
        delivery::outbox::Outgoing,
        draft::Draft,
        lookup_memory::MemoryPermit,
        messages::invocation::ProcessorOutput,
        request::{Op, OpId, ReplyTo, Request},
        scores::{canary::Assignment, kept::KeptScores, overwrite::Overwrite, requests::ScoreSet},
        timeline::Timeline,
        view::{MapView, View},
    },
    store::{KeyHash, Record},
};

/// The most retries of one request that wait for its answer together. A further one displaces the oldest.
const MAX_RETRIES: usize = 8;

/// An admitted request. It is boxed, because parking and waking would otherwise copy it several times.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) request: Box<Request>,
    /// The hash of the request's key in the store.
    pub(super) hash: KeyHash,
    pub(crate) issuer: Issuer,
    pub(super) policy: Policy,
    /// The id that it got when it was first parked. An operation that never waits has no id, and takes no
    /// lock.
    pub(crate) id: Option<OpId>,
    /// The reply addresses of the request's retries, which get the same answer.
    pub(crate) retries: Vec<ReplyTo>,
    /// A copy of the request's tokens, which order it among the writes of its client. Each is taken out when
    /// it is checked or recorded, so an operation that starts over does not use it twice.
    pub(super) precedence: Precedence,
    /// The time from which its score deadlines count: its admission, or the end of its wait for a processor,
    /// for context or for a candidate model that failed.
    pub(super) score_from_us: u64,
    /// The output of its processor, once that has run.
    pub(crate) output: Option<Box<ProcessorOutput>>,
    /// The time that it has waited in each stage.
    pub(super) timeline: Timeline,
}

impl Operation {
    #[inline]
    pub(super) fn new(
        request: Box<Request>,
        hash: KeyHash,
        issuer: Issuer,
        view: &View,
        now_us: u64,
    ) -> Box<Self> {
        let policy = Policy::of(&request.op, issuer, view);
        Box::new(Operation {
            precedence: request.precedence,
            request,
            hash,
            issuer,
            policy,
            id: None,
            retries: Vec::new(),
            score_from_us: now_us,
            output: None,
            timeline: Timeline::default(),
        })
    }

    /// The hash under which its key is locked.
    pub(super) fn lock_key(&self) -> MapKeyHash {
        MapKeyHash::of(self.request.map, self.hash)
    }

    /// The latest version of its row, committed or not.
    pub(super) fn latest_row(&self, log: &LogWriter<'_>) -> Option<Record> {
        log.latest(self.request.map, self.hash, self.request.key.packed())
    }

    /// Attaches a retry of the request. Returns the reply address of the retry that this one displaces.
    pub(crate) fn add_retry(&mut self, reply_to: ReplyTo) -> Option<ReplyTo> {
        let displaced = if self.retries.len() == MAX_RETRIES { Some(self.retries.remove(0)) } else { None };
        self.retries.push(reply_to);
        displaced
    }

    /// Whether its write may be stored without the score of this binding, which ties a model to the map.
    ///
    /// An admitted event always may, because nothing rejects it (rule 29). That holds even if the map's
    /// features have been retired since, and the binding now requires its score.
    pub(super) fn may_lack(&self, write: &Write, binding: &Compiled) -> bool {
        let is_optional = binding.mode == Mode::Async || binding.on_deadline == OnDeadline::StoreUnscored;
        write.event.is_some() || (is_optional && !self.policy.needs_all_scores)
    }

    /// Whether its write goes to an existing row of an *event map*, whose rows the first write fixes. The
    /// features, scores and decisions of such a row stay as they are (rule 28).
    #[inline]
    pub(super) fn meets_stored_event(&self, write: &Write) -> bool {
        write.old.is_some()
            && self.policy.stores
            && write.map.map.is_event_map()
            && !Mutant::CountsOverwrites.is_on()
    }

    /// The scores and decisions that its write takes over from the row that it replaces.
    #[inline]
    pub(super) fn kept_scores(&self, write: &Write) -> KeptScores {
        let Some(old) = &write.old else { return KeptScores::default() };
        if !self.policy.keeps_scores {
            return KeptScores::default();
        }
        let Ok(overwrite) = self.overwrite(&write.map, old, &write.value) else {
            return KeptScores::default();
        };

        // A stored event keeps all of them. Any other row keeps those whose inputs are unchanged (rule 57).
        if self.meets_stored_event(write) {
            return KeptScores::of_event(&overwrite);
        }
        let stable = match &write.assignment {
            Some(assignment) => &assignment.stable,
            None => &write.map,
        };
        KeptScores::find(&overwrite, stable, &write.scores)
    }

    /// Sets up the comparison of the packed row `new` with the row that it replaces.
    #[inline]
    pub(super) fn overwrite<'a>(
        &self,
        map: &'a MapView,
        old: &'a Record,
        new: &'a [u8],
    ) -> Result<Overwrite<'a>> {
        let schema = map.map.schema().ok_or_else(|| Error::internal("a plain map has no columns"))?;
        Ok(Overwrite {
            map,
            old,
            before: RowRef::trusted(schema, old.value())?,
            after: RowRef::trusted(schema, new)?,
            is_put: matches!(self.request.op, Op::Put { .. }),
            may_decide: self.policy.gets_decisions,
            affected: OnceCell::new(),
            affected_scores: OnceCell::new(),
            differing_scores: OnceCell::new(),
        })
    }
}

/// A row that the stages complete. It is boxed, because every stage hands it on.
#[derive(Debug)]
pub(crate) struct Write {
    /// The packed row, without scores and decisions.
    pub(crate) value: Draft,
    pub(super) lifetime: Lifetime,
    /// The compiled map under which the row is scored: the stable one, or the one with the candidate model if
    /// a canary has chosen this row.
    pub(crate) map: Arc<MapView>,
    /// The row that it replaces.
    pub(super) old: Option<Record>,
    /// The event, if it creates a row in a map with rolling features.
    pub(crate) event: Option<AdmittedEvent>,
    /// Whether the write's event is older than its entity's newest, but not too late to get its features.
    pub(super) is_late: bool,
    /// Whether it creates a row that is too late to get rolling features, or is a dry run of one.
    pub(super) is_too_late: bool,
    /// Whether it has stopped waiting for the earlier rows of its batch, and so may not count them.
    pub(super) is_unordered: bool,
    /// The first fixed column in which a source's record differs from the stored event.
    pub(super) differing_column: Option<usize>,
    /// The columns that it corrects after a window has counted them.
    pub(super) uncounted: Option<Arc<Vec<String>>>,
    /// The columns that keep their stored values, because the row's labels outdate or contradict the write.
    pub(super) ignored: Vec<String>,
    /// The events for the windows of other entities.
    pub(super) outgoing: Outgoing,
    /// The reservations of memory for its long looked-up values. They end when the write is dropped.
    pub(super) lookup_permits: Vec<MemoryPermit>,
    /// Whether the row is history that awaits its replay. It is not scored until then.
    pub(super) is_pending: bool,
    /// The revision that serves the row, if one of the map's bindings has a candidate.
    pub(super) assignment: Option<Assignment>,
    /// The scores and decisions that it keeps of `old`, from the stage `Score` on.
    pub(super) kept: KeptScores,
    /// The scores that were requested for it.
    pub(super) scores: ScoreSet,
}

impl Write {
    pub(super) fn new(value: Bytes, lifetime: Lifetime, map: Arc<MapView>, old: Option<Record>) -> Box<Self> {
        Box::new(Write {
            value: Draft::Shared(value),
            lifetime,
            map,
            old,
            event: None,
            is_late: false,
            is_too_late: false,
            is_unordered: false,
            differing_column: None,
            uncounted: None,
            ignored: Vec::new(),
            outgoing: Outgoing::default(),
            lookup_permits: Vec::new(),
            is_pending: false,
            assignment: None,
            kept: KeptScores::default(),
            scores: ScoreSet::default(),
        })
    }

    /// Whether it is an event that enters its window state only with its scores and decisions (rule 118).
    #[inline]
    pub(super) fn is_deferred(&self) -> bool {
        self.event.as_ref().is_some_and(|event| event.is_deferred)
    }

    /// Reads the old row again after a wait. The key's lock keeps other writes away, but a score that the row
    /// lacked may have been added meanwhile, and is then kept.
    pub(super) fn refresh_old(&mut self, op: &Operation, log: &LogWriter<'_>) {
        // An event replaces no row.
        if self.event.is_some() {
            return;
        }

        let latest = op.latest_row(log);
        if self.old != latest {
            self.old = latest;
            self.kept = op.kept_scores(self);
        }
    }
}
