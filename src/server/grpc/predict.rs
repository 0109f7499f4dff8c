//! The gRPC call `Predict`, which scores rows with a model and stores nothing.
//!
//! The request brings packed rows with their schema. The reply has one flat array for each output of the
//! model, with the elements of all rows in order.

use std::sync::Arc;

use embergrid_base::row::Schema;
use embergrid_catalog::{ElementKind, OutputSignature};
use embergrid_client::wire::{present_schema, v1};
use embergrid_core::binding::ScoreValue;
use embergrid_service::{Caller, Service};
use embergrid_types::{Error, Result};

/// The most columns of a request's schemas together.
const MAX_SCHEMA_COLUMNS: usize = 16_384;

pub(super) async fn answer(
    service: &Service,
    caller: &Caller,
    request: v1::PredictRequest,
) -> Result<v1::PredictReply> {
    let version = service.model_to_predict(caller, &request.model)?;
    let schema = schema_of(&request.schemas)?;
    let scored = service.predict(caller, &version, schema, request.rows, request.first_row).await?;

    // The scores of a row are the elements of all outputs, one output after the other.
    let mut outputs: Vec<_> = version.outputs.iter().map(empty).collect();
    for scores in &scored {
        let mut scores = scores.iter();
        for output in &mut outputs {
            for score in scores.by_ref().take(output.labels.len()) {
                push(output, &score.value);
            }
        }
    }
    Ok(v1::PredictReply { version: version.version, rows: scored.len() as u32, outputs })
}

/// Decodes the schema of a request's rows. It is the last of `schemas`; the others are its ancestors, the
/// earlier versions from which it has evolved.
pub(super) fn schema_of(schemas: &[v1::Schema]) -> Result<Arc<Schema>> {
    if schemas.iter().map(|schema| schema.columns.len()).sum::<usize>() > MAX_SCHEMA_COLUMNS {
        return Err(Error::invalid(format!(
            "the schema and its ancestors have over {MAX_SCHEMA_COLUMNS} columns"
        ))
        .hint("pack the rows by a schema of the features alone"));
    }

    let schema = present_schema(schemas).map_err(|error| Error::invalid(error.message))?;
    schema.ok_or_else(|| Error::invalid("the request has no schema"))
}

fn empty(output: &OutputSignature) -> v1::PredictedOutput {
    let kind = match output.kind {
        ElementKind::F32 => v1::Kind::F32,
        ElementKind::F64 => v1::Kind::F64,
        ElementKind::I32 | ElementKind::I64 => v1::Kind::I64,
        ElementKind::Bool => v1::Kind::Bool,
        ElementKind::Str => v1::Kind::Str,
        ElementKind::Bytes => v1::Kind::Bytes,
    };
    v1::PredictedOutput {
        name: output.name.clone(),
        labels: output.elements.clone(),
        kind: kind.into(),
        ..Default::default()
    }
}

fn push(output: &mut v1::PredictedOutput, value: &ScoreValue) {
    match value {
        ScoreValue::F32(value) => output.f32.push(*value),
        ScoreValue::F64(value) => output.f64.push(*value),
        ScoreValue::I32(value) => output.i64.push((*value).into()),
        ScoreValue::I64(value) => output.i64.push(*value),
        ScoreValue::Bool(value) => output.bool.push(*value),
        ScoreValue::Str(text) => output.str.push(text.to_string()),
        // Models give no nulls, and a prediction takes each element by itself.
        ScoreValue::Null | ScoreValue::Vector(_) => {}
    }
}
