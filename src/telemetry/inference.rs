//! Metrics of inference. A model is executed over a batch of rows at a time, so rows and executions are
//! counted separately, for each version of a model.

use std::sync::Arc;

use super::{
    metrics::Metrics,
    series::{Counter, Histogram},
};

/// The counters of one model version. Keep them for as long as the model is loaded.
#[derive(Clone, Debug)]
pub struct ModelMetrics {
    successes: Arc<Counter>,
    failures: Arc<Counter>,
    rows: Arc<Counter>,
    batches: Arc<Counter>,
    queue_us: Arc<Counter>,
    run_us: Arc<Counter>,
    batch_rows: Arc<Histogram>,
    durations: Arc<Histogram>,
}

/// The counters of a model version at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ModelTotals {
    /// Rows that were scored.
    pub rows: u64,
    /// Rows that failed.
    pub failed_rows: u64,
    /// Executions.
    pub runs: u64,
    /// Total queue time of the executions, in microseconds.
    pub queue_us: u64,
    /// Total run time of the executions, in microseconds.
    pub infer_us: u64,
}

impl ModelMetrics {
    /// Reads the counters.
    pub fn totals(&self) -> ModelTotals {
        ModelTotals {
            rows: self.rows.value(),
            failed_rows: self.failures.value(),
            runs: self.batches.value(),
            queue_us: self.queue_us.value(),
            infer_us: self.run_us.value(),
        }
    }

    /// Counts one execution over `rows` rows that had waited `queue_us` (the longest of them) and took
    /// `infer_us`.
    pub fn executed(&self, rows: u64, queue_us: u64, infer_us: u64) {
        self.successes.add(rows);
        self.rows.add(rows);
        self.batches.add(1);
        self.queue_us.add(queue_us);
        self.run_us.add(infer_us);
        self.batch_rows.record(rows);
        self.durations.record(infer_us);
    }

    /// Counts rows that the model could not score.
    pub fn failed(&self, rows: u64) {
        self.failures.add(rows);
    }
}

impl Metrics {
    /// The counters of one model version.
    pub fn model(&self, model: &str, version: u32) -> ModelMetrics {
        let version = version.to_string();
        ModelMetrics {
            successes: self.inference_successes(model, &version),
            failures: self.inference_failures(model, &version),
            rows: self.inference_rows(model, &version),
            batches: self.inference_batches(model, &version),
            queue_us: self.inference_queue_us(model, &version),
            run_us: self.inference_run_us(model, &version),
            batch_rows: self.inference_batch_rows(model, &version),
            durations: self.inference_durations(model, &version),
        }
    }
}
