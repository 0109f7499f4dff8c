//! The stage `Compute`: computed columns, and then the choice of the revision that serves the complete row
//! (protocol rule 80).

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
            effects.extend(op.policy.is_counted.then(|| Effect::Incident(map.map.clone(), incident)))
        };
        if let Some(value) = map.with_computed(key, &write.value, report) {
            write.value = value.into();
        }

        // No revision serves a stored event a second time.
        if op.meets_stored_event(&write) {
            return Next::Go(Stage::Score(write));
        }

        let canary = map
            .canary_for(key, &write.value, self.log.env.me)
            .filter(|_| !map.has_stable_refusal(op.kept_scores(&write).lineage(write.old.as_ref())));
        let by = if canary.is_some() { ServedBy::Candidate } else { ServedBy::Stable };
        write.assignment = map.candidate.is_some().then(|| Assignment { stable: map.clone(), by });
        if let Some(canary) = canary {
            write.map = canary.clone();
        }
        Next::Go(Stage::Score(write))
    }
}
