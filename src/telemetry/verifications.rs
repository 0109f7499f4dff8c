//! Metrics of `job verify`. Every node reads them from its catalog, so they outlast the nodes that have run
//! the job.

use std::fmt;

use parking_lot::Mutex;

use super::{family::Family, series::FloatGauge};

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

/// The latest states. They are replaced together, so a scrape sees no series that is stale or not yet set.
#[derive(Debug, Default)]
pub(super) struct Verifications(Mutex<Vec<VerificationState>>);

impl Verifications {
    pub(super) fn observe(&self, states: &[VerificationState]) {
        *self.0.lock() = states.to_vec();
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        let states = self.0.lock();

        let differing = Family::new(
            "embergrid_verify_differing_ratio",
            "The share of a feature's values that differed in the map's last complete `job verify`, by check: `rows`, `states`, `context`.",
            &["map", "feature", "check"],
            FloatGauge::default,
        );
        for state in states.iter() {
            for DifferingShare { feature, check, share } in &state.shares {
                differing.with(&[&state.map, feature, check]).set(*share);
            }
        }
        differing.write(out)?;

        let mut write = |name, help, value: fn(&VerificationState) -> f64| {
            let family = Family::new(name, help, &["map"], FloatGauge::default);
            for state in states.iter() {
                family.with(&[&state.map]).set(value(state));
            }
            family.write(out)
        };
        write(
            "embergrid_verify_max_ratio",
            "The map's `rolling.verify.max_share`: the share of a feature's values that may differ without an alert.",
            |state| state.max_share,
        )?;
        write(
            "embergrid_verify_age_seconds",
            "The time since the map's last complete `job verify` began; without one, since the oldest that the cluster remembers.",
            |state| state.age_s,
        )?;
        write(
            "embergrid_verify_interval_seconds",
            "The interval at which `job verify` is scheduled for the map; 0 without a schedule.",
            |state| state.interval_s,
        )
    }
}
