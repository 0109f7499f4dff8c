//! Attachments: the values of a row that a query computes outside of its expressions.
//!
//! An expression can only compute on the row itself, but a `SELECT` may also call `predict`, or ask which
//! model version has scored a row. The compiler collects such uses as [`Attachment`]s, and leaves only their
//! index in the expression. The query computes their values, and passes them in beside each row.

use embergrid_base::row::Kind;
use embergrid_types::Result;
use serde::{Deserialize, Serialize};

use super::{Expr, node::Node};

/// A value that is [attached](super::RowInput::with_attached) to each row.
#[derive(Debug)]
pub enum Attachment {
    /// `__model.BINDING`: the model version with which the binding of this name has scored the row. A binding
    /// ties a model to a map, whose rows it scores as they are written.
    ModelVersion(String),
    /// A call of `predict`. It runs for the rows that satisfy `WHERE`, so that clause cannot read it.
    Prediction(Prediction),
    /// The row's packed key, which unlike `__key` includes its affinity. It is the result of a subquery.
    PackedKey,
}

/// A call of `predict`.
#[derive(Debug)]
pub struct Prediction {
    /// The model: `name@alias`, `name@1`, or `name` for the highest version.
    pub model: String,
    /// The output of the model, named as in a binding: `prediction` or `probabilities.fraud`.
    pub output: String,
    /// The name and the value of each feature.
    pub features: Vec<(String, Expr)>,
}

/// The position of a call in the text of its statement, which identifies the call.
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
    /// The features of a prediction that need evaluating: those that are neither columns nor constants.
    pub fn computed_features(&self) -> impl Iterator<Item = &Expr> {
        let features: &[(String, Expr)] = match self {
            Attachment::Prediction(prediction) => &prediction.features,
            Attachment::ModelVersion(_) | Attachment::PackedKey => &[],
        };
        features
            .iter()
            .map(|(_, value)| value)
            .filter(|value| !matches!(value.node(), Node::Column(_) | Node::Constant(_)))
    }

    /// Whether both give the same value for every row, so that a statement needs to compute only one.
    pub(super) fn is_same(&self, other: &Attachment) -> bool {
        match (self, other) {
            (Attachment::ModelVersion(a), Attachment::ModelVersion(b)) => a == b,
            (Attachment::Prediction(a), Attachment::Prediction(b)) => {
                a.model == b.model
                    && a.output == b.output
                    && a.features.iter().zip(&b.features).all(|((_, a), (_, b))| a.node() == b.node())
            }
            _ => false,
        }
    }
}
