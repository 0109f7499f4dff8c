//! Drift: the features and scores of a binding, compared with reference data.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects the rows of a drift report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriftOptions {
    /// A SQL condition for stored rows; `None`: the writes of the last 24 hours.
    pub condition: Option<String>,
    /// Reports on the binding's candidate instead of its stable revision.
    pub candidate: bool,
}

/// The drift of one binding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DriftReport {
    /// The binding's name.
    pub binding: String,
    /// The model and its version, as `payments@2`.
    pub model: String,
    /// The number of rows of the reference.
    pub reference_rows: u64,
    /// The number of rows that are compared with it.
    pub rows: u64,
    /// The features in the model's order, then the score columns.
    pub variables: Vec<VariableDrift>,
    /// The reasons why figures are missing or incomplete, one sentence each.
    pub warnings: Vec<String>,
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
    /// The Kolmogorov-Smirnov statistic of the values that are not null, at the reference's percentiles. Null for categories.
    pub ks: Option<f64>,
    /// The share of rows in which it is null or NaN.
    pub null_ratio: Option<f64>,
    /// That share among the newest writes. Null for stored rows.
    pub recent_null_ratio: Option<f64>,
    /// That share in the reference.
    pub reference_null_ratio: f64,
    /// The share of rows with a category that the reference lacks. Null for numbers, and above 10,000 categories.
    pub unseen_ratio: Option<f64>,
    /// The bins that have rows on either side: null, then deciles in ascending order, or categories.
    pub bins: Vec<DriftBin>,
}

/// The side of the model that a variable is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VariableKind {
    /// An input.
    Feature,
    /// An output.
    Score,
}

impl VariableKind {
    /// Its name in reports and metrics.
    pub fn name(self) -> &'static str {
        match self {
            VariableKind::Feature => "feature",
            VariableKind::Score => "score",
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
    /// The model and the version that it holds for, as `payments@2`.
    pub model: String,
    /// The number of its rows.
    pub rows: u64,
}
