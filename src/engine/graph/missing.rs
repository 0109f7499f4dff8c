//! Infers how each input represents a missing value, from the first operators that read it.
//!
//! A row may hold nulls, but a tensor cannot, and ONNX does not declare what to pass instead. The graph often
//! reveals it: an imputer that replaces NaN expects NaN, and an encoder with the category `"nan"` expects
//! that string.

use std::collections::BTreeSet;

use super::{Attribute, Graph, Node, ValueId};
use crate::{DType, operators::TREES};

/// The strings that exporters write for pandas' missing values, most likely first.
const WORDS: [&str; 6] = ["", "nan", "NaN", "None", "<NA>", "missing"];
/// Operators that pass a missing value through unchanged.
const TRANSPARENT: [&str; 12] = [
    "ArrayFeatureExtractor",
    "Cast",
    "Concat",
    "Flatten",
    "Gather",
    "Identity",
    "Reshape",
    "Scaler",
    "Slice",
    "Split",
    "Squeeze",
    "Unsqueeze",
];
/// Further inputs are not traced, which bounds the work.
const MAX_INPUTS: usize = 256;

/// The representation of a missing value in an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// NaN: an imputer replaces it, or trees have a default direction for it.
    Nan,
    /// This text.
    Text(&'static str),
}

impl Graph {
    /// For each input, its missing value, if the graph reveals one. The nodes must be sorted.
    pub(crate) fn missing_values(&self) -> Vec<Option<Missing>> {
        let words: Vec<_> = self.nodes.iter().map(word).collect();
        let takes_nan: Vec<_> = self.nodes.iter().map(takes_nan).collect();

        let inputs = self.inputs.iter().take(MAX_INPUTS).map(|(input, port)| {
            let readers = self.readers(*input);
            if port.dtype == DType::Str {
                // The readers that know a string for missing values must agree on it.
                let known: BTreeSet<_> = readers.iter().filter_map(|reader| words[*reader]).collect();
                if known.len() != 1 {
                    return None;
                }
                return known.first().copied().map(Missing::Text);
            }

            // NaN is expected if some reader tests for it, or if every reader handles it.
            let is_tested = readers.iter().any(|reader| self.nodes[*reader].op.name == "IsNaN");
            let is_known =
                is_tested || (!readers.is_empty() && readers.iter().all(|reader| takes_nan[*reader]));
            (port.dtype.is_float() && is_known).then_some(Missing::Nan)
        });
        inputs.collect()
    }

    /// The nodes that read a value, directly or through transparent ones.
    fn readers(&self, value: ValueId) -> Vec<usize> {
        let mut is_reached = vec![false; self.values.len()];
        is_reached[value.index()] = true;

        let mut readers = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            if !node.inputs.iter().flatten().any(|input| is_reached[input.index()]) {
                continue;
            }
            if TRANSPARENT.contains(&node.op.name.as_str()) {
                for output in node.outputs.iter().flatten() {
                    is_reached[output.index()] = true;
                }
            } else {
                readers.push(at);
            }
        }
        readers
    }
}

/// The string for a missing value among a node's keys or categories. For free text it is the empty string.
fn word(node: &Node) -> Option<&'static str> {
    match ["keys_strings", "cats_strings"].into_iter().find_map(|name| node.attributes.get(name)) {
        Some(Attribute::Texts(texts)) => WORDS.into_iter().find(|word| texts.iter().any(|text| text == word)),
        _ => matches!(node.op.name.as_str(), "StringNormalizer" | "Tokenizer").then_some(""),
    }
}

/// Whether the node treats NaN as a missing value: it is an imputer of NaN, or trees with a direction for it.
fn takes_nan(node: &Node) -> bool {
    let attribute = |name: &str| node.attributes.get(name);
    node.op.parts() == TREES
        || matches!(attribute("replaced_value_float"), Some(Attribute::Float(value)) if value.is_nan())
        || matches!(
            attribute("nodes_missing_value_tracks_true"),
            Some(Attribute::Ints(tracks)) if tracks.contains(&1)
        )
}
