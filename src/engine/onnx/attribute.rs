//! Converts the weights and node attributes of an ONNX file from protobuf messages to the engine's types.
//!
//! The graph builder calls this for everything but subgraphs. Data is charged to the memory budget for
//! loading. An unsupported kind of value is no error here: it becomes [`Attribute::Foreign`], a description
//! for the error of an operator that needs it.

use std::sync::Arc;

use super::{
    super::{Error, Limits, Tensor, budget, graph::Attribute},
    dtype, element_name,
    proto::{AttributeProto, TensorProto, attribute},
    tensor,
};

/// Decodes initializers and tensor attributes, and limits their total number of elements.
pub(super) struct Weights<'l> {
    pub(super) limits: &'l Limits,
    elements: usize,
}

impl<'l> Weights<'l> {
    pub(super) fn new(limits: &'l Limits) -> Self {
        Weights { limits, elements: 0 }
    }

    /// Decodes a tensor. The inner error describes a tensor of an unsupported element type.
    pub(super) fn read(&mut self, proto: &TensorProto, place: &str) -> Result<Result<Tensor, String>, Error> {
        if dtype(proto.data_type).is_none() {
            return Ok(Err(format!("a tensor of {}", element_name(proto.data_type))));
        }

        let tensor = tensor(proto, place, self.limits)?;
        self.elements += tensor.data.len();
        Error::limit("the number of elements of all weights", self.elements, self.limits.parameters)?;
        hold(tensor.view().bytes(), place)?;
        Ok(Ok(tensor))
    }
}

/// Reserves memory for a part of the model.
fn hold(bytes: usize, place: &str) -> Result<(), Error> {
    budget::hold(bytes).map_err(|reason| Error::invalid(place, reason))
}

/// Converts the value of an attribute. `place` names the attribute in errors.
pub(super) fn value(
    proto: AttributeProto,
    place: &str,
    weights: &mut Weights<'_>,
) -> Result<Attribute, Error> {
    let text = |bytes| String::from_utf8(bytes).map_err(|_| Error::invalid(place, "it is not UTF-8"));
    Ok(match proto.kind {
        attribute::FLOAT => Attribute::Float(proto.f),
        attribute::INT => Attribute::Int(proto.i),
        attribute::STRING => Attribute::Text(text(proto.s)?),
        attribute::FLOATS => {
            hold(size_of_val(&proto.floats[..]), place)?;
            Attribute::Floats(proto.floats)
        }
        attribute::INTS => {
            hold(size_of_val(&proto.ints[..]), place)?;
            Attribute::Ints(proto.ints)
        }
        attribute::STRINGS => {
            Attribute::Texts(proto.strings.into_iter().map(text).collect::<Result<_, _>>()?)
        }
        attribute::TENSOR => {
            let Some(proto) = proto.t else { return Err(Error::invalid(place, "it holds no tensor")) };
            match weights.read(&proto, place)? {
                Ok(tensor) => Attribute::Tensor(Arc::new(tensor)),
                Err(kind) => Attribute::Foreign(kind),
            }
        }
        attribute::GRAPH => Attribute::Foreign("a graph passed as a function attribute".to_owned()),
        kind => Attribute::Foreign(format!("an attribute of kind {kind}")),
    })
}
