//! Score requests in flight, and the scores of a row as they come in.
//!
//! A partition runs no model itself. It emits a request with a [`Ticket`], and the result comes back later as
//! an input with the same ticket. By then the write may have timed out, the model may have been replaced, or
//! the partition may have another primary. So [`ScoreRequests`] knows the tickets that are still valid, and
//! the requester of each. Requests for *reasons*, which explain a score, and for the runs of *entry
//! processors*, which are user code that changes a row, use the same tickets.
//!
//! A [`ScoreSet`] collects the results for one row, from all *bindings* (models tied to its map) that are to
//! score it. In a chain of models, a *later* binding reads the score of an *earlier* one. The bindings are
//! therefore requested in *stages*, each when the one before has answered (protocol rule 102).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
    /// The epoch in which the requesting replica became the primary.
    pub epoch: Epoch,
    /// The number of the request among those of that primary.
    pub nonce: u64,
}

/// Names a row of the partition.
pub(crate) type RowKey = (MapId, Key);

/// The recipient of a request's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A write that waits for the scores.
    Operation(OpId),
    /// A stored row that lacks the scores.
    StoredRow(RowKey),
    /// A row of this map that is owed the reasons for a score.
    Reasons(MapId),
    /// An operation that waits for the output of its entry processor.
    Invocation(OpId),
}

/// The requests of a primary that are valid. A result under any other ticket is stale, and is dropped.
#[derive(Debug)]
pub(crate) struct ScoreRequests {
    epoch: Epoch,
    /// The nonce of the next ticket.
    next: u64,
    /// The requesters by the nonce of their ticket.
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

    /// Takes the requester for a result that has arrived. Returns `None` if the ticket is not valid. A ticket
    /// is valid for one result only.
    pub(crate) fn redeem(&mut self, ticket: Ticket) -> Option<Requester> {
        if ticket.epoch != self.epoch {
            return None;
        }
        self.in_flight.remove(&ticket.nonce)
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

    /// The score requests of the writes that wait, each with its write.
    pub(crate) fn of_operations(&self) -> impl Iterator<Item = (Ticket, OpId)> {
        self.in_flight.iter().filter_map(|(nonce, requester)| match requester {
            Requester::Operation(id) => Some((Ticket { epoch: self.epoch, nonce: *nonce }, *id)),
            _ => None,
        })
    }

    /// Invalidates the requests of a row whose results have not come.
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
    /// They are not requested yet.
    Waiting,
    Requested(Ticket),
    Computed(Scores),
    /// The request has failed or timed out. Another attempt may succeed.
    Missing,
    /// The model cannot take the row, for this reason.
    Rejected(String),
}

/// The scores of one row, by binding.
#[derive(Debug, Default)]
pub(crate) struct ScoreSet {
    /// In topological order: each binding follows those whose scores it reads.
    slots: SmallVec<(Arc<Compiled>, ScoreSlot), 1>,
}

impl ScoreSet {
    /// A set for the bindings that are to score a row, given in topological order. None is requested yet.
    pub(crate) fn of<'a>(bindings: impl Iterator<Item = &'a Arc<Compiled>>) -> Self {
        let mut slots = SmallVec::new();
        for binding in bindings {
            slots.push((binding.clone(), ScoreSlot::Waiting));
        }
        ScoreSet { slots }
    }

    /// All bindings of the set.
    pub(crate) fn bindings(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        self.slots.iter().map(|(binding, _)| binding)
    }

    /// The bindings that can be requested now. If the request for an earlier score has failed, a later
    /// binding never can, and stays [missing](Self::missing).
    pub(crate) fn next_stage(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        (0..self.slots.len()).filter(|index| self.is_ready(*index)).map(|index| &self.slots[index].0)
    }

    /// Whether any binding is not requested yet. After the first stage, that is so only in a chain of models.
    #[inline]
    pub(crate) fn has_later_stage(&self) -> bool {
        self.slots.iter().any(|(_, slot)| matches!(slot, ScoreSlot::Waiting))
    }

    /// The deadline of the stage in flight, or else of the [next](Self::next_stage) one, in microseconds from
    /// the start of the first stage. `None` if there is no such stage.
    ///
    /// A stage lasts as long as one of its unanswered bindings is within its own deadline.
    pub(crate) fn stage_deadline_us(&self) -> Option<u64> {
        let mut in_flight_us = None;
        let mut next_us = None;
        for (index, (_, slot)) in self.slots.iter().enumerate() {
            if matches!(slot, ScoreSlot::Requested(_)) {
                in_flight_us = in_flight_us.max(Some(self.total_deadline_us(index)));
            } else if self.is_ready(index) {
                next_us = next_us.max(Some(self.total_deadline_us(index)));
            }
        }
        in_flight_us.or(next_us)
    }

