//! Score requests in flight, and the scores of a row as they come in.

use std::sync::Arc;

use embergrid_base::{
    mutant::Mutant,
    types::{BindingId, Epoch, Error, MapId},
};
use smallvec::SmallVec;

use crate::{
    binding::{Compiled, Scores},
    partition::{Ticket, int_map::IntMap, upkeep::rescore_queue::RowKey, write::key_locks::OpId},
    store::Lineage,
};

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
    Requested(Ticket),
    Computed(Scores),
    Missing,
    /// The model cannot take the row, for this reason.
    Refused(String),
}

/// The scores of one row, by binding.
#[derive(Debug, Default)]
pub(crate) struct ScoreSet {
    slots: SmallVec<[(Arc<Compiled>, ScoreSlot); 1]>,
}

impl ScoreSet {
    /// Adds a binding whose scores were requested.
    pub(crate) fn add_requested(&mut self, binding: Arc<Compiled>, ticket: Ticket) {
        self.slots.push((binding, ScoreSlot::Requested(ticket)));
    }

    /// Adds a binding whose scores will not come.
    pub(crate) fn add_missing(&mut self, binding: Arc<Compiled>) {
        self.slots.push((binding, ScoreSlot::Missing));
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

    /// Notes that the model cannot take the row, so that it is not tried again.
    pub(crate) fn refuse(&mut self, ticket: Ticket, error: &Error) {
        self.fill(ticket, ScoreSlot::Refused(error.message.to_string()));
    }

    /// The same for all scores that have come: the row cannot take them.
    pub(crate) fn refuse_computed(&mut self, error: &Error) {
        let computed = self.slots.iter_mut().filter(|(_, slot)| matches!(slot, ScoreSlot::Computed(_)));
        computed.for_each(|(_, slot)| *slot = ScoreSlot::Refused(error.message.to_string()));
    }

    /// Forgets the bindings whose scores the row has from elsewhere.
    pub(crate) fn remove(&mut self, is_scored: impl Fn(BindingId) -> bool) {
        self.slots.retain(|(binding, _)| !is_scored(binding.id));
    }

    /// Forgets a request whose result has come, but is not used.
    pub(crate) fn discard(&mut self, ticket: Ticket) {
        self.slots
            .retain(|(_, slot)| !matches!(slot, ScoreSlot::Requested(requested) if *requested == ticket));
    }

    /// Waits no longer for the scores that have not come.
    pub(crate) fn give_up(&mut self) {
        let requested = self.slots.iter_mut().filter(|(_, slot)| matches!(slot, ScoreSlot::Requested(_)));
        requested.for_each(|(_, slot)| *slot = ScoreSlot::Missing);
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
        self.slots
            .iter()
            .filter(|(_, slot)| matches!(slot, ScoreSlot::Requested(_) | ScoreSlot::Missing))
            .map(|(binding, _)| binding)
    }

    /// The scores that have come.
    pub(crate) fn computed(&self) -> impl Iterator<Item = (&Arc<Compiled>, &Scores)> {
        self.slots.iter().filter_map(|(binding, slot)| match slot {
            ScoreSlot::Computed(scores) => Some((binding, scores)),
            ScoreSlot::Requested(_) | ScoreSlot::Missing | ScoreSlot::Refused(_) => None,
        })
    }

    /// The lineage of the scores that have come, or were refused.
    pub(crate) fn lineage(&self) -> impl Iterator<Item = Lineage<'_>> {
        self.slots.iter().filter_map(|(binding, slot)| match slot {
            ScoreSlot::Computed(_) => {
                Some(Lineage::scored(binding.id, binding.model.version, binding.revision))
            }
            ScoreSlot::Refused(reason) => Some(Lineage::refused(binding.id, reason)),
            ScoreSlot::Requested(_) | ScoreSlot::Missing => None,
        })
    }
}
