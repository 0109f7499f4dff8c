//! Models trained with burn: a safetensors file as burn-store writes it, with a description of the layers
//! under the metadata key `embergrid`.
//!
//! A burn module's `forward` is Rust code and is not saved with the weights. Keeping the description in the
//! same file makes the model one immutable, self-contained artifact with one digest. In the training program:
//!
//! ```text
//! let mut store = SafetensorsStore::from_file("model.safetensors").metadata("embergrid", LAYERS);
//! model.save_into(&mut store)?;
//! ```
//!
//! where `LAYERS` is TOML (see [`description`]):
//!
//! ```toml
//! format = 1
//! input = { name = "x", width = 64 }
//! layers = [
//!   { kind = "linear", name = "hidden" },   # reads hidden.weight and hidden.bias
//!   { kind = "relu" },
//!   { kind = "linear", name = "output" },
//!   { kind = "softmax" },
//! ]
//! output = { name = "probabilities" }
//! ```
//!
//! The layers run in sequence. Each is lowered to the operators of its ONNX equivalent, so the same passes,
//! plan and backends run it. 16-bit and 64-bit weights are converted to `f32`, as burn does when it loads
//! them into an `f32` module.

mod description;
mod lower;
#[cfg(test)]
mod tests;
mod weights;

use description::Description;
use weights::Weights;

use super::{Error, Format, Limits, graph::Graph};

/// The metadata key of the description.
const DESCRIPTION: &str = "embergrid";

/// Decodes a file into its graph (sorted, types not yet inferred) and the list of its layers, each as
/// `burn:kind`.
pub(super) fn decode(bytes: &[u8], limits: &Limits) -> Result<(Graph, Vec<String>), Error> {
    let weights = Weights::read(bytes, limits)?;
    let Some(text) = weights.metadata(DESCRIPTION) else {
        return Err(unreadable(format!(
            "the file does not describe its layers: the metadata `{DESCRIPTION}` is missing"
        )));
    };
    let description = Description::parse(text)?;
    let graph = lower::graph(&description, &weights, limits)?;
    let layers = description.kinds.iter().map(|kind| format!("burn:{kind}")).collect();
    Ok((graph, layers))
}

fn unreadable(reason: impl Into<String>) -> Error {
    Error::decode(Format::Burn, reason)
}
