//! The schema of an XGBoost model file as serde types, for both JSON and UBJSON. Fields have XGBoost's names.
//!
//! It lists every key that XGBoost has ever written, even ignored ones, whose fields start with `_`: unknown
//! keys are errors, since they might change the meaning of the others. The numbers are interpreted and
//! checked later, in [`ensemble`](super::ensemble).

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{Error, IgnoredAny, Unexpected, Visitor},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    /// The version of XGBoost that wrote the file.
    pub(super) version: (u32, u32, u32),
    pub(super) learner: Learner,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Learner {
    pub(super) learner_model_param: Parameters,
    pub(super) objective: Objective,
    pub(super) gradient_booster: Booster,
    #[serde(default)]
    pub(super) attributes: Attributes,
    #[serde(default)]
    pub(super) feature_names: Vec<String>,
    #[serde(default, rename = "feature_types")]
    _feature_types: IgnoredAny,
}

/// The booster's user attributes, stored as strings.
#[derive(Default, Deserialize)]
pub(super) struct Attributes {
    /// The best iteration found by early stopping.
    pub(super) best_iteration: Option<String>,
    /// Present if a scikit-learn estimator saved the file.
    pub(super) scikit_learn: Option<IgnoredAny>,
}

/// The learner's numeric parameters, stored as strings.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    /// One number, or a list in brackets.
    pub(super) base_score: String,
    pub(super) num_feature: String,
    pub(super) num_class: String,
    #[serde(default)]
    pub(super) num_target: Option<String>,
    /// Whether the base score is, or would have been, estimated from the labels.
    #[serde(default)]
    pub(super) boost_from_average: Option<String>,
}

/// The objective. Its parameters affect only training.
#[derive(Deserialize)]
pub(super) struct Objective {
    pub(super) name: String,
}

/// `gbtree` has a model; `dart` has a `gbtree` and a weight for each of its trees; `gblinear` has another
/// model.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Booster {
    pub(super) name: String,
    pub(super) model: Option<Model>,
    pub(super) gbtree: Option<Box<Booster>>,
    pub(super) weight_drop: Option<Vec<Number>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Model {
    #[serde(default)]
    pub(super) trees: Vec<Tree>,
    /// The target that each tree is for.
    #[serde(default)]
    pub(super) tree_info: Vec<u32>,
    /// Since 3.4: the tree weights of a `gbtree` with DART dropout.
    pub(super) weight_drop: Option<Vec<Number>>,
    #[serde(default)]
    pub(super) gbtree_model_param: ModelParameters,
    /// The index of each iteration's first tree, followed by the total number of trees.
    #[serde(default)]
    pub(super) iteration_indptr: Vec<i64>,
    /// The data frame categories that the codes stand for.
    #[serde(default)]
    pub(super) cats: Encodings,
    /// The weights of `gblinear`.
    #[serde(default, rename = "weights")]
    _weights: IgnoredAny,
    #[serde(default, rename = "boosted_rounds")]
    _boosted_rounds: IgnoredAny,
}

#[derive(Default, Deserialize)]
pub(super) struct ModelParameters {
    /// The number of trees per target and iteration, as a string.
    pub(super) num_parallel_tree: Option<String>,
}

/// The categories of a data frame's columns.
#[derive(Default, Deserialize)]
pub(super) struct Encodings {
    /// One entry per column; empty for a column that is not categorical.
    #[serde(default)]
    pub(super) enc: Vec<Encoding>,
}

/// The values of a column's codes.
#[derive(Default, Deserialize)]
pub(super) struct Encoding {
    /// For strings: the start offset of each in `values`, followed by the end of the last.
    pub(super) offsets: Option<Vec<i64>>,
    /// The bytes of string categories, or the integer categories.
    #[serde(default)]
    pub(super) values: Vec<i64>,
}

