//! Score requests in flight, and the scores of a row as they come in.

use std::sync::Arc;

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, Scalar},
};
use embergrid_types::{BindingId, Epoch, Error, Key, MapId};
use smallvec::SmallVec;

use crate::{
    binding::{Compiled, Scores},
    partition::{draft::Draft, int_map::IntMap, request::OpId, view::MapView},
    store::Lineage,
};

/// Names a score request. Epoch and nonce fence off the results of requests that are no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket {
    /// The epoch in which it was made.
    pub epoch: Epoch,
    /// Counts the requests of one primary.
    pub nonce: u64,
}

/// Names a row of the partition.
pub(crate) type RowKey = (MapId, Key);

/// The purpose of a request for scores, for reasons or for the run of a processor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A write that waits for it.
    Operation(OpId),
    /// A stored row that lacks it.
    StoredRow(RowKey),
    /// The reasons of a row of this map.
    Reasons(MapId),
    /// An operation that waits for its processor.
    Invocation(OpId),
}

/// The requests that are valid. A result under any other ticket is stale and dropped.
#[derive(Debug)]
pub(crate) struct ScoreRequests {
    epoch: Epoch,
    next: u64,
    in_flight: IntMap<u64, Requester>,
}

impl ScoreRequests {
    pub(crate) fn new(epoch: Epoch) -> Self {
        ScoreRequests { epoch, next: 1, in_flight: IntMap::default() }
    }

    /// The ticket of a new request.
    pub(crate) fn issue(&mut self, requester: Requester) -> Ticket {
        let ticket = Ticket { epoch: self.epoch, nonce: self.next };
        self.next += 1;
        self.in_flight.insert(ticket.nonce, requester);
        ticket
    }

    /// The requester of a result. A ticket is valid for one result.
    pub(crate) fn redeem(&mut self, ticket: Ticket) -> Option<Requester> {
        if ticket.epoch != self.epoch { None } else { self.in_flight.remove(&ticket.nonce) }
    }

    /// Whether the result of a request is still wanted.
    pub(crate) fn is_valid(&self, ticket: Ticket) -> bool {
        ticket.epoch == self.epoch && self.in_flight.contains_key(&ticket.nonce)
    }

    /// The operation that waits for a ticket's scores.
    pub(crate) fn operation_of(&self, ticket: Ticket) -> Option<OpId> {
        match self.in_flight.get(&ticket.nonce)? {
            Requester::Operation(id) if ticket.epoch == self.epoch => Some(*id),
            _ => None,
        }
    }

    /// The score requests of parked writes.
    pub(crate) fn of_operations(&self) -> impl Iterator<Item = (Ticket, OpId)> {
        self.in_flight.iter().filter_map(|(nonce, requester)| match requester {
            Requester::Operation(id) => Some((Ticket { epoch: self.epoch, nonce: *nonce }, *id)),
            _ => None,
        })
    }

    /// Invalidates the requests whose results have not come.
    pub(crate) fn cancel(&mut self, scores: &ScoreSet) {
        if Mutant::TakesStaleScores.is_on() {
            return;
        }
        for (_, slot) in &scores.slots {
            if let ScoreSlot::Requested(ticket) = slot {
                self.in_flight.remove(&ticket.nonce);
            }
        }
    }
}

/// The state of one binding's scores.
#[derive(Debug)]
enum ScoreSlot {
    /// Not requested yet.
    Waiting,
    Requested(Ticket),
    Computed(Scores),
    Missing,
    /// The model cannot take the row, for this reason.
    Refused(String),
}

/// The scores of one row, by binding. They are requested in *stages*: a binding waits for those whose scores
/// it reads (rule 102).
#[derive(Debug, Default)]
pub(crate) struct ScoreSet {
    slots: SmallVec<[(Arc<Compiled>, ScoreSlot); 1]>,
}

