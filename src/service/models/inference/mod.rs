//! The Open Inference Protocol v2, the API of model servers such as KServe and Triton: the parts that its
//! REST and gRPC forms share.
//!
//! Tensors reach the model unchanged. A model's feature names, null policies and category lists apply only
//! when it scores rows, as in `predict.rs` and `explain.rs`.

mod explain;
mod metadata;
mod predict;
mod repository;
pub mod tensor;

use std::sync::Arc;

use embergrid_catalog::{Action, ElementKind, ModelVersion};
use embergrid_engine::{Data, Tensor};
use embergrid_node::{budget::Reservation, runtime::Grid};
use embergrid_types::{Error, Result, shown_name, unversioned};

pub use self::metadata::server_metadata;
use self::tensor::datatype;
use crate::{access::Caller, service::Service};

/// The maximum number of elements in one input.
const MAX_ELEMENTS: usize = 1 << 23;
/// The maximum number of dimensions of one input.
pub const MAX_RANK: usize = 16;

/// The version that a request names: by number or alias, or the highest if `version` is empty.
fn select(grid: &Grid, name: &str, version: &str) -> Result<Arc<ModelVersion>> {
    let separator = if version.is_empty() { "" } else { "@" };
    grid.catalog().select_model(&format!("{name}{separator}{version}")).cloned()
}

impl Service {
    /// Selects a version for [`infer`](Self::infer): by number or alias, or the highest if `version` is
    /// empty.
    pub fn model_to_infer(&self, caller: &Caller, name: &str, version: &str) -> Result<Arc<ModelVersion>> {
        caller.check("GRPCInferenceService/ModelInfer", Action::Predict(unversioned(name)))?;
        select(&self.grid, name, version)
    }

    /// Runs a version on the tensors that [`Inputs`] has collected. Returns all outputs, in the types of its
    /// metadata.
    pub async fn infer(
        &self,
        caller: &Caller,
        model: &ModelVersion,
        inputs: Vec<Tensor>,
    ) -> Result<Vec<Tensor>> {
        caller.check("GRPCInferenceService/ModelInfer", Action::Predict(&model.name))?;
        Ok(self.grid.infer(model, inputs).await?.into_iter().map(tensor::widen).collect())
    }
}

/// Collects the input tensors of a request, which are named and may arrive in any order.
pub struct Inputs<'a> {
    model: &'a ModelVersion,
    tensors: Vec<Option<Tensor>>,
    /// The memory reservation for decoded elements, which may be several times larger than their encoding.
    memory: &'a Reservation,
}

impl<'a> Inputs<'a> {
    /// Creates an empty collection. Elements are charged to `memory`.
    pub fn new(model: &'a ModelVersion, memory: &'a Reservation) -> Self {
        Inputs { model, tensors: vec![None; model.inputs.len()], memory }
    }

    /// Adds an input. Calls `decode` for its elements only after their type and count have been validated.
    pub fn add(
        &mut self,
        (name, given_type, shape): (&str, &str, &[i64]),
        decode: impl FnOnce(ElementKind, &[usize]) -> Result<Data>,
    ) -> Result<()> {
        let index = position("input", name, self.model.inputs.iter().map(|input| input.name.as_str()))?;
        let kind = self.model.inputs[index].kind;
        let wanted = datatype(kind);

        let tensor = if self.tensors[index].is_some() {
            Err(Error::invalid("it is given twice"))
        } else if wanted != given_type {
            Err(Error::invalid(format!("the model takes {wanted}, not {}", shown_name(given_type))))
        } else {
            sizes(shape).and_then(|shape| {
                self.memory.take(shape.iter().product::<usize>() * tensor::element_bytes(kind))?;
                shaped(decode(kind, &shape)?, shape)
            })
        };
        self.tensors[index] = Some(tensor.map_err(|error| error.within(format_args!("input `{name}`")))?);
        Ok(())
    }

    /// Returns all inputs in the model's order. Fails if one is missing or their row counts differ.
    pub fn finish(self) -> Result<Vec<Tensor>> {
        let missing = |name| Error::invalid(format!("the input `{name}` is missing"));
        let inputs = self.tensors.into_iter().zip(&self.model.inputs);
        let tensors = inputs.map(|(tensor, input)| tensor.ok_or_else(|| missing(&input.name)));
        let tensors = tensors.collect::<Result<Vec<_>>>()?;

        // Without this check, a model might broadcast the single row of one input over all rows of another.
        if tensors.windows(2).any(|pair| pair[0].shape.first() != pair[1].shape.first()) {
            return Err(Error::invalid(
                "the inputs differ in their first dimension, which is the number of rows",
            ));
        }
        Ok(tensors)
    }
}

/// Validates the shape that a client has given, and returns its dimensions.
fn sizes(shape: &[i64]) -> Result<Vec<usize>> {
    let count = |count: usize, size: &i64| count.checked_mul(usize::try_from(*size).ok()?);
    match shape.iter().try_fold(1, count) {
        Some(1..=MAX_ELEMENTS) if shape.len() <= MAX_RANK => {
            Ok(shape.iter().map(|size| *size as usize).collect())
        }
        _ => Err(Error::invalid("the shape is out of range")
            .hint(format!("a tensor has 1 to {MAX_ELEMENTS} elements, in at most {MAX_RANK} dimensions"))),
    }
}

fn shaped(data: Data, shape: Vec<usize>) -> Result<Tensor> {
    match shape.iter().product::<usize>() {
        count if count == data.len() => Ok(Tensor::new(shape, data)),
        count => Err(Error::invalid(format!(
            "the shape {shape:?} has {count} elements, but the data has {}",
            data.len()
        ))),
    }
}

/// The indices of the requested outputs, or of all outputs if the request names none.
pub fn requested_outputs<'a>(
    model: &ModelVersion,
    names: impl Iterator<Item = &'a str>,
) -> Result<Vec<usize>> {
    let mut indices = Vec::new();
    for name in names {
        let at = position("output", name, model.outputs.iter().map(|output| output.name.as_str()))?;
        if indices.contains(&at) {
            return Err(Error::invalid(format!("the output `{name}` is requested twice")));
        }
        indices.push(at);
    }
    Ok(if indices.is_empty() { (0..model.outputs.len()).collect() } else { indices })
}

/// The error for Triton extensions that would change the content or destination of an output.
pub fn unsupported_output() -> Error {
    Error::invalid("classification and shared memory are not supported")
        .hint("request the output without these parameters")
}

fn position<'a>(what: &str, name: &str, known: impl Iterator<Item = &'a str> + Clone) -> Result<usize> {
    known.clone().position(|known| known == name).ok_or_else(|| {
        Error::invalid(format!("the model has no {what} `{}`", shown_name(name)))
            .hint(format!("it has `{}`", known.collect::<Vec<_>>().join("`, `")))
    })
}
