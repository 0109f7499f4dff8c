//! The stage `Score`: a write waits for the scores of its synchronous bindings, which commit in one entry with its row.

use std::sync::Arc;

use embergrid_base::{
    mutant::Mutant,
    types::{Class, Result},
};

use super::{
    Next, Stage, WritePath,
    key_locks::OpId,
    operation::{Operation, Write},
    parking::Parked,
    wake::Wake,
};
use crate::{
    binding::{Compiled, Mode, Scores},
    partition::{
        Effect, ScoreTask, ServedBy, Ticket,
        scores::{canary::Assignment, requests::Requester},
    },
};

impl WritePath<'_> {
    /// Requests the scores that a write does not keep of the row that it replaces.
    pub(super) fn score(&mut self, op: &Operation, mut write: Box<Write>, effects: &mut Vec<Effect>) -> Next {
        if write.old.is_some() {
            write.kept = op.kept_scores(&write);
        }
        let is_awaited = |binding: &&Arc<Compiled>| {
            (binding.mode == Mode::Sync || op.policy.needs_all_scores)
                && !write.kept.contains(binding.id)
                && !write.is_pending
        };
        let awaited = || write.map.bindings.iter().filter(is_awaited);
        let Some(until_us) = awaited().map(|binding| deadline_us(op, binding)).min() else {
            return Next::Go(Stage::Order(write));
        };
        if until_us <= self.log.env.now.mono_us {
            awaited().for_each(|binding| write.scores.add_missing(binding.clone()));
            return Next::Go(Stage::Order(write));
        }
        let is_fallback = matches!(write.assignment, Some(Assignment { by: ServedBy::CandidateFailed, .. }));
        for binding in awaited() {
            let ticket = self.log.score_requests.issue(Requester::Operation(self.table.id_for(op)));
            write.scores.add_requested(binding.clone(), ticket);
            effects.push(Effect::Score(ScoreTask {
                ticket,
                binding: binding.clone(),
                map: write.map.clone(),
                key: op.request.key.clone(),
                row: write.value.share(),
                is_awaited: true,
                is_live: op.policy.is_sampled && !is_fallback,
            }));
        }
        Next::Wait { stage: Stage::Score(write), until_us: Some(until_us) }
    }

    /// Takes the result of one score request, whose ticket was valid.
    pub(crate) fn handle_score(
        &mut self,
        id: OpId,
        ticket: Ticket,
        result: Result<Scores>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(Parked { op, stage: Stage::Score(write), .. }) = self.table.parked.get_mut(&id) else {
            debug_assert!(Mutant::TakesStaleScores.is_on(), "a ticket has no waiter");
            return;
        };
        if let Some(wake) = take_score(op, write, ticket, result) {
            self.wake(id, wake, effects);
        }
    }
}

/// The time until which an operation waits for the scores of a binding.
fn deadline_us(op: &Operation, binding: &Compiled) -> u64 {
    let from_us = if op.policy.has_score_deadline { op.score_from_us } else { u64::MAX };
    from_us.saturating_add(binding.deadline_us).min(op.request.deadline_us.unwrap_or(u64::MAX))
}

/// Records the result of a score request. Returns the wake, if the result ends the wait.
fn take_score(op: &Operation, write: &mut Write, ticket: Ticket, result: Result<Scores>) -> Option<Wake> {
    let binding = write.scores.binding(ticket);
    if let Some((Assignment { stable, .. }, binding)) = write.assignment.as_ref().zip(binding)
        && stable.stand_in(binding, &result).is_some()
    {
        return Some(Wake::CandidateFailed(stable.clone()));
    }
    let is_optional = binding.is_some_and(|binding| op.may_lack(write, binding));
    match result {
        Ok(computed) => write.scores.resolve(ticket, Some(computed)),
        Err(error) if is_optional && error.is_transient() => write.scores.resolve(ticket, None),
        // Later events may have counted this one (rule 29), and its label has to be stored too.
        Err(error) if write.event.is_some() || (is_optional && write.map.rolling.is_some()) => {
            write.scores.refuse(ticket, &error)
        }
        Err(mut error) => {
            // A source would send a record on which the model fails for ever, instead of storing a dead letter.
            if op.policy.is_batched && error.class == Class::Internal {
                error.class = Class::Invalid;
            }
            if let Some(binding) = binding {
                error = write.map.mark_refusal(binding, error);
            }
            return Some(Wake::Failed(Box::new(error)));
        }
    }
    write.scores.is_complete().then_some(Wake::Scores)
}
