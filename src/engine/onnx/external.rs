//! External data: initializers whose bytes lie in files beside the model. Loading a model never opens them.

use std::{io, ops::Range};

use prost::Message;

use super::{
    proto::{ModelProto, TensorProto},
    scan::scan,
    unreadable,
};
use crate::{Error, Limits};

/// Makes an ONNX file self-contained. One without external initializers is returned as it is; any other keeps only the fields that
/// the engine reads.
///
/// `read` returns a range of the bytes of a file. The file's name comes from the model, and is untrusted.
///
/// # Errors
/// If the file is no ONNX model, `read` fails, or the result would exceed `limits.bytes`.
pub fn embed_external_data(
    bytes: Vec<u8>,
    limits: &Limits,
    read: impl Fn(&str, Range<usize>) -> io::Result<Vec<u8>>,
) -> Result<Vec<u8>, Error> {
    scan(&bytes, limits)?;
    let mut model = ModelProto::decode(&bytes[..]).map_err(|error| unreadable(error.to_string()))?;
    let mut total = bytes.len();
    let initializers = model.graph.iter_mut().flat_map(|graph| &mut graph.initializer);
    for tensor in initializers.filter(|tensor| !tensor.external_data.is_empty()) {
        let invalid = |reason: &str| Error::invalid(format!("initializer `{}`", tensor.name), reason);
        let (file, range) = location(tensor)
            .ok_or_else(|| invalid("its external data lacks a valid location, offset or length"))?;
        total = total.saturating_add(range.len());
        if total > limits.bytes {
            return Err(invalid(&format!("with its data the model is longer than {} bytes", limits.bytes)));
        }
        tensor.raw_data =
            read(file, range).map_err(|error| invalid(&format!("its data in `{file}`: {error}")))?;
        tensor.external_data.clear();
        tensor.data_location = 0;
    }
    Ok(if total == bytes.len() { bytes } else { model.encode_to_vec() })
}

fn location(tensor: &TensorProto) -> Option<(&str, Range<usize>)> {
    let value = |key: &str| Some(tensor.external_data.iter().find(|entry| entry.key == key)?.value.as_str());
    let start: usize = value("offset").unwrap_or("0").parse().ok()?;
    Some((value("location")?, start..start.checked_add(value("length")?.parse().ok()?)?))
}
