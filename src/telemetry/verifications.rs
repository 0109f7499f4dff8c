//! Metrics of `job verify`, which computes a sample of a map's features again and compares them with the
//! stored ones. Every node reads them from its catalog, so they outlast the nodes that have run the job.

use super::metrics::Metrics;

/// The state of the verifications of one map.
#[derive(Clone, Debug)]
pub struct VerificationState {
    /// The map's name.
    pub map: String,
    /// The results of its last complete verification.
    pub shares: Vec<DifferingShare>,
    /// The share of a feature's values that may differ without an alert.
    pub max_share: f64,
    /// The seconds since its last complete verification began; without one, since the oldest that the catalog
    /// remembers.
    pub age_s: f64,
    /// The interval of its schedule in seconds; 0 without one.
    pub interval_s: f64,
}

/// The result of one check for one feature.
#[derive(Clone, Debug)]
pub struct DifferingShare {
    /// The feature's name.
    pub feature: String,
    /// The name of the check.
    pub check: &'static str,
    /// The share of the compared values that differ.
    pub share: f64,
}

impl Metrics {
    /// Replaces all series of verifications.
    pub(super) fn observe_verifications(&self, states: &[VerificationState]) {
        // A scrape must not see the families while they are empty or half filled.
        let _no_scrape = self.scrape_lock.write();

        self.families.verify_differing_ratio.clear();
        self.families.verify_max_ratio.clear();
        self.families.verify_age.clear();
        self.families.verify_interval.clear();

        for state in states {
            for DifferingShare { feature, check, share } in &state.shares {
                self.verify_differing_ratio(&state.map, feature, check).set(*share);
            }
            self.verify_max_ratio(&state.map).set(state.max_share);
            self.verify_age(&state.map).set(state.age_s);
            self.verify_interval(&state.map).set(state.interval_s);
        }
    }
}
