//! The section `[reasons]` of a binding: its spec, and the checks that need only the spec.
//!
//! A binding scores the rows of a map with a model. With this section, selected rows also get the features
//! that explain their score, for example to tell a customer why a payment was declined.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_types::{Error, shown_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::SpecError;

/// The most reasons of a row.
pub const MAX_REASONS: usize = 32;
/// The longest text of a group, in bytes.
const MAX_GROUP_BYTES: usize = 256;

/// Reason codes: the features that have moved a row's score most towards its selection.
/// They are stored after the write, and do not delay it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReasonsSpec {
    /// The score column for the reasons, of type `str`. It holds JSON.
    pub column: String,
    /// A SQL condition that selects the rows to explain, evaluated when the score is stored. It may not read
    /// labels.
    pub when: String,
    /// The most reasons of a row: 1 to 32.
    #[serde(default = "default_top")]
    pub top: usize,
    /// The score column to explain; needed only if the binding has several of a float type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub score: Option<String>,
    /// The scores that need a reason. By default it follows from `when` and the rules, in which an outcome
    /// such as `approve` is not adverse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adverse: Option<Adverse>,
    /// Features whose contributions add up to one reason, by the text of that reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, Vec<String>>,
}

/// The end of a score's range that reasons explain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Adverse {
    /// High scores, as of a risk: the reasons have raised the score.
    #[default]
    High,
    /// Low scores, as of a credit score: the reasons have lowered it.
    Low,
}

fn default_top() -> usize {
    3
}

impl ReasonsSpec {
    /// Checks everything that does not depend on the catalog.
    pub(super) fn check(&self) -> Result<(), SpecError> {
        if !(1..=MAX_REASONS).contains(&self.top) {
            let error = Error::invalid(format!("top = {} is out of range", self.top));
            return Err(SpecError::at("reasons.top")(
                error.hint(format!("it lies between 1 and {MAX_REASONS}")),
            ));
        }
        self.check_groups().map_err(SpecError::at("reasons.groups"))
    }

    /// Checks that each group has a text and features, and that no feature is listed twice.
    fn check_groups(&self) -> Result<(), Error> {
        let mut grouped = BTreeSet::new();
        for (text, features) in &self.groups {
            if !(1..=MAX_GROUP_BYTES).contains(&text.len()) {
                return Err(Error::invalid(format!("the text of a group has {} bytes", text.len()))
                    .hint(format!("write 1 to {MAX_GROUP_BYTES} bytes, such as \"unusual amount\"")));
            }
            if features.is_empty() {
                return Err(Error::invalid(format!("the group `{}` has no features", shown_name(text)))
                    .hint("list features of the model, or remove the group"));
            }
            if let Some(twice) = features.iter().find(|feature| !grouped.insert(*feature)) {
                return Err(Error::invalid(format!("the feature `{}` is grouped twice", shown_name(twice)))
                    .hint("its contribution can count for one reason only"));
            }
        }
        Ok(())
    }
}
