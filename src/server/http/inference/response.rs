//! Encodes the output tensors of a model as a response of the Open Inference Protocol.
//!
//! The body is JSON. The outputs that the client wants in binary form follow it, and a header then gives the
//! length of the JSON.

use std::io::Read;

use axum::{
    http::{
        HeaderMap, HeaderValue,
        header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use embergrid_catalog::ModelVersion;
use embergrid_engine::Tensor;
use embergrid_node::budget::Reservation;
use embergrid_service::inference::tensor;
use embergrid_types::{Error, Result};
use flate2::{Compression, bufread::GzEncoder};
use schemars::JsonSchema;
use serde::Serialize;

use super::{JSON_LENGTH, data::Flat};
use crate::http::encode;

/// A shorter response fits into one packet uncompressed.
const COMPRESS_BYTES: usize = 1 << 10;
/// About the length of a number as JSON.
const NUMBER_BYTES: usize = 16;

/// The response that a request asks for.
pub(super) struct Form {
    pub(super) id: Option<String>,
    /// The index of each output, and whether it is binary.
    pub(super) outputs: Vec<(usize, bool)>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Inferred")]
pub(crate) struct Head<'a> {
    model_name: &'a str,
    model_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    outputs: Vec<Output<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Output<'a> {
    name: &'a str,
    datatype: &'a str,
    shape: &'a [usize],
    #[serde(flatten)]
    contents: Contents<'a>,
}

#[derive(Serialize, JsonSchema)]
enum Contents<'a> {
    #[serde(rename = "data")]
    Json(#[schemars(with = "Vec<serde_json::Value>")] Flat<'a>),
    #[serde(rename = "parameters")]
    Binary { binary_data_size: usize },
}

/// Encodes the outputs that `form` asks for. `tensors` are all outputs of the model. `memory` grows by the
/// size of each before it is encoded.
pub(super) fn encode(
    model: &ModelVersion,
    tensors: &[Tensor],
    form: &Form,
    request: &HeaderMap,
    memory: &Reservation,
) -> Result<Response> {
    let mut outputs = Vec::new();
    let mut binary = Vec::new();
    for &(at, is_binary) in &form.outputs {
        let output = &model.outputs[at];
        let Tensor { shape, data } = &tensors[at];
        let json_bytes = if is_binary { 0 } else { data.len() * NUMBER_BYTES };
        memory.take(tensor::size(&tensors[at..=at]) + json_bytes)?;

        let contents = if is_binary {
            Contents::Binary { binary_data_size: binary.push_mut(tensor::to_bytes(data)?).len() }
        } else {
            Contents::Json(Flat(data))
        };
        outputs.push(Output { name: &output.name, datatype: tensor::datatype(output.kind), shape, contents });
    }

    let head = Head {
        model_name: &model.name,
        model_version: model.version.to_string(),
        id: form.id.as_deref(),
        outputs,
    };

    let mut headers = HeaderMap::new();
    let mut body = Vec::new();
    encode::write(&mut body, &head)?;
    if !binary.is_empty() {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        headers.insert(JSON_LENGTH, body.len().into());
        for bytes in &binary {
            body.extend_from_slice(bytes);
        }
    }

    if body.len() >= COMPRESS_BYTES && accepts_gzip(request) {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        body = gzip(&body)?;
    }
    Ok((headers, encode::response(body.into())).into_response())
}

fn accepts_gzip(request: &HeaderMap) -> bool {
    let accepted = request.get(ACCEPT_ENCODING).and_then(|header| header.to_str().ok());
    accepted.is_some_and(|list| list.split(',').any(|coding| coding.trim() == "gzip"))
}

fn gzip(body: &[u8]) -> Result<Vec<u8>> {
    let mut compressed = Vec::new();
    let read = GzEncoder::new(body, Compression::fast()).read_to_end(&mut compressed);
    read.map(|_| compressed).map_err(|error| Error::internal(format!("gzip: {error}")))
}