    /// The deadline of the binding at `index`, counted from the start of the first stage: its own, plus the
    /// longest one of each earlier stage.
    #[inline]
    fn total_deadline_us(&self, index: usize) -> u64 {
        let (binding, _) = &self.slots[index];
        // A binding that reads no score is in the first stage. So only chains have to derive their stages.
        if binding.score_inputs.is_empty() {
            return binding.deadline_us;
        }
        binding.deadline_us.saturating_add(self.earlier_stages_us(index))
    }

    /// The sum of the longest deadlines of the stages before that of the binding at `index`.
    #[cold]
    fn earlier_stages_us(&self, index: usize) -> u64 {
        let stages = self.stages();
        let mut total_us = 0_u64;
        for earlier_stage in 0..stages[index] {
            let members = self.bindings().zip(&stages).filter(|(_, stage)| **stage == earlier_stage);
            let longest_us = members.map(|(member, _)| member.deadline_us).max().unwrap_or(0);
            total_us = total_us.saturating_add(longest_us);
        }
        total_us
    }

    /// The stage of each binding: 0 if it reads no score of the set, and otherwise the one after the last
    /// stage that it reads from.
    fn stages(&self) -> SmallVec<usize, 2> {
        let mut stages = SmallVec::<usize, 2>::new();
        for binding in self.bindings() {
            // `stages` covers only the bindings before this one so far, which include all that it reads from.
            let earlier =
                self.bindings().zip(&stages).filter(|(earlier, _)| binding.score_from(earlier).is_some());
            stages.push(earlier.map(|(_, stage)| stage + 1).max().unwrap_or(0));
        }
        stages
    }

    /// Requests the [next stage](Self::next_stage). `issue` makes the request of one binding, and returns its
    /// ticket.
    pub(crate) fn request_stage(&mut self, mut issue: impl FnMut(&Arc<Compiled>) -> Ticket) {
        for index in 0..self.slots.len() {
            if self.is_ready(index) {
                let (binding, slot) = &mut self.slots[index];
                *slot = ScoreSlot::Requested(issue(binding));
            }
        }
    }

    /// Whether the binding at `index` is not requested yet, and all earlier scores that it reads are computed
    /// or rejected.
    #[inline]
    fn is_ready(&self, index: usize) -> bool {
        let (binding, slot) = &self.slots[index];
        if !matches!(slot, ScoreSlot::Waiting) {
            return false;
        }
        binding.score_inputs.is_empty() || self.missing().all(|earlier| binding.score_from(earlier).is_none())
    }

    /// The binding whose request in flight has this ticket.
    pub(crate) fn binding(&self, ticket: Ticket) -> Option<&Arc<Compiled>> {
        self.slots.iter().find_map(|(binding, slot)| match slot {
            ScoreSlot::Requested(requested) if *requested == ticket => Some(binding),
            _ => None,
        })
    }

    /// Stores the result of a request. `None` stands for a failure after which another attempt may succeed.
    pub(crate) fn resolve(&mut self, ticket: Ticket, scores: Option<Scores>) {
        self.fill(ticket, scores.map_or(ScoreSlot::Missing, ScoreSlot::Computed));
    }

    /// Ends the current stage: its unanswered requests count as failed.
    pub(crate) fn end_stage(&mut self) {
        for (_, slot) in &mut self.slots {
            if matches!(slot, ScoreSlot::Requested(_)) {
                *slot = ScoreSlot::Missing;
            }
        }
    }

    /// Notes that the model cannot take the row, so that it is not tried again.
    pub(crate) fn reject(&mut self, ticket: Ticket, error: &Error) {
        self.fill(ticket, ScoreSlot::Rejected(error.message.to_string()));
    }

    /// Rejects the row for a binding that has not been requested.
    pub(crate) fn reject_unasked(&mut self, id: BindingId, error: &Error) {
        for (binding, slot) in &mut self.slots {
            if binding.id == id {
                *slot = ScoreSlot::Rejected(error.message.to_string());
            }
        }
    }

    /// Forgets the bindings whose scores the row has from elsewhere.
    pub(crate) fn remove(&mut self, is_scored: impl Fn(BindingId) -> bool) {
        self.slots.retain(|(binding, _)| !is_scored(binding.id));
    }

