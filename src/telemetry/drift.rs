//! Metrics of drift: how far a model's recent inputs and results have moved from its reference data. They
//! name features, score columns, outcomes and labels, never rules or the values of columns.

use super::{family::Family, metrics::Metrics, series::FloatGauge};

/// The drift of one feature, score, outcome, rule or label in the whole cluster.
#[derive(Clone, Debug)]
pub struct DriftSample {
    /// The name of the binding, which ties the model to a map.
    pub binding: String,
    /// `stable` for the binding's definition in service, or `candidate` for one that is tried beside it.
    pub role: &'static str,
    /// `feature`, `score`, `outcome`, `rule` or `label`.
    pub kind: &'static str,
    /// Its name; `*` for all rules together.
    pub name: String,
    /// The population stability index, if there are enough rows.
    pub psi: Option<f64>,
    /// The largest significant fold change, if there are enough rows.
    pub fold_change: Option<f64>,
    /// The share of nulls among the newest writes, if there are enough.
    pub null_ratio: Option<f64>,
    /// The share of nulls in the reference, for a feature or score.
    pub reference_null_ratio: Option<f64>,
}

impl Metrics {
    /// Replaces all series of drift.
    pub fn observe_drift(&self, samples: &[DriftSample]) {
        // A scrape must not see the families while they are empty or half filled.
        let _no_scrape = self.scrape_lock.write();

        let families = &self.families;
        refill(&families.drift_psi, samples, |sample| sample.psi);
        refill(&families.drift_fold_change, samples, |sample| sample.fold_change);
        refill(&families.null_ratio, samples, |sample| sample.null_ratio);
        refill(&families.reference_null_ratio, samples, |sample| sample.reference_null_ratio);
    }
}

/// Replaces the series of `family` with one for each sample that has a value.
fn refill(family: &Family<FloatGauge>, samples: &[DriftSample], value_of: fn(&DriftSample) -> Option<f64>) {
    family.clear();
    for sample in samples {
        if let Some(value) = value_of(sample) {
            family.with(&[&sample.binding, sample.role, sample.kind, &sample.name]).set(value);
        }
    }
}
