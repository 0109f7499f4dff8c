//! The comparison of two revisions of a binding on the same rows: live writes, or stored rows in a backtest.
//!
//! A *binding* scores the rows of a map with a model, and may decide on them by rules; a *revision* is one of
//! its definitions. The calls `Compare` and `BacktestReport` return a [`Comparison`], by which a user judges
//! a *candidate* revision before it replaces the *stable* one. The other types are the rows of its tables.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The side that a backtest compares the candidate with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Baseline {
    /// The scores and decisions that writes have stored, under whichever revision.
    #[default]
    Served,
    /// The stable revision, run on the rows again.
    Stable,
}

impl FromStr for Baseline {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "served" => Ok(Baseline::Served),
            "stable" => Ok(Baseline::Stable),
            _ => Err("the baseline is `served` or `stable`"),
        }
    }
}

/// A candidate compared with a baseline. The tables describe the rows on which both sides work.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    /// The binding's name.
    pub binding: String,
    /// The live writes, or the stored rows that were selected: `skipped + baseline.failed + compared`.
    pub rows: u64,
    /// The rows that the shadow has had no time for, and those that cannot be judged, for the reasons in
    /// `warnings`.
    pub skipped: u64,
    /// The rows on which the baseline works.
    pub compared: u64,
    /// Of those, the rows on which the candidate gives another outcome.
    pub changed: u64,
    /// The stable revision, or what was served.
    pub baseline: ComparedSide,
    /// The candidate.
    pub candidate: ComparedSide,
    /// All live writes that were assigned to the candidate; null in a backtest.
    pub canary: Option<CanaryTraffic>,
    /// The distribution of the first 16 numeric score columns.
    pub scores: Vec<ScoreQuantile>,
    /// The contingency table of outcomes.
    pub decisions: Vec<DecisionPair>,
    /// The column behind each `sum` in `decisions`.
    pub sum: Option<String>,
    /// The rows with another outcome: all of them, or a hash sample of 100. An erasure in the map empties it.
    pub changed_rows: Vec<ChangedRow>,
    /// The hits of each rule that has any.
    pub rules: Vec<RuleHits>,
    /// The quality against a label; null without one.
    pub quality: Option<Quality>,
    /// Limits of these figures, one sentence each.
    pub warnings: Vec<String>,
}

/// One side of a comparison.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ComparedSide {
    /// The revision; null for what was served, and for a backtest's `model` or `file`.
    pub revision: Option<u32>,
    /// The model, as `name@version`; null for what was served, and for rules alone.
    pub model: Option<String>,
    /// The rows with an error or a score that is not finite. A row on which both sides fail counts for the
    /// baseline.
    pub failed: u64,
    /// The error of one of them.
    pub error: Option<String>,
    /// The CPU time per row for features, model and rules, in microseconds; null if the side was not run.
    pub cost_us: Option<f64>,
}

/// The live writes that a canary has assigned to the candidate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CanaryTraffic {
    /// Their number.
    pub rows: u64,
    /// The writes on which it has failed, and which the stable revision has served instead.
    pub failed: u64,
    /// The writes whose score was late.
    pub late: u64,
}

/// A quantile of a score column, by nearest rank and within 0.4 % of its value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScoreQuantile {
    /// The score column.
    pub column: String,
    /// The share of rows at or below the value.
    pub quantile: f64,
    /// The baseline's value.
    pub baseline: f64,
    /// The candidate's value.
    pub candidate: f64,
}

/// A cell of the contingency table of outcomes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DecisionPair {
    /// The decision column: the binding's own, or that of another whose rules read its scores.
    pub column: String,
    /// The baseline's outcome.
    pub baseline: String,
    /// The candidate's outcome.
    pub candidate: String,
    /// The number of rows.
    pub rows: u64,
    /// Their sum of the column that a backtest names, with each value rounded to six decimals. Nulls, NaN and
    /// infinities count as 0.
    pub sum: Option<f64>,
}

/// A row on which the candidate gives another outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedRow {
    /// The row's key as text: the digits of an integer, or bytes in base64.
    pub key: String,
    /// The row's affinity.
    pub affinity: Option<String>,
    /// The first decision column that differs.
    pub column: String,
    /// The baseline's outcome.
    pub baseline: String,
    /// The candidate's outcome.
    pub candidate: String,
}

/// The number of rows that a rule has decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleHits {
    /// The decision column.
    pub column: String,
    /// `high`, `high:fallback` or `otherwise`; `(not stored)` for a served decision without a rule column.
    pub rule: String,
    /// The rows under the baseline.
    pub baseline: u64,
    /// The rows under the candidate.
    pub candidate: u64,
}

/// The kind of prediction that a label judges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Task {
    /// Whether a condition is true.
    Binary,
    /// A number.
    Regression,
    /// One of the model's classes.
    Multiclass,
}

/// The quality of both sides against a label.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Quality {
    /// The kind of prediction, which determines the metrics.
    pub task: Task,
    /// The rows with a label.
    pub labelled: u64,
    /// Of those, the rows of the positive class; null unless the task is `binary`.
    pub positives: Option<u64>,
    /// The rows whose label is null, NaN or infinite, which these figures leave out. It is null on live
    /// writes, where a row counts when its label arrives.
    pub unlabelled: Option<u64>,
    /// The score column of `metrics` and `calibration`; null if they rest on several, or on none.
    pub score: Option<String>,
    /// The threshold of precision and recall; null unless the task is `binary`.
    pub threshold: Option<f64>,
    /// The labelled rows behind `metrics` and `calibration`: all of them, or a hash sample.
    pub sampled: u64,
    /// The figures of the score.
    pub metrics: Vec<QualityMetric>,
    /// The figures of each outcome, if the task is `binary`.
    pub outcomes: Vec<OutcomeQuality>,
    /// Ten bins for each side whose scores are probabilities, if the task is `binary`.
    pub calibration: Vec<CalibrationBin>,
}

/// One figure of both sides; null where it is undefined.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QualityMetric {
    /// For `binary`: `roc_auc`, `average_precision`, `precision`, `recall` or `brier`. For `regression`:
    /// `mae`, `rmse` or `bias`. For `multiclass`: `accuracy` or `log_loss`.
    pub metric: String,
    /// The baseline's figure.
    pub baseline: Option<f64>,
    /// The candidate's figure.
    pub candidate: Option<f64>,
    /// The candidate's minus the baseline's.
    pub difference: Option<f64>,
    /// The lower end of the 95 % confidence interval of the difference.
    pub low: Option<f64>,
    /// Its upper end.
    pub high: Option<f64>,
}

/// An outcome, taken as a prediction of the positive class.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OutcomeQuality {
    /// The decision column.
    pub column: String,
    /// The outcome.
    pub outcome: String,
    /// `baseline` or `candidate`.
    pub side: String,
    /// The rows with this outcome.
    pub rows: u64,
    /// Of those, the rows whose label is null.
    pub unlabelled: u64,
    /// The share of its labelled rows that are positive.
    pub precision: Option<f64>,
    /// The share of all positive rows that have this outcome.
    pub recall: Option<f64>,
}

/// A bin of a reliability diagram.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CalibrationBin {
    /// `baseline` or `candidate`.
    pub side: String,
    /// The greatest score that belongs to the bin, which is 0.1 wide.
    pub up_to: f64,
    /// The number of rows.
    pub rows: u64,
    /// Their mean score.
    pub mean_score: Option<f64>,
    /// The share of them that are positive.
    pub positive_rate: Option<f64>,
}
