//! Tracks the commands that the control leader has proposed, until their outcomes arrive or time out.
//!
//! The leader derives its proposals from the catalog after every input, and the catalog changes only when a
//! proposal is applied. Allowing one proposal of each kind in flight keeps it from repeating a command
//! meanwhile.

use std::collections::BTreeMap;

use super::{Effect, LeaderEnv, ProposalId};
use crate::command::Command;

/// The kinds of proposals: to begin a term, to mark a node as down or as up again, to end a planned restart,
/// to handle a faulty disk or network link, to change the configurations of partitions, and to activate a new
/// format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Lead,
    Fail,
    Return,
    EndRestart,
    Disk,
    Link,
    Configure,
    Upgrade,
}

/// The proposals in flight, and the kinds that pause after a failure.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    flights: BTreeMap<Kind, Flight>,
    paused_until_us: BTreeMap<Kind, u64>,
}

/// A proposal in flight, and the time at which it is given up.
#[derive(Clone, Copy, Debug)]
struct Flight {
    id: ProposalId,
    until_us: u64,
}

impl Proposals {
    /// Whether a proposal of this kind may be made now.
    pub(super) fn is_free(&self, kind: Kind, now_us: u64) -> bool {
        let is_paused = self.paused_until_us.get(&kind).is_some_and(|until_us| now_us < *until_us);
        !is_paused && !self.flights.contains_key(&kind)
    }

    /// Emits a proposal, and records it as in flight. Its id is taken from the counter `next`.
    pub(super) fn propose(
        &mut self,
        kind: Kind,
        command: Command,
        env: &LeaderEnv<'_>,
        next: &mut u64,
        effects: &mut Vec<Effect>,
    ) {
        let proposal = ProposalId(*next);
        *next += 1;

        let until_us = env.now_us.saturating_add(env.settings.answer_timeout_us);
        self.flights.insert(kind, Flight { id: proposal, until_us });
        effects.push(Effect::Propose { proposal, command: Box::new(command) });
    }

    /// Ends a proposal. Returns its kind, unless it has timed out before.
    pub(super) fn land(&mut self, id: ProposalId) -> Option<Kind> {
        let (&kind, _) = self.flights.iter().find(|(_, flight)| flight.id == id)?;
        self.flights.remove(&kind);
        Some(kind)
    }

    /// Delays the next proposal of this kind.
    pub(super) fn pause(&mut self, kind: Kind, until_us: u64) {
        self.paused_until_us.insert(kind, until_us);
    }

    /// Ends the proposals that have timed out. Returns their kinds.
    pub(super) fn give_up(&mut self, now_us: u64) -> Vec<Kind> {
        let mut timed_out = Vec::new();
        for (kind, flight) in &self.flights {
            if flight.until_us <= now_us {
                timed_out.push(*kind);
            }
        }

        for kind in &timed_out {
            self.flights.remove(kind);
        }
        timed_out
    }
}
