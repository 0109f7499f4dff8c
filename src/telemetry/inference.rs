//! Metrics of inference.

use std::{fmt, sync::Arc};

use super::{
    family::Family,
    series::{Counter, DURATION, Gauge, Histogram, ROWS},
};

/// The metric families of inference.
#[derive(Debug)]
pub(super) struct Inference {
    request_success: Family<Counter>,
    request_failure: Family<Counter>,
    inference_count: Family<Counter>,
    exec_count: Family<Counter>,
    queue_us: Family<Counter>,
    infer_us: Family<Counter>,
    batch_rows: Family<Histogram>,
    infer_durations: Family<Histogram>,
    pub(super) unavailable_models: Family<Gauge>,
}

/// The counters of one model version. Keep them for as long as the model is loaded.
#[derive(Clone, Debug)]
pub struct ModelMetrics {
    request_success: Arc<Counter>,
    request_failure: Arc<Counter>,
    inference_count: Arc<Counter>,
    exec_count: Arc<Counter>,
    queue_us: Arc<Counter>,
    infer_us: Arc<Counter>,
    batch_rows: Arc<Histogram>,
    infer_durations: Arc<Histogram>,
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
            rows: self.inference_count.value(),
            failed_rows: self.request_failure.value(),
            runs: self.exec_count.value(),
            queue_us: self.queue_us.value(),
            infer_us: self.infer_us.value(),
        }
    }

    /// Counts one execution over `rows` rows that had waited `queue_us` (the longest of them) and took
    /// `infer_us`.
    pub fn executed(&self, rows: u64, queue_us: u64, infer_us: u64) {
        self.request_success.add(rows);
        self.inference_count.add(rows);
        self.exec_count.add(1);
        self.queue_us.add(queue_us);
        self.infer_us.add(infer_us);
        self.batch_rows.record(rows);
        self.infer_durations.record(infer_us);
    }

    /// Counts rows that the model could not score.
    pub fn failed(&self, rows: u64) {
        self.request_failure.add(rows);
    }
}

/// The labels of a model version.
const MODEL: &[&str] = &["model", "version"];

impl Inference {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        Inference {
            request_success: Family::new(
                "embergrid_inference_request_success",
                "Rows whose inference succeeded.",
                MODEL,
                Counter::default,
            ),
            request_failure: Family::new(
                "embergrid_inference_request_failure",
                "Rows whose inference failed.",
                MODEL,
                Counter::default,
            ),
            inference_count: Family::new(
                "embergrid_inference_count",
                "Rows inferred.",
                MODEL,
                Counter::default,
            ),
            exec_count: Family::new(
                "embergrid_inference_exec_count",
                "Batches executed.",
                MODEL,
                Counter::default,
            ),
            queue_us: Family::new(
                "embergrid_inference_queue_duration_us",
                "Total time that batches waited.",
                MODEL,
                Counter::default,
            ),
            infer_us: Family::new(
                "embergrid_inference_compute_infer_duration_us",
                "Total time spent executing the model.",
                MODEL,
                Counter::default,
            ),
            batch_rows: Family::new("embergrid_inference_batch_rows", "Rows of a batch.", MODEL, || {
                Histogram::new(ROWS)
            }),
            infer_durations: Family::new(
                "embergrid_inference_duration_seconds",
                "One execution of the model over its batch.",
                MODEL,
                || Histogram::new(DURATION),
            ),
            unavailable_models: Family::new(
                "embergrid_models_unavailable",
                "Model versions that this node cannot load.",
                &[],
                Gauge::default,
            ),
        }
    }

    /// The counters of one model version.
    pub(super) fn series(&self, model: &str, version: u32) -> ModelMetrics {
        let labels = &[model, &version.to_string()];
        ModelMetrics {
            request_success: self.request_success.with(labels),
            request_failure: self.request_failure.with(labels),
            inference_count: self.inference_count.with(labels),
            exec_count: self.exec_count.with(labels),
            queue_us: self.queue_us.with(labels),
            infer_us: self.infer_us.with(labels),
            batch_rows: self.batch_rows.with(labels),
            infer_durations: self.infer_durations.with(labels),
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.request_success.write(out)?;
        self.request_failure.write(out)?;
        self.inference_count.write(out)?;
        self.exec_count.write(out)?;
        self.queue_us.write(out)?;
        self.infer_us.write(out)?;
        self.batch_rows.write(out)?;
        self.infer_durations.write(out)?;
        self.unavailable_models.write(out)
    }
}
