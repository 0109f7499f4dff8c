//! The counts for the guards of rollouts. They are in memory, and die with their process.

use std::collections::BTreeMap;

use embergrid_catalog::{Candidate, GuardCounts};
use embergrid_core::partition::{MapView, Served, ServedBy};

/// By binding, revision and step.
#[derive(Default)]
pub(crate) struct Shadows(BTreeMap<(String, u32, u32), GuardCounts>);

impl Shadows {
    /// A decision counts as changed if exactly one of the revisions runs version 1: all later ones decline.
    pub(super) fn add(&mut self, Served { map, by, .. }: &Served) {
        let Some(by) = by else { return };
        let candidate = map.candidate.as_ref().expect("only a map with a candidate reports its writes");
        let is_first = |view: &MapView| view.bindings[0].model.version == 1;
        let counts =
            self.0.entry((candidate.name.to_string(), candidate.revision, candidate.step)).or_default();
        counts.compared += 1;
        counts.changed += u64::from(is_first(map) != is_first(&candidate.view));
        counts.served += u64::from(*by != ServedBy::Stable);
        counts.served_failed += u64::from(*by == ServedBy::CandidateFailed);
        counts.late += u64::from(*by == ServedBy::CandidateLate);
    }

    pub(crate) fn counts(&self, Candidate { binding, step, .. }: &Candidate) -> GuardCounts {
        self.0.get(&(binding.name.clone(), binding.revision, *step)).cloned().unwrap_or_default()
    }
}
