//! Estimates the memory of a protobuf message before it is decoded.
//!
//! Two bytes on the wire may be an element of a repeated field that takes a hundred in memory. The estimate
//! follows the descriptors, so it covers every request, also those of calls that are added later.

use std::collections::HashMap;

use embergrid_client::wire::DESCRIPTORS;
use embergrid_types::{Error, Result};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, WireType, decode_key, skip_field},
};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

/// An element that is a message, or an entry of a map with its part of the hash table.
const MESSAGE_BYTES: usize = 192;
/// An element that is a string or bytes: its handle.
const HANDLE_BYTES: usize = 32;
/// An element that is a number.
const NUMBER_BYTES: usize = 8;

/// The message types of the services.
#[derive(Debug, Default)]
pub(super) struct Descriptors {
    /// The fields of each type, by its full name.
    messages: HashMap<String, Vec<FieldDescriptorProto>>,
    /// The request type of each call that takes one message, by its path.
    requests: HashMap<String, String>,
}

impl Descriptors {
    pub(super) fn new() -> Result<Self> {
        let set = FileDescriptorSet::decode(DESCRIPTORS)
            .map_err(|error| Error::internal(format!("the descriptors: {error}")))?;
        let mut all = Descriptors::default();
        for file in &set.file {
            all.add(&format!(".{}", file.package()), &file.message_type);
            for service in &file.service {
                for method in service.method.iter().filter(|method| !method.client_streaming()) {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    all.requests.insert(path, method.input_type().to_owned());
                }
            }
        }
        Ok(all)
    }

    fn add(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add(&name, &message.nested_type);
            self.messages.insert(name, message.field.clone());
        }
    }

    /// The request type of the call at a path; none if it is no call, or takes a stream.
    pub(super) fn request(&self, path: &str) -> Option<&str> {
        self.requests.get(path).map(String::as_str)
    }

    /// Estimates the bytes that the repeated fields of a message take once it is decoded, beyond those of its
    /// encoding. No type contains itself, which bounds the recursion.
    pub(super) fn footprint(
        &self,
        name: &str,
        mut message: &[u8],
    ) -> std::result::Result<usize, DecodeError> {
        let fields = self.messages.get(name).map_or(&[][..], Vec::as_slice);
        let mut bytes = 0;
        while !message.is_empty() {
            let (tag, wire_type) = decode_key(&mut message)?;
            let start = message;
            skip_field(wire_type, tag, &mut message, DecodeContext::default())?;

            let Some(field) = fields.iter().find(|field| field.number() as u32 == tag) else { continue };
            let mut value = &start[..start.len() - message.len()];
            if wire_type == WireType::LengthDelimited {
                prost::decode_length_delimiter(&mut value)?;
            }

            if field.r#type() == Type::Message {
                bytes += self.footprint(field.type_name(), value)?;
            }
            if field.label() == Label::Repeated {
                bytes += elements_bytes(field.r#type(), value);
            }
        }
        Ok(bytes)
    }
}

/// The memory of the elements in one value of a repeated field. Numbers may be packed.
fn elements_bytes(kind: Type, value: &[u8]) -> usize {
    match kind {
        Type::Message => MESSAGE_BYTES,
        Type::String | Type::Bytes => HANDLE_BYTES,
        Type::Float | Type::Double | Type::Bool => value.len(),
        // The last byte of a varint has no high bit.
        _ => NUMBER_BYTES * value.iter().filter(|byte| **byte < 0x80).count(),
    }
}

#[cfg(test)]
mod tests {
    use embergrid_client::wire::{inference as v2, v1};

    use super::*;

    fn footprint(path: &str, message: &impl Message) -> usize {
        let descriptors = Descriptors::new().unwrap();
        descriptors.footprint(descriptors.request(path).unwrap(), &message.encode_to_vec()).unwrap()
    }

    #[test]
    fn repeated_fields_count_at_every_depth_and_opaque_bytes_do_not() {
        let schema = v1::Schema { columns: vec![v1::Column::default(); 1_000], ..Default::default() };
        let columns = v1::PredictRequest { schemas: vec![schema], ..Default::default() };
        assert!(footprint("/embergrid.v1.Grid/Predict", &columns) > 1_000 * size_of::<v1::Column>());
        let row = v1::PredictRequest { rows: vec![columns.encode_to_vec().into()], ..Default::default() };
        assert_eq!(footprint("/embergrid.v1.Grid/Predict", &row), HANDLE_BYTES);

        let input =
            v2::model_infer_request::InferInputTensor { shape: vec![300; 1_000], ..Default::default() };
        let infer = v2::ModelInferRequest { inputs: vec![input], ..Default::default() };
        assert_eq!(footprint("/inference.GRPCInferenceService/ModelInfer", &infer), MESSAGE_BYTES + 8_000);
    }

    #[test]
    fn each_parameter_counts_and_so_does_each_value_of_its_list() {
        let list = v1::parameter::Kind::List(v1::ValueList { values: vec![v1::Value::default(); 1_000] });
        let parameters = vec![v1::Parameter { name: "ids".into(), kind: Some(list) }];
        let query = v1::QueryRequest { parameters, ..Default::default() };
        assert_eq!(footprint("/embergrid.v1.Grid/Query", &query), 1_001 * MESSAGE_BYTES);
    }

    #[test]
    fn a_field_that_overruns_its_message_is_an_error() {
        // A schema of two bytes, whose column claims the four that follow.
        let overrun = [0x12, 2, 0x12, 4, 0x12, 0, 0x12, 0];
        assert!(Descriptors::new().unwrap().footprint(".embergrid.v1.PredictRequest", &overrun).is_err());
    }
}
