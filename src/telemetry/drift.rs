//! Metrics of drift. They name features, score columns, outcomes and labels, never rules or the values of
//! columns.

use std::fmt;

use parking_lot::Mutex;

use super::{family::Family, series::FloatGauge};

/// The drift of one feature, score, outcome, rule or label in the whole cluster.
#[derive(Clone, Debug)]
pub struct DriftSample {
    /// The binding's name.
    pub binding: String,
    /// `stable` or `candidate`.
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

/// The latest samples. They are replaced together, so a scrape sees no series that is stale or not yet set.
#[derive(Debug, Default)]
pub struct DriftMetrics(Mutex<Vec<DriftSample>>);

impl DriftMetrics {
    /// Replaces all series.
    pub fn set(&self, samples: Vec<DriftSample>) {
        *self.0.lock() = samples;
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        let samples = self.0.lock();
        let mut write = |name, help, value: fn(&DriftSample) -> Option<f64>| {
            let family = Family::new(name, help, &["binding", "role", "kind", "name"], FloatGauge::default);
            for (one, value) in samples.iter().filter_map(|one| Some((one, value(one)?))) {
                family.with(&[&one.binding, one.role, one.kind, &one.name]).set(value);
            }
            family.write(out)
        };
        write(
            "embergrid_drift_psi",
            "The population stability index of a feature, score, outcome or rule over 24 hours, or of a label over 8 days, from 1,000 writes on. Only the control leader reports it.",
            |one| one.psi,
        )?;
        write(
            "embergrid_drift_fold_change",
            "The factor by which the share of an outcome, a rule, a label, or some values of a score or feature has grown or shrunk; 1 if the change is insignificant or of few rows. Only the control leader reports it.",
            |one| one.fold_change,
        )?;
        write(
            "embergrid_null_ratio",
            "The share of nulls in a feature or score among the newest writes, at least 1,000. Only the control leader reports it.",
            |one| one.null_ratio,
        )?;
        write(
            "embergrid_reference_null_ratio",
            "The share of nulls in a feature or score in the reference data. Only the control leader reports it.",
            |one| one.reference_null_ratio,
        )
    }
}
