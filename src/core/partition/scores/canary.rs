//! Canaries: a write is scored and decided wholly under the stable view of its map, or under the candidate's
//! (protocol rule 80).

use std::sync::Arc;

use embergrid_base::{mutant::Mutant, row::RowRef};
use embergrid_types::{JoinId, Key, Result};

use super::{
    kept::KeptScores,
    requests::{ScoreSet, Ticket},
};
use crate::{
    binding::{Compiled, Scores},
    partition::view::MapView,
    store::{Lineage, Record},
};

/// A live write that a binding with a candidate has scored or decided.
#[derive(Clone, Debug)]
pub struct Served {
    /// The stable view of the map, which has the candidate.
    pub map: Arc<MapView>,
    /// The row. It has no scores if the write was refused because they were late.
    pub record: Record,
    /// The revision that has served it.
    pub by: ServedBy,
}

/// The revision that serves a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// The stable one.
    Stable,
    /// The candidate.
    Candidate,
    /// The candidate, whose score was late.
    CandidateLate,
    /// The stable one, because only the candidate fails on the row.
    CandidateFailed,
}

/// The revision that a write in a map with a candidate is assigned to.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub(crate) stable: Arc<MapView>,
    pub(crate) by: ServedBy,
}

impl Assignment {
    /// The revision that has served a write under the view `serving`; none if the write keeps what the
    /// binding has stored.
    pub(crate) fn outcome(
        &self,
        serving: &MapView,
        kept: &KeptScores,
        scores: &ScoreSet,
    ) -> Option<ServedBy> {
        let name = &self.stable.candidate.as_ref()?.name;
        let Some(binding) = serving.binding_named(name) else {
            let decider = serving.deciders.iter().find(|decider| decider.name == *name)?;
            return (!kept.decided.contains(&decider.binding)).then_some(self.by);
        };
        let is_late = scores.missing().any(|late| late.id == binding.id);
        let has_failed = |id| {
            scores.refused().any(|of| of.id == id)
                || scores.computed().any(|(of, scores)| of.id == id && !are_finite(scores))
        };
        let is_scored = || {
            scores.computed().any(|(of, scores)| of.id == binding.id && are_finite(scores))
                && !binding.later_among(&serving.bindings).iter().any(|later| has_failed(later.id))
        };
        (!kept.contains(binding.id)).then_some(match self.by {
            ServedBy::Candidate if is_late => ServedBy::CandidateLate,
            // A row that neither revision can take is no difference between them.
            ServedBy::CandidateFailed if !is_scored() => ServedBy::Stable,
            by => by,
        })
    }
}

impl MapView {
    /// The candidate's view, if the canary assigns this packed row to it. The answer is the same on every
    /// replica.
    pub(crate) fn canary_for(&self, key: &Key, row: &[u8], replica: JoinId) -> Option<&Arc<MapView>> {
        let candidate = self.candidate.as_ref()?;
        let mut split = candidate.split?;
        if Mutant::CanaryDependsOnNode.is_on() {
            split.seed ^= replica.0;
        }
        split.includes(key, RowRef::trusted(self.map.schema()?, row).ok()?).then_some(&candidate.view)
    }

    /// Whether this lineage has the refusal of the stable revision. Such a row is exempt from the canary: the
    /// candidate's view would take the refusal for that of a former definition, and drop it.
    pub(crate) fn has_stable_refusal<'a>(&self, lineage: impl IntoIterator<Item = Lineage<'a>>) -> bool {
        let stable = self.candidate.as_ref().and_then(|candidate| self.binding_named(&candidate.name));
        stable.is_some_and(|stable| {
            lineage.into_iter().any(|from| from.binding == stable.id && from.is_refused())
        })
    }

    /// The candidate's view, if `binding` is the candidate.
    pub(crate) fn candidate_view_of(&self, binding: &Compiled) -> Option<&Arc<MapView>> {
        let candidate = self.candidate.as_ref()?;
        (candidate.name == binding.name && candidate.revision == binding.revision).then_some(&candidate.view)
    }

    /// Whether the result of a request is a failure of the candidate: its own, or the refusal or NaN of a
    /// later binding that has got its scores.
    pub(crate) fn is_candidate_failure(
        &self,
        scores: &ScoreSet,
        ticket: Ticket,
        result: &Result<Scores>,
    ) -> bool {
        let Some(binding) = self.candidate.as_ref().and_then(|_| scores.binding(ticket)) else {
            return false;
        };
        if self.candidate_view_of(binding).is_some() {
            return !result.as_ref().is_ok_and(are_finite);
        }
        let is_upstream = |earlier: &Compiled| {
            let view = self.candidate_view_of(earlier);
            view.is_some_and(|view| {
                earlier.later_among(&view.bindings).iter().any(|later| later.id == binding.id)
            })
        };
        result.as_ref().map_or_else(|error| !error.is_transient(), |scores| !are_finite(scores))
            && scores.computed().any(|(earlier, _)| is_upstream(earlier))
    }

    /// Whether both assign the same rows to the same candidate.
    pub(crate) fn splits_like(&self, other: &MapView) -> bool {
        let split = |view: &MapView| view.candidate.as_ref()?.split;
        split(self) == split(other)
    }
}

fn are_finite(scores: &Scores) -> bool {
    scores.iter().all(|score| score.value.scalar().is_finite())
}