/// One tree: arrays with one entry per node, and the category sets of its categorical splits.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tree {
    pub(super) tree_param: TreeParameters,
    pub(super) id: Option<i64>,
    /// -1 for leaves.
    pub(super) left_children: Vec<i32>,
    pub(super) right_children: Vec<i32>,
    pub(super) split_indices: Vec<i64>,
    /// The thresholds of splits, the values of leaves.
    pub(super) split_conditions: Vec<Number>,
    pub(super) default_left: Vec<Flag>,
    /// The cover of each node: the amount of training data that reached it.
    #[serde(default)]
    pub(super) sum_hessian: Vec<Number>,
    /// 1 for categorical splits.
    #[serde(default)]
    pub(super) split_type: Vec<i32>,
    /// The categorical split nodes, and for each the start and length of its range in `categories`.
    #[serde(default)]
    pub(super) categories_nodes: Vec<i64>,
    #[serde(default)]
    pub(super) categories_segments: Vec<i64>,
    #[serde(default)]
    pub(super) categories_sizes: Vec<i64>,
    #[serde(default)]
    pub(super) categories: Vec<i64>,
    #[serde(default, rename = "parents")]
    _parents: IgnoredAny,
    #[serde(default, rename = "base_weights")]
    _base_weights: IgnoredAny,
    #[serde(default, rename = "leaf_weights")]
    _leaf_weights: IgnoredAny,
    #[serde(default, rename = "loss_changes")]
    _loss_changes: IgnoredAny,
    #[serde(default, rename = "leaf_child_counts")]
    _leaf_child_counts: IgnoredAny,
}

#[derive(Deserialize)]
pub(super) struct TreeParameters {
    /// A number as a string, which is above 1 if each leaf has a value for each target.
    pub(super) size_leaf_vector: String,
}

/// An `f32`. Also accepts the strings that [`json`](super::json) substitutes for NaN and the infinities.
#[derive(Clone, Copy)]
pub(super) struct Number(pub(super) f32);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NumberVisitor)
    }
}

struct NumberVisitor;

impl Visitor<'_> for NumberVisitor {
    type Value = Number;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number")
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Number, E> {
        Ok(Number(narrow(number)))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Number, E> {
        Ok(Number(number as f32))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Number, E> {
        Ok(Number(number as f32))
    }

    fn visit_str<E: Error>(self, word: &str) -> Result<Number, E> {
        let number =
            super::json::number(word).ok_or_else(|| E::invalid_type(Unexpected::Str(word), &self))?;
        Ok(Number(number))
    }
}

/// Converts a decimal that was parsed as `f64` to `f32`, avoiding double rounding. An `f64` exactly halfway
/// between two `f32`s could round to the wrong one, so it is printed and parsed again as `f32`. Among the
/// shortest decimals of all `f32`s this affects only one: 7.038531e-26.
fn narrow(number: f64) -> f32 {
    // These are the 29 bits of the mantissa that `f32` lacks. At a halfway point only the highest is set.
    const LOST: u64 = (1 << 29) - 1;
    if number.to_bits() & LOST == 1 << 28 {
        return number.to_string().parse().unwrap_or(number as f32);
    }
    number as f32
}

/// A boolean, written as `true`, `false`, 1 or 0.
#[derive(Clone, Copy)]
pub(super) struct Flag(pub(super) bool);

impl<'de> Deserialize<'de> for Flag {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(FlagVisitor)
    }
}

struct FlagVisitor;

impl Visitor<'_> for FlagVisitor {
    type Value = Flag;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("true, false, 0 or 1")
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Flag, E> {
        Ok(Flag(flag))
    }

    fn visit_u64<E: Error>(self, flag: u64) -> Result<Flag, E> {
        match flag {
            0 | 1 => Ok(Flag(flag == 1)),
            other => Err(E::invalid_value(Unexpected::Unsigned(other), &self)),
        }
    }

    fn visit_i64<E: Error>(self, flag: i64) -> Result<Flag, E> {
        match u64::try_from(flag) {
            Ok(flag) => self.visit_u64(flag),
            Err(_) => Err(E::invalid_value(Unexpected::Signed(flag), &self)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_is_rounded_once() {
        let read = |text: &str| serde_json::from_str::<Number>(text).expect("a number").0;
        assert_eq!(read("7.038531E-26"), 7.038_531e-26_f32);
        assert_ne!("7.038531E-26".parse::<f64>().map(|number| number as f32), Ok(7.038_531e-26));
        for text in ["16777217", "1.00000006", "-1E-45", "3.4028235E38", "0", "-0E0", "1.4E-45"] {
            assert_eq!(Ok(read(text).to_bits()), text.parse().map(f32::to_bits), "{text}");
        }
    }
}
