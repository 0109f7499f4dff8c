//! Drift: the features, scores, decisions and labels of a binding, compared with reference data.
//!
//! A *binding* scores the rows of a map with a model. The call `Drift` returns a [`DriftReport`], which shows
//! whether those rows still resemble the reference. Its main figures are the population stability index (PSI)
//! and the *fold change*, the factor by which a share of the rows has grown or shrunk.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The PSI above which `EmbergridDrift` alerts.
pub const MAJOR_PSI: f64 = 0.25;
/// The fold change above which `EmbergridDrift` alerts. It is half of ten, so that noise does not hide a
/// tenfold change.
pub const MAJOR_FOLD_CHANGE: f64 = 5.0;

/// The drift of one binding.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DriftReport {
    /// The binding's name.
    pub binding: String,
    /// The model and its version, as `payments@2`; null for rules alone.
    pub model: Option<String>,
    /// The number of rows of the reference; 0 without one.
    pub reference_rows: u64,
    /// The number of rows that are compared with it.
    pub rows: u64,
    /// The features in the model's order, then the score columns.
    pub variables: Vec<VariableDrift>,
    /// The outcomes, rules and labels, whichever revision has served the rows. Empty for a candidate.
    pub shares: Vec<ShareDrift>,
    /// The features and rules that are periodic functions of time, such as the weekday. They have no PSI, KS
    /// or fold change.
    pub time_only: Vec<String>,
    /// The reasons why figures are missing or incomplete, one sentence each.
    pub warnings: Vec<String>,
}

impl DriftReport {
    /// The variables and shares whose PSI or fold change is above the threshold of the alert, each as
    /// `outcome decline`.
    pub fn drifted(&self) -> Vec<String> {
        let is_major = |psi: Option<f64>, fold_change: Option<f64>| {
            psi > Some(MAJOR_PSI) || fold_change > Some(MAJOR_FOLD_CHANGE)
        };

        let mut drifted = Vec::new();
        for variable in &self.variables {
            if is_major(variable.psi, variable.fold_change) {
                let name = &variable.name;
                drifted.push(format!("{} {name}", variable.kind.name()));
            }
        }
        for share in &self.shares {
            if is_major(share.psi, share.fold_change) {
                let name = &share.name;
                drifted.push(format!("{} {name}", share.kind.name()));
            }
        }
        drifted
    }
}

/// The drift of one feature or score. A figure is null if it would rest on fewer than 1,000 rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VariableDrift {
    /// The name of the feature, or of the score column.
    pub name: String,
    /// Whether it is a feature or a score.
    pub kind: VariableKind,
    /// The population stability index over `bins`, with half a row added to each.
    pub psi: Option<f64>,
    /// The Kolmogorov-Smirnov statistic of the values that are not null, at the reference's percentiles or
    /// finer. Null for categories.
    pub ks: Option<f64>,
    /// The largest factor by which the share of a value or range has grown or shrunk; 1 if all changes are
    /// insignificant or of few rows.
    pub fold_change: Option<f64>,
    /// That value or range.
    pub changed: Option<ChangedRange>,
    /// The share of rows in which it is null or NaN.
    pub null_ratio: Option<f64>,
    /// That share among the newest writes. Null for stored rows.
    pub recent_null_ratio: Option<f64>,
    /// That share in the reference.
    pub reference_null_ratio: f64,
    /// The share of rows with a category that the reference lacks. Null for numbers, and above 10,000
    /// categories.
    pub unseen_ratio: Option<f64>,
    /// The bins that have rows on either side: null, then deciles in ascending order, or categories.
    pub bins: Vec<DriftBin>,
}

/// The values of a feature or score that have the largest fold change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedRange {
    /// `null`, a range such as `> 0.8`, a value such as `= DE`, or `other`.
    pub label: String,
    /// Their share of the compared rows.
    pub share: f64,
    /// Their share of the reference.
    pub reference_share: f64,
}

/// The drift of one outcome, rule or label. A figure is null if it would rest on fewer than 1,000 rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShareDrift {
    /// The outcome, the name of the rule or label, or a class of a text label, as `verdict = fraud`.
    pub name: String,
    /// Which of these it is.
    pub kind: VariableKind,
    /// The share of rows that have it. For a label on live writes: the labels of the last 8 days, per row of
    /// these days.
    pub share: Option<f64>,
    /// That share in the reference that was set, or else in the days before.
    pub reference_share: Option<f64>,
    /// The population stability index over the rows with and without it.
    pub psi: Option<f64>,
    /// The factor by which the share has grown or shrunk; 1 if the change is insignificant or of few rows.
    pub fold_change: Option<f64>,
}

/// The kind of thing whose drift is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VariableKind {
    /// An input.
    Feature,
    /// An output.
    Score,
    /// An outcome of the decision.
    Outcome,
    /// A rule, or `otherwise`.
    Rule,
    /// A label of the map.
    Label,
}

impl VariableKind {
    /// Its name in reports and metrics.
    pub fn name(self) -> &'static str {
        match self {
            VariableKind::Feature => "feature",
            VariableKind::Score => "score",
            VariableKind::Outcome => "outcome",
            VariableKind::Rule => "rule",
            VariableKind::Label => "label",
        }
    }
}

/// One bin of a histogram.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DriftBin {
    /// `null`, an edge such as `<= 12.5`, a category such as `= DE`, or `other`.
    pub label: String,
    /// The rows of the reference in it.
    pub reference_rows: f64,
    /// The compared rows in it; an estimate if they were sampled.
    pub rows: f64,
}

/// A reference that was taken from stored rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DriftReference {
    /// The binding's name.
    pub binding: String,
    /// The model and the version that it holds for, as `payments@2`; null for rules alone.
    pub model: Option<String>,
    /// The number of its rows.
    pub rows: u64,
}