    /// Puts a result into the slot that waits for this ticket, if there is one.
    fn fill(&mut self, ticket: Ticket, result: ScoreSlot) {
        for (_, slot) in &mut self.slots {
            if let ScoreSlot::Requested(requested) = slot
                && (*requested == ticket || Mutant::TakesStaleScores.is_on())
            {
                *slot = result;
                return;
            }
        }
    }

    /// Whether no request is in flight. A further stage may still have to be requested.
    pub(crate) fn is_complete(&self) -> bool {
        !self.slots.iter().any(|(_, slot)| matches!(slot, ScoreSlot::Requested(_)))
    }

    /// The bindings whose scores are yet to be computed, whether they are waiting, in flight or have failed.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        self.slots.iter().filter_map(|(binding, slot)| match slot {
            ScoreSlot::Waiting | ScoreSlot::Requested(_) | ScoreSlot::Missing => Some(binding),
            ScoreSlot::Computed(_) | ScoreSlot::Rejected(_) => None,
        })
    }

    /// The bindings whose models have rejected the row.
    pub(crate) fn rejected(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        let rejected = self.slots.iter().filter(|(_, slot)| matches!(slot, ScoreSlot::Rejected(_)));
        rejected.map(|(binding, _)| binding)
    }

    /// Whether a later binding of the set reads the scores that the set has computed for `earlier`, and a
    /// `stored` row has different ones.
    ///
    /// A write must then not keep the stored scores, or its later scores would not follow from them.
    pub(crate) fn conflicts_with_stored(&self, earlier: &Compiled, stored: RowRef<'_>) -> bool {
        let is_read = self.bindings().any(|later| later.score_from(earlier).is_some());
        if !is_read {
            return false;
        }
        self.computed()
            .filter(|(binding, _)| binding.id == earlier.id)
            .flat_map(|(_, scores)| scores)
            .any(|score| !score.value.scalar().is_identical(stored.value(score.column)))
    }

    /// The scores that have come.
    pub(crate) fn computed(&self) -> impl Iterator<Item = (&Arc<Compiled>, &Scores)> {
        self.slots.iter().filter_map(|(binding, slot)| match slot {
            ScoreSlot::Computed(scores) => Some((binding, scores)),
            ScoreSlot::Waiting | ScoreSlot::Requested(_) | ScoreSlot::Missing | ScoreSlot::Rejected(_) => {
                None
            }
        })
    }

    /// Puts the scores that have come into a row, and null for those that were rejected. The same edit sets
    /// the `others`, which are values with the indices of their columns.
    pub(crate) fn fill_row(
        &self,
        map: &MapView,
        row: &mut Draft,
        others: &[(usize, Scalar<'_>)],
    ) -> Result<(), Error> {
        let Some(schema) = map.map.schema() else { return Ok(()) };

        let mut values = SmallVec::<_, 4>::new();
        for (_, scores) in self.computed() {
            for score in scores {
                values.push((score.column, score.value.scalar()));
            }
        }
        for binding in self.rejected() {
            values.extend(binding.outputs.iter().map(|output| (output.column, Scalar::Null)));
        }
        for other in others {
            values.push(*other);
        }

        row.set_all(schema, &values)
    }

    /// Like [`fill_row`](Self::fill_row), for a row that is stored in any case. If the row cannot hold the
    /// scores, as when they make it too long, they all become rejections.
    pub(crate) fn fill_row_or_reject(
        &mut self,
        map: &MapView,
        row: &mut Draft,
        others: &[(usize, Scalar<'_>)],
    ) {
        let Err(error) = self.fill_row(map, row, others) else { return };

        for (_, slot) in &mut self.slots {
            if matches!(slot, ScoreSlot::Computed(_)) {
                *slot = ScoreSlot::Rejected(error.message.to_string());
            }
        }
        let _ = self.fill_row(map, row, others);
    }

    /// The entries for the row's lineage, which records where its scores come from: one for each binding that
    /// has scored or rejected it.
    pub(crate) fn lineage(&self) -> impl Iterator<Item = Lineage<'_>> {
        self.slots.iter().filter_map(|(binding, slot)| match slot {
            ScoreSlot::Computed(_) => {
                Some(Lineage::scored(binding.id, binding.model.version, binding.revision))
            }
            ScoreSlot::Rejected(reason) => Some(Lineage::rejected(binding.id, reason)),
            ScoreSlot::Waiting | ScoreSlot::Requested(_) | ScoreSlot::Missing => None,
        })
    }
}