impl ScoreSet {
    /// The bindings that are to score a row, in topological order. None is requested yet.
    pub(crate) fn of<'a>(bindings: impl Iterator<Item = &'a Arc<Compiled>>) -> Self {
        ScoreSet { slots: bindings.map(|binding| (binding.clone(), ScoreSlot::Waiting)).collect() }
    }

    /// All its bindings.
    pub(crate) fn bindings(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        self.slots.iter().map(|(binding, _)| binding)
    }

    /// The bindings that can be requested now. One whose earlier score has failed never can, and stays
    /// [missing](Self::missing).
    pub(crate) fn next_stage(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        (0..self.slots.len()).filter(|at| self.is_ready(*at)).map(|at| &self.slots[at].0)
    }

    /// The time that the current stage has, or else the [next](Self::next_stage), in microseconds from the
    /// start of the first; none if there is no such stage. A stage lasts as long as one of its unanswered
    /// bindings is within its own deadline, which follows the longest deadline of each earlier stage.
    pub(crate) fn stage_deadline_us(&self) -> Option<u64> {
        let stages = self.stages();
        let longest_us = |stage| {
            let bindings = self.bindings().zip(&stages).filter(|(_, of)| **of == stage);
            bindings.map(|(binding, _)| binding.deadline_us).max().unwrap_or(0)
        };
        let total_us = |at: usize| {
            (0..stages[at]).map(longest_us).fold(self.slots[at].0.deadline_us, u64::saturating_add)
        };
        let is_requested = |at: &usize| matches!(self.slots[*at].1, ScoreSlot::Requested(_));
        let current = (0..stages.len()).filter(is_requested).map(total_us).max();
        current.or_else(|| (0..stages.len()).filter(|at| self.is_ready(*at)).map(total_us).max())
    }

    /// The stage of each binding, from 0.
    fn stages(&self) -> SmallVec<[usize; 2]> {
        let mut stages = SmallVec::<[usize; 2]>::new();
        for binding in self.bindings() {
            let earlier =
                self.bindings().zip(&stages).filter(|(earlier, _)| binding.score_from(earlier).is_some());
            stages.push(earlier.map(|(_, stage)| stage + 1).max().unwrap_or(0));
        }
        stages
    }

    /// Requests the [next stage](Self::next_stage) through `issue`.
    pub(crate) fn request_stage(&mut self, mut issue: impl FnMut(&Arc<Compiled>) -> Ticket) {
        for at in 0..self.slots.len() {
            if self.is_ready(at) {
                self.slots[at].1 = ScoreSlot::Requested(issue(&self.slots[at].0));
            }
        }
    }

    #[inline]
    fn is_ready(&self, at: usize) -> bool {
        let (binding, slot) = &self.slots[at];
        matches!(slot, ScoreSlot::Waiting)
            && (binding.score_inputs.is_empty()
                || self.missing().all(|earlier| binding.score_from(earlier).is_none()))
    }

    /// The binding that a ticket was issued for.
    pub(crate) fn binding(&self, ticket: Ticket) -> Option<&Arc<Compiled>> {
        let mut slots = self.slots.iter();
        slots
            .find(|(_, slot)| matches!(slot, ScoreSlot::Requested(requested) if *requested == ticket))
            .map(|(binding, _)| binding)
    }

    /// Stores the result of a request; none if it failed.
    pub(crate) fn resolve(&mut self, ticket: Ticket, scores: Option<Scores>) {
        self.fill(ticket, scores.map_or(ScoreSlot::Missing, ScoreSlot::Computed));
    }

    /// Ends the current stage: its unanswered requests count as failed.
    pub(crate) fn end_stage(&mut self) {
        let unanswered = self.slots.iter_mut().filter(|(_, slot)| matches!(slot, ScoreSlot::Requested(_)));
        unanswered.for_each(|(_, slot)| *slot = ScoreSlot::Missing);
    }

    /// Notes that the model cannot take the row, so that it is not tried again.
    pub(crate) fn refuse(&mut self, ticket: Ticket, error: &Error) {
        self.fill(ticket, ScoreSlot::Refused(error.message.to_string()));
    }

    /// Refuses the row for a binding that has not been requested.
    pub(crate) fn refuse_unasked(&mut self, id: BindingId, error: &Error) {
        let slots = self.slots.iter_mut().filter(|(binding, _)| binding.id == id);
        slots.for_each(|(_, slot)| *slot = ScoreSlot::Refused(error.message.to_string()));
    }

    /// Forgets the bindings whose scores the row has from elsewhere.
    pub(crate) fn remove(&mut self, is_scored: impl Fn(BindingId) -> bool) {
        self.slots.retain(|(binding, _)| !is_scored(binding.id));
    }

    fn fill(&mut self, ticket: Ticket, result: ScoreSlot) {
        let is_of = |requested: &Ticket| *requested == ticket || Mutant::TakesStaleScores.is_on();
        let mut slots = self.slots.iter_mut();
        let found =
            slots.find(|(_, slot)| matches!(slot, ScoreSlot::Requested(requested) if is_of(requested)));
        if let Some((_, slot)) = found {
            *slot = result;
        }
    }

    /// Whether all requests have been answered.
    pub(crate) fn is_complete(&self) -> bool {
        !self.slots.iter().any(|(_, slot)| matches!(slot, ScoreSlot::Requested(_)))
    }

    /// The bindings whose scores are yet to be computed.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        let missing = self
            .slots
            .iter()
            .filter(|(_, slot)| !matches!(slot, ScoreSlot::Computed(_) | ScoreSlot::Refused(_)));
        missing.map(|(binding, _)| binding)
    }

    /// The bindings whose models have refused the row.
    pub(crate) fn refused(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        let refused = self.slots.iter().filter(|(_, slot)| matches!(slot, ScoreSlot::Refused(_)));
        refused.map(|(binding, _)| binding)
    }

    /// Whether a later binding takes scores of this one from the set, and a stored row has other ones.
    pub(crate) fn has_passed_on_other(&self, earlier: &Compiled, stored: RowRef<'_>) -> bool {
        let mut scores = self.computed().filter(|(of, _)| of.id == earlier.id).flat_map(|(_, scores)| scores);
        self.bindings().any(|later| later.score_from(earlier).is_some())
            && scores.any(|score| !score.value.scalar().is_identical(stored.value(score.column)))
    }

    /// The scores that have come.
    pub(crate) fn computed(&self) -> impl Iterator<Item = (&Arc<Compiled>, &Scores)> {
        self.slots.iter().filter_map(|(binding, slot)| match slot {
            ScoreSlot::Computed(scores) => Some((binding, scores)),
            ScoreSlot::Waiting | ScoreSlot::Requested(_) | ScoreSlot::Missing | ScoreSlot::Refused(_) => None,
        })
    }

    /// Puts the scores that have come into a row, and null for those that were refused, with other values by
    /// column.
    pub(crate) fn fill_row(
        &self,
        map: &MapView,
        row: &mut Draft,
        others: &[(usize, Scalar<'_>)],
    ) -> Result<(), Error> {
        let Some(schema) = map.map.schema() else { return Ok(()) };
        let mut values = SmallVec::<[_; 4]>::new();
        for (_, scores) in self.computed() {
            scores.iter().for_each(|score| values.push((score.column, score.value.scalar())));
        }
        for binding in self.refused() {
            values.extend(binding.outputs.iter().map(|output| (output.column, Scalar::Null)));
        }
        others.iter().for_each(|other| values.push(*other));
        row.set_all(schema, &values)
    }

    /// Like [`fill_row`](Self::fill_row), for a row that is stored in any case. Scores that it cannot hold
    /// become refusals.
    pub(crate) fn fill_row_or_refuse(
        &mut self,
        map: &MapView,
        row: &mut Draft,
        others: &[(usize, Scalar<'_>)],
    ) {
        if let Err(error) = self.fill_row(map, row, others) {
            let computed = self.slots.iter_mut().filter(|(_, slot)| matches!(slot, ScoreSlot::Computed(_)));
            computed.for_each(|(_, slot)| *slot = ScoreSlot::Refused(error.message.to_string()));
            let _ = self.fill_row(map, row, others);
        }
    }

    /// The [lineage](Self::lineage) to store with a complete packed row: marked where the row is owed
    /// reasons.
    pub(crate) fn marked_lineage<'a>(
        &'a self,
        map: &MapView,
        key: &[u8],
        row: &[u8],
    ) -> impl Iterator<Item = Lineage<'a>> {
        self.lineage().map(|from| map.mark_reasons(from, key, row))
    }

    /// The lineage of the scores that have come, or were refused.
    pub(crate) fn lineage(&self) -> impl Iterator<Item = Lineage<'_>> {
        self.slots.iter().filter_map(|(binding, slot)| match slot {
            ScoreSlot::Computed(_) => {
                Some(Lineage::scored(binding.id, binding.model.version, binding.revision))
            }
            ScoreSlot::Refused(reason) => Some(Lineage::refused(binding.id, reason)),
            ScoreSlot::Waiting | ScoreSlot::Requested(_) | ScoreSlot::Missing => None,
        })
    }
}
