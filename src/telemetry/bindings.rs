//! Metrics of bindings. A binding ties a model to a map: it scores each written row, and may also store
//! *reasons* (the features that have moved the score most) and a *decision* (the outcome of its rules).

use std::sync::Arc;

use super::{
    metrics::{Metrics, Outcome},
    series::Counter,
    traffic::TrafficCounters,
};

/// The counters of one binding. Keep them for as long as the binding is compiled.
#[derive(Clone, Debug)]
pub struct BindingMetrics {
    /// The rows by outcome, at [`Outcome::index`].
    outcomes: [Arc<Counter>; Outcome::ALL.len()],
    /// The node's totals over all bindings.
    traffic: Arc<TrafficCounters>,
}

impl BindingMetrics {
    /// Counts rows with this outcome.
    #[inline]
    pub fn count(&self, outcome: Outcome, rows: u64) {
        self.outcomes[outcome.index()].add(rows);
        if outcome == Outcome::Ok {
            self.traffic.scores.add(rows);
        }
    }
}

impl Metrics {
    /// The counters of one binding for one model version.
    pub fn binding(&self, binding: &str, model: &str, version: u32) -> BindingMetrics {
        let version = version.to_string();
        let outcomes = Outcome::ALL.map(|outcome| self.scores(binding, model, &version, outcome.name()));
        BindingMetrics { outcomes, traffic: self.traffic.clone() }
    }

    /// Stored rows whose reasons a binding has computed, or has failed to.
    pub fn reasons(&self, binding: &str, has_failed: bool) -> Arc<Counter> {
        self.computed_reasons(binding, if has_failed { "true" } else { "false" })
    }

    /// Writes that a binding has decided with this outcome.
    pub fn decisions(&self, binding: &str, outcome: &str, is_fallback: bool) -> Arc<Counter> {
        self.decided_writes(binding, outcome, if is_fallback { "true" } else { "false" })
    }
}
