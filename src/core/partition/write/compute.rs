//! The stage `Compute`: evaluates the computed columns of a row, and chooses the revision that scores it.
//!
//! Computed columns are expressions over the row's other columns, including its features and its context, so
//! they come after those. The ones that read scores are left to `Assemble`.
//!
//! A *binding* ties a model to a map. During a rollout, it has a *candidate* revision beside the *stable*
//! one. As a *canary*, the candidate serves a share of the entities. A write is scored and decided wholly by
//! one of the two (protocol rule 80), and from here on `write.map` is the compiled map that has that
//! revision.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use super::{
    Next, Stage, WritePath,
    operation::{Operation, Write},
};
use crate::partition::{
    messages::effect::Effect,
    scores::canary::{Assignment, ServedBy},
};

impl WritePath<'_> {
    #[inline]
    pub(super) fn compute(&self, op: &Operation, mut write: Box<Write>, effects: &mut Vec<Effect>) -> Next {
        let map = &write.map;
        let key = &op.request.key;

        let report = |incident| {
            if op.policy.is_counted {
                effects.push(Effect::Incident(map.map.clone(), incident));
            }
        };
        if let Some(value) = map.with_computed(key, &write.value, report) {
            write.value = value.into();
        }

        // A write over a stored event keeps that event's scores, so no revision has to be chosen.
        if op.meets_stored_event(&write) {
            return Next::Go(Stage::Score(write));
        }

        // A row that the stable revision's model has rejected, and that keeps this rejection, is exempt from
        // the canary. Under the candidate, the rejection would look outdated, and be dropped.
        let mut canary = map.canary_for(key, &write.value, self.log.env.me);
        if canary.is_some() && map.has_stable_rejection(op.kept_scores(&write).lineage(write.old.as_ref())) {
            canary = None;
        }

        let by = if canary.is_some() { ServedBy::Candidate } else { ServedBy::Stable };
        write.assignment =
            if map.candidate.is_some() { Some(Assignment { stable: map.clone(), by }) } else { None };
        if let Some(canary) = canary {
            write.map = canary.clone();
        }
        Next::Go(Stage::Score(write))
    }
}
