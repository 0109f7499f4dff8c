//! The stage `Compute`: computed columns, and then the choice of the revision that serves the complete row (protocol rule 80).

use embergrid_base::types::Key;

use super::{
    Next, Stage, WritePath,
    operation::{Operation, Write},
};
use crate::{
    enrich::{Enricher, Incident},
    partition::{Effect, MapView, ServedBy, scores::canary::Assignment},
};

impl WritePath<'_> {
    #[inline]
    pub(super) fn compute(&self, op: &Operation, mut write: Box<Write>, effects: &mut Vec<Effect>) -> Next {
        let (map, key) = (&write.map, &op.request.key);
        let report = |incident| {
            effects.extend(op.policy.is_counted.then(|| Effect::Incident(map.map.clone(), incident)))
        };
        if let Some(value) = map.with_computed(key, &write.value, report) {
            write.value = value.into();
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

impl MapView {
    /// The packed row with its computed columns, which follow all of its other columns; none if the map has none.
    pub fn with_computed(&self, key: &Key, row: &[u8], mut report: impl FnMut(Incident)) -> Option<Vec<u8>> {
        let Enricher { schema, computed, .. } = &**self.enricher.as_ref()?;
        let failed = |column: usize| report(Incident::ComputeError(schema.columns()[column].name.clone()));
        (!computed.is_empty()).then(|| computed.apply(schema, key.payload(), row, failed).ok())?
    }
}
