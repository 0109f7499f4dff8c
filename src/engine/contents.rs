//! Decodes a model file of any format, and summarises it.
//!
//! [`Decoded`] is the first step of loading a model. [`Contents`] stops after that step, so that a file can
//! be inspected even if the engine cannot run its operators.

use std::collections::BTreeMap;

use embergrid_types::Categories;

use super::{
    Backend, Error, Format, Limits, Missing, Port, budget::Budget, foreign, graph::Graph, lightgbm, onnx,
    xgboost,
};

/// A summary of a model's structure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Counts of the file's operators (`domain:Op`), or its booster and objective (`library:name`).
    pub operators: BTreeMap<String, usize>,
    /// The column names of the model's single input; empty if the file has none.
    pub features: Vec<String>,
    /// For each column of the single input, the categories that its codes stand for, if the file records
    /// them.
    pub categories: Vec<Option<Categories>>,
    /// For each input, the value that represents a missing value, if the graph reveals one.
    pub missing: Vec<Option<Missing>>,
    /// The operators that are executed after optimisation; empty until the model is loaded.
    pub steps: Vec<String>,
    /// The total number of elements of all weights.
    pub parameters: u64,
    /// The size of the file in bytes.
    pub bytes: u64,
}

/// The result of decoding a file of any format.
pub(super) struct Decoded {
    /// Topologically sorted; types are not yet inferred.
    pub(super) graph: Graph,
    /// The keys of [`Summary::operators`], once per occurrence.
    pub(super) operators: Vec<String>,
    /// See [`Summary::features`].
    pub(super) features: Vec<String>,
    /// See [`Summary::categories`].
    pub(super) categories: Vec<Option<Categories>>,
    /// The backend that runs it unless another one is chosen.
    pub(super) backend: Backend,
}

impl Decoded {
    /// Decodes a file. A kind of file that is often mistaken for a model, such as a pickle, gets its own
    /// error.
    pub(super) fn of(bytes: &[u8], format: Format, limits: &Limits) -> Result<Decoded, Error> {
        if let Some(what) = foreign::recognize(bytes) {
            return Err(Error::decode(format, what));
        }

        match format {
            Format::Onnx => onnx::decode(bytes, limits),
            Format::Xgboost => xgboost::decode(bytes, limits),
            Format::Lightgbm => lightgbm::decode(bytes, limits),
        }
    }

    /// Summarises the model. `bytes` is the size of its file.
    pub(super) fn summary(&self, bytes: usize) -> Summary {
        let mut operators = BTreeMap::new();
        for operator in &self.operators {
            *operators.entry(operator.clone()).or_default() += 1;
        }
        Summary {
            operators,
            features: self.features.clone(),
            categories: self.categories.clone(),
            missing: self.graph.missing_values(),
            steps: Vec::new(),
            parameters: self.graph.parameters(),
            bytes: bytes as u64,
        }
    }
}

/// The contents of a readable model file, whether or not its operators are supported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The model's inputs.
    pub inputs: Vec<Port>,
    /// The names of its outputs. Their types are known only once it is loaded.
    pub outputs: Vec<String>,
    /// Its structure.
    pub summary: Summary,
}

impl Contents {
    /// Reads a file without checking that the engine can run it.
    ///
    /// # Errors
    /// If the file is not a model of this format, is inconsistent, or exceeds a limit.
    pub fn read(bytes: &[u8], format: Format, limits: &Limits) -> Result<Contents, Error> {
        let _budget = Budget::of_file(bytes.len(), limits);
        let decoded = Decoded::of(bytes, format, limits)?;

        let summary = decoded.summary(bytes.len());
        let Decoded { graph, .. } = decoded;
        Ok(Contents {
            inputs: graph.inputs.into_iter().map(|(_, port)| port).collect(),
            outputs: graph.outputs.into_iter().map(|output| output.name).collect(),
            summary,
        })
    }
}
