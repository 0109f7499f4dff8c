//! Attachments: the values of a row that a query computes outside of its expressions.

use embergrid_base::row::Kind;
use embergrid_types::Result;
use serde::{Deserialize, Serialize};

use super::{Expr, node::Node};

/// A value that is [attached](super::Source::with_attached) to each row.
#[derive(Debug)]
pub enum Attachment {
    /// `__model.BINDING`: the model version with which the binding of this name has scored the row.
    ModelVersion(String),
    /// A call of `predict`. The condition reads none.
    Prediction(Prediction),
}

/// A call of `predict`.
#[derive(Debug)]
pub struct Prediction {
    /// `name@alias`, `name@1`, or `name` for the highest version.
    pub model: String,
    /// The output, as a binding names it.
    pub output: String,
    /// The name and the value of each feature.
    pub features: Vec<(String, Expr)>,
}

/// The position of a call in its statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallSite {
    pub(super) line: u64,
    pub(super) column: u64,
}

/// The models that a statement may name.
pub trait Models {
    /// The names of a model's features, and the type of one of its outputs.
    ///
    /// # Errors
    /// If the model or the output is unknown, or the caller may not use it.
    fn signature(&self, model: &str, output: &str) -> Result<(Vec<String>, Kind)>;

    /// Fails unless a binding of this name scores the map with a model.
    fn require_binding(&self, name: &str) -> Result<()>;
}

impl Attachment {
    /// The features of a prediction that are neither columns nor constants.
    pub fn computed_features(&self) -> impl Iterator<Item = &Expr> {
        let features =
            if let Attachment::Prediction(prediction) = self { &prediction.features[..] } else { &[] };
        features
            .iter()
            .map(|(_, value)| value)
            .filter(|value| !matches!(value.node(), Node::Column(_) | Node::Constant(_)))
    }

    pub(super) fn is_same(&self, other: &Attachment) -> bool {
        match (self, other) {
            (Attachment::ModelVersion(a), Attachment::ModelVersion(b)) => a == b,
            (Attachment::Prediction(a), Attachment::Prediction(b)) => {
                (&a.model, &a.output) == (&b.model, &b.output)
                    && a.features.iter().zip(&b.features).all(|((_, a), (_, b))| a.node() == b.node())
            }
            _ => false,
        }
    }
}
