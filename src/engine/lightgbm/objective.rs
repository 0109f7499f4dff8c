//! Parses the `objective` line of a LightGBM file, such as `binary sigmoid:1`.
//!
//! The objective is the loss that the model was trained with. For predictions it determines the *link*, the
//! function that turns the sum of the trees (the margin) into the result, and the number of *targets*, the
//! sums computed for each row.

use super::{
    super::{Error, operators::Link},
    text::Entry,
};

/// The parts of an objective that affect predictions. The file has its name and parameters on one line.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Objective {
    pub(super) name: String,
    pub(super) link: Option<Link>,
    /// The number of targets that it requires; `None` if any number is valid.
    pub(super) targets: Option<usize>,
    /// The number of classes, if it predicts their probabilities.
    pub(super) classes: Option<usize>,
}

impl Objective {
    /// A custom objective, which the file does not describe: predictions are the raw margins.
    pub(super) fn custom() -> Objective {
        Objective { name: "custom".to_owned(), link: None, targets: None, classes: None }
    }

    pub(super) fn read(entry: Entry<'_>) -> Result<Objective, Error> {
        let mut words = entry.value.split(' ').filter(|word| !word.is_empty());
        let name = words.next().unwrap_or_default();
        let words: Vec<&str> = words.collect();

        let parameter = |key: &str| {
            let value = words.iter().find_map(|word| word.strip_prefix(key)?.strip_prefix(':'));
            value.ok_or_else(|| entry.invalid(format!("`{key}` is missing")))
        };
        let slope = || match parameter("sigmoid")?.parse() {
            Ok(slope) if slope > 0.0 && f64::is_finite(slope) => Ok(slope),
            _ => Err(entry.invalid("`sigmoid` must be a positive number")),
        };
        let classes = || match parameter("num_class")?.parse() {
            Ok(classes) => Ok(Some(classes)),
            Err(_) => Err(entry.invalid("`num_class` must be a non-negative integer")),
        };
        // With `sqrt`, the model was trained on the square roots of the labels, so predictions are squared.
        let squared = words.contains(&"sqrt").then_some(Link::SignedSquare);

        let (link, targets) = match name {
            "custom" => return Ok(Objective::custom()),
            "regression" | "regression_l1" | "fair" | "quantile" | "mape" => (squared, Some(1)),
            "huber" | "lambdarank" | "rank_xendcg" => (None, Some(1)),
            "poisson" | "gamma" | "tweedie" => (Some(Link::Exp), Some(1)),
            "binary" => (Some(Link::Logistic { slope: slope()? }), Some(1)),
            "cross_entropy" => (Some(Link::Logistic { slope: 1.0 }), Some(1)),
            "cross_entropy_lambda" => (Some(Link::Softplus), Some(1)),
            "multiclass" => (Some(Link::Softmax), classes()?),
            "multiclassova" => (Some(Link::Logistic { slope: slope()? }), classes()?),
            _ => return Err(super::unsupported(name, "unknown objective")),
        };

        let classes = if name == "binary" { Some(2) } else { targets.filter(|targets| *targets > 1) };
        Ok(Objective { name: name.to_owned(), link, targets, classes })
    }
}
