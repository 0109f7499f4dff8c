//! Metrics of bindings: scores, reasons and decisions.

use std::{fmt, sync::Arc};

use super::{
    family::Family,
    metrics::Outcome,
    series::{Counter, Gauge},
    traffic::TrafficCounters,
};

/// The metric families of bindings.
#[derive(Debug)]
pub(super) struct Bindings {
    scores: Family<Counter>,
    pub(super) reasons: Family<Counter>,
    pub(super) pending_reasons: Family<Gauge>,
    pub(super) decisions: Family<Counter>,
}

/// The counters of one binding. Keep them for as long as the binding is compiled.
#[derive(Clone, Debug)]
pub struct BindingMetrics {
    outcomes: [Arc<Counter>; Outcome::ALL.len()],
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

impl Bindings {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        Bindings {
            scores: Family::new(
                "embergrid_scores_total",
                "Rows that a binding has tried to score, by outcome.",
                &["binding", "model", "version", "outcome"],
                Counter::default,
            ),
            reasons: Family::new(
                "embergrid_reasons_total",
                "Stored rows whose reasons were computed, and whether that has failed.",
                &["binding", "failed"],
                Counter::default,
            ),
            pending_reasons: Family::new(
                "embergrid_pending_reasons",
                "Stored scores that wait for their reasons, in the partitions that this node leads.",
                &[],
                Gauge::default,
            ),
            decisions: Family::new(
                "embergrid_decisions_total",
                "Writes that a binding has decided, by outcome, and by whether that was its fallback.",
                &["binding", "outcome", "fallback"],
                Counter::default,
            ),
        }
    }

    /// The counters of one binding for one model version.
    pub(super) fn series(
        &self,
        binding: &str,
        model: &str,
        version: u32,
        traffic: Arc<TrafficCounters>,
    ) -> BindingMetrics {
        let version = version.to_string();
        let series = |outcome: Outcome| self.scores.with(&[binding, model, &version, outcome.name()]);
        BindingMetrics { outcomes: Outcome::ALL.map(series), traffic }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.scores.write(out)?;
        self.reasons.write(out)?;
        self.pending_reasons.write(out)?;
        self.decisions.write(out)
    }
}
