//! The findings and the schedule of verifications: the jobs that compare a map's stored features and live
//! window states (the summaries of each entity's events, from which features are read) with recomputed ones.
//!
//! The records of a map's recent verifications are the only state. Every node reads from them the metrics,
//! and whether the next one is due.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_api::{
    report::verification::{Check, Difference},
    resource::cadence::Cadence,
};
use embergrid_types::{MapId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Job, JobTask, NewJob};
use crate::{map::Map, state::Catalog};

/// The results of a verification, or of a part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The results of each check, by the name of the feature.
    checks: BTreeMap<Check, BTreeMap<String, FeatureFindings>>,
    /// The number of rows that are marked as corrected: an audited write has changed their event afterwards.
    pub corrected_rows: u64,
}

/// The results of one check for one feature.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureFindings {
    /// The number of values that were compared.
    pub compared: u64,
    /// The number of those that differ.
    pub differing: u64,
    /// The number of compared values that are unequal, but only within the precision that is lost when old
    /// events are summarized.
    pub approximate: u64,
    /// The number of values that were missing on either side.
    pub skipped: u64,
    /// Some of the values that differ.
    pub examples: Vec<Difference>,
}

impl FeatureFindings {
    /// The most examples that are kept.
    pub const MAX_EXAMPLES: usize = 3;

    /// The share of the compared values that differ; 0 if none was compared.
    pub fn share(&self) -> f64 {
        self.differing as f64 / self.compared.max(1) as f64
    }
}

impl Findings {
    /// The results, by check and then by the name of the feature.
    pub fn iter(&self) -> impl Iterator<Item = (Check, &str, &FeatureFindings)> {
        self.checks.iter().flat_map(|(check, features)| {
            features.iter().map(move |(feature, found)| (*check, feature.as_str(), found))
        })
    }

    /// Adds results of one check for one feature.
    pub fn add(&mut self, check: Check, feature: &str, found: &FeatureFindings) {
        let sum = self.checks.entry(check).or_default().entry(feature.to_owned()).or_default();
        sum.compared = sum.compared.saturating_add(found.compared);
        sum.differing = sum.differing.saturating_add(found.differing);
        sum.approximate = sum.approximate.saturating_add(found.approximate);
        sum.skipped = sum.skipped.saturating_add(found.skipped);

        // Sorted, so that the choice does not depend on the order in which nodes report.
        sum.examples.extend_from_slice(&found.examples);
        sum.examples.sort();
        sum.examples.dedup();
        sum.examples.truncate(FeatureFindings::MAX_EXAMPLES);
    }

    pub(crate) fn merge(&mut self, other: &Findings) {
        self.corrected_rows = self.corrected_rows.saturating_add(other.corrected_rows);
        for (check, feature, found) in other.iter() {
            self.add(check, feature, found);
        }
    }

    pub(crate) fn has_examples(&self) -> bool {
        self.iter().any(|(.., found)| !found.examples.is_empty())
    }

    pub(crate) fn remove_examples(&mut self) {
        for found in self.checks.values_mut().flat_map(BTreeMap::values_mut) {
            found.examples.clear();
        }
    }
}

impl Catalog {
    /// The verifications of a map that the catalog remembers, oldest first.
    pub fn verifications(&self, map: MapId) -> impl DoubleEndedIterator<Item = &Arc<Job>> {
        self.jobs().filter(move |job| job.map == map && job.is_verification())
    }

    /// The request for a scheduled verification of a map, if one is due. It has no user, because it changes
    /// nothing, and its report is shown only to those who may read the map.
    pub fn due_verification(&self, map: &Map, now: Timestamp) -> Option<NewJob> {
        let settings = map.rolling.as_ref()?.verify;
        let cadence = Cadence { every_ms: settings.every_ms?, offset_ms: settings.offset_ms };
        if !map.has_verifiable_windows() {
            return None;
        }

        if let Some(last) = self.verifications(map.id).next_back() {
            let is_early = cadence.due_after(last.started_at, now).is_some_and(|due_at| now < due_at);
            if is_early || !last.state.is_over() {
                return None;
            }
        }
        Some(NewJob::new(&map.name, JobTask::Verify { sample: settings.sample }, now))
    }
}
