//! The outputs of a model, and their standard names.
//!
//! Each exporter names the outputs of its graphs differently. So an output also goes by the name of its
//! [role](OutputRole), such as `probabilities`, and a binding (which stores a model's outputs in a map) that
//! uses this *standard name* works with every model format.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ElementKind;

/// One output of a model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputSignature {
    /// Its name in the graph.
    pub name: String,
    /// The type of its elements.
    pub kind: ElementKind,
    /// The name of each element of a row, in order: labels, or `0`, `1`, ..
    pub elements: Vec<String>,
    /// The meaning of its elements.
    pub role: OutputRole,
    /// The first class of a binary classifier whose only element is the probability of the second.
    pub negative_class: Option<String>,
}

/// The meaning of the elements of an output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutputRole {
    /// The probabilities of classes.
    Probabilities,
    /// The predicted class.
    Label,
    /// The predictions of a regressor or another non-classifier.
    Prediction,
    /// Anything else, such as the margins of a classifier. It has no standard name.
    Other,
}

impl OutputSignature {
    /// Whether its elements are continuous amounts, which an explanation can split into the contributions of
    /// features. Classes and texts are not.
    pub fn is_continuous(&self) -> bool {
        matches!(self.kind, ElementKind::F32 | ElementKind::F64) && self.role != OutputRole::Label
    }

    /// An output that has an element for each of its labels.
    pub fn new(name: impl Into<String>, kind: ElementKind, role: OutputRole, elements: Vec<String>) -> Self {
        OutputSignature { name: name.into(), kind, elements, role, negative_class: None }
    }

    /// The labels of its elements, after the negative class if it has one.
    pub fn labels(&self) -> impl Iterator<Item = &str> + Clone {
        self.negative_class.iter().chain(&self.elements).map(String::as_str)
    }

    /// The classes that it gives probabilities for; none in any other role.
    pub fn classes(&self) -> Vec<String> {
        if self.role != OutputRole::Probabilities {
            return Vec::new();
        }
        self.labels().map(str::to_owned).collect()
    }

    /// Whether it has a negative class whose probability cannot be selected. That probability is the
    /// complement of the only element, and is offered only under the standard name, which this output lacks.
    pub fn lacks_complement(&self, outputs: &[OutputSignature]) -> bool {
        self.negative_class.is_some() && self.standard_name(outputs).is_none()
    }

    /// Whether its elements have no names but their positions.
    pub fn is_numbered(&self) -> bool {
        self.labels().enumerate().all(|(index, label)| label.parse() == Ok(index))
    }

    /// The name of its role, unless another of the model's `outputs` has that role or that name.
    pub fn standard_name(&self, outputs: &[OutputSignature]) -> Option<&'static str> {
        if self.role == OutputRole::Other {
            return None;
        }

        let name = self.role.name();
        let mut others = outputs.iter().filter(|other| other.name != self.name);
        let is_taken = others.any(|other| other.role == self.role || other.name == name);
        if is_taken { None } else { Some(name) }
    }
}

impl OutputRole {
    pub(crate) fn name(self) -> &'static str {
        match self {
            OutputRole::Probabilities => "probabilities",
            OutputRole::Label => "label",
            OutputRole::Prediction => "prediction",
            OutputRole::Other => "other",
        }
    }
}

impl fmt::Display for OutputRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            OutputRole::Probabilities => "the probabilities of classes",
            OutputRole::Label => "a predicted class",
            OutputRole::Prediction => "the prediction of a regressor",
            OutputRole::Other => "raw values",
        })
    }
}
