//! The JSON that a binding's `[reasons]` stores in a row.
//!
//! A *binding* scores the rows of a map with a model. With that section, it also explains selected rows after
//! the write, and stores the features that have moved the score most towards its *adverse* end, such as a
//! high risk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::explanation::Method;

/// The content of a reasons column.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredReasons {
    /// The revision of the binding that has served the row.
    pub revision: u32,
    /// The method, which determines the unit of the contributions; absent with an `error`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<Method>,
    /// The largest adverse contributions, strongest first: positive ones, or negative ones if low scores are
    /// adverse.
    pub reasons: Vec<Reason>,
    /// The error, if the row could not be explained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl StoredReasons {
    /// Removes the values of the features from the JSON of stored reasons. An error is replaced too, because
    /// it may quote them. Returns `None` if `json` is not a [`StoredReasons`].
    #[inline]
    pub fn without_values(json: &str) -> Option<String> {
        let mut stored: StoredReasons = serde_json::from_str(json).ok()?;

        for reason in &mut stored.reasons {
            reason.values.clear();
        }
        if let Some(error) = &mut stored.error {
            *error = "the row could not be explained, and its inputs have changed since".into();
        }

        serde_json::to_string(&stored).ok()
    }
}

/// A feature, or a group of features, that has moved a score towards its adverse end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reason {
    /// The feature's name, or the group's text.
    pub name: String,
    /// The sum of its features' contributions.
    pub contribution: f64,
    /// The values of its features, by name. Empty once the inputs of the score have changed.
    pub values: BTreeMap<String, Value>,
}
