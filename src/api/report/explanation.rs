//! Explanations of scores: the contribution of each feature.
//!
//! The contributions are Shapley values: together with a base value, they add up to the model's output for a
//! row. This file has only the form in which nodes return them, and clients print them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The contributions of a model's features to one of its scores, for some rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    /// The model's name.
    pub model: String,
    /// The version that was explained.
    pub model_version: u32,
    /// The score as a binding names it, such as `probabilities.fraud`.
    pub output: String,
    /// For a stored row, the binding that scored it.
    pub scored_by: Option<ScoredBy>,
    /// The algorithm.
    pub method: Method,
    /// Whether the contributions are estimates. They add up exactly in either case.
    pub estimated: bool,
    /// The unit of base values and contributions.
    pub unit: Unit,
    /// The names of the features, in the model's order.
    pub features: Vec<String>,
    /// In the order of the request.
    pub rows: Vec<RowExplanation>,
}

/// The provenance of a stored score.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScoredBy {
    /// The binding's name.
    pub binding: String,
    /// Its revision when it scored the row.
    pub revision: u32,
    /// The score column.
    pub column: String,
    /// Whether inputs of the row's decision have changed since it was made, as by an update job. The row
    /// still gives this score.
    pub inputs_changed: bool,
}

/// The explanation of one row. `base` and `contributions` add up to its margin or to its score, depending on
/// the unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RowExplanation {
    /// The model's score for the row.
    pub score: f64,
    /// The expected value if no feature is known.
    pub base: f64,
    /// The value of each feature, before categories are encoded and nulls replaced.
    pub values: Vec<Value>,
    /// The Shapley value of each feature. A positive one raises the score. A vector is one feature.
    pub contributions: Vec<f64>,
}

/// An algorithm for Shapley values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ExplanationMethod")]
pub enum Method {
    /// Path-dependent TreeSHAP, for XGBoost and LightGBM files.
    TreeShap,
    /// Weight times the distance from the reference mean, for linear models.
    Linear,
    /// Permutation sampling against reference rows, for all other models.
    Permutation,
}

/// The scale on which contributions add up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ExplanationUnit")]
pub enum Unit {
    /// The value before the link function: the log-odds of a binary classifier, the prediction of a plain
    /// regressor.
    Margin,
    /// The score itself.
    Score,
}

impl Explanation {
    /// The approximate size of its rows, in memory or as JSON.
    pub fn approximate_bytes(&self) -> usize {
        let content = |value: &Value| match value {
            Value::String(text) => text.len(),
            Value::Array(elements) => size_of_val(&elements[..]),
            _ => 0,
        };
        self.rows
            .iter()
            .flat_map(|row| &row.values)
            .map(|value| size_of::<(Value, f64)>() + content(value))
            .sum()
    }
}

impl Method {
    /// Whether it only estimates the Shapley values.
    pub fn is_estimated(self) -> bool {
        self == Method::Permutation
    }

    /// The unit of its contributions.
    pub fn unit(self) -> Unit {
        match self {
            Method::TreeShap | Method::Linear => Unit::Margin,
            Method::Permutation => Unit::Score,
        }
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Method::TreeShap => "TreeSHAP, exact",
            Method::Linear => "linear, exact",
            Method::Permutation => "permutations, estimated",
        })
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unit::Margin => "margin",
            Unit::Score => "score",
        })
    }
}
