//! Scores JSON rows with a deployed model, and stores nothing.
//!
//! The rows come without a schema: one is inferred from the model's inputs and each feature's first value.

use std::{collections::BTreeMap, sync::Arc};

use axum::response::Response;
use bytes::Bytes;
use serde::{Serialize, Serializer, de::IgnoredAny};
use serde_json::json;

use super::{
    call::Call,
    decode,
    encode::{self, Page},
    json::for_each_member,
};
use crate::offload::offload;
use embergrid_base::{
    row::{Column, Kind, Schema, integer_f64, read_json},
    types::{CategoryValues, Error, Result, SchemaId},
};
use embergrid_core::{
    binding::Score,
    catalog::{ElementKind, InputSignature, ModelVersion},
};
use embergrid_node::runtime::ReceiveShare;
use embergrid_service::reservation::{FREE_BYTES, charged};

/// The most rows that are offered to one run.
const RUN_ROWS: usize = 4_096;

pub(super) async fn predict(call: Call) -> Result<Response> {
    let grid = call.service.grid();
    let model = call.service.model_to_predict(&call.caller, call.segment("model"))?;
    let (body, version, budget) = (call.batch_body().await?, model.clone(), grid.receive_budget().clone());
    let packing = offload(body.len(), move || {
        decode::batch(&body, |texts| pack(&version, texts, budget.share().with_allowance(FREE_BYTES)))
    });
    let Packed { schema, rows, memory } = packing.await?;
    let (mut page, mut done) = (Page::default(), 0);
    while done < rows.len() {
        let part = rows[done..].iter().take(RUN_ROWS).cloned().collect();
        let scored = call.service.predict(&call.caller, &model, schema.clone(), part, done as u64).await?;
        done += scored.len();
        for scores in scored {
            let before = page.bytes();
            page.push(&Outputs(&model, &scores))?;
            memory.take(page.bytes() - before)?;
        }
    }
    let head = format!(r#"{{"model":{},"model_version":{},"rows":["#, json!(model.name), model.version);
    Ok(encode::response(charged([head.as_bytes(), page.as_first(), b"]}"].concat(), memory).into()))
}

struct Packed {
    schema: Arc<Schema>,
    rows: Vec<Bytes>,
    /// Pays for rows and answers, which may be far longer than the request.
    memory: ReceiveShare,
}

/// Members that are no features are ignored.
fn pack(model: &ModelVersion, texts: &[&[u8]], memory: ReceiveShare) -> Result<Packed> {
    let schema = Arc::new(infer_schema(model, texts)?);
    let pack = |(at, text): (usize, &&[u8])| {
        let row = read_json(&schema, None, text, |_, _| true)
            .map_err(|error| error.within(format_args!("row {at}")))?;
        memory.take(row.len()).map(|()| row.into())
    };
    Ok(Packed { rows: texts.iter().enumerate().map(pack).collect::<Result<_>>()?, schema, memory })
}

/// The type of a feature, as far as the rows have told it.
struct Feature {
    wanted: Kind,
    found: Option<Kind>,
    /// The last row that named it.
    last_row: Option<usize>,
}

/// Every row has to name every feature: a misspelt one must not pass for a missing value.
fn infer_schema(model: &ModelVersion, texts: &[&[u8]]) -> Result<Schema> {
    let features = model.inputs.iter().flat_map(|input| {
        input.features.iter().enumerate().map(move |(at, name)| (name.as_str(), wanted(input, at)))
    });
    let feature = |wanted| Feature { wanted, found: None, last_row: None };
    let mut features: BTreeMap<&str, Feature> =
        features.map(|(name, wanted)| (name, feature(wanted))).collect();
    for (at, text) in texts.iter().enumerate() {
        let read = for_each_member(text, |name, value| {
            if let Some(Feature { wanted, found, last_row }) = features.get_mut(name) {
                // A column of floats refuses an integer that it would round.
                let is_inexact = value.get().parse().is_ok_and(|integer: i64| integer_f64(integer).is_none());
                *found = if is_inexact {
                    Some(Kind::I64)
                } else {
                    found.or_else(|| kind_of(value.get(), *wanted))
                };
                *last_row = Some(at);
            }
        });
        read.map_err(|error| Error::invalid(format!("row {at} is not a JSON object: {error}")))?;
        if let Some((name, _)) = features.iter().find(|(_, feature)| feature.last_row != Some(at)) {
            return Err(Error::invalid(format!("row {at} lacks the feature `{name}`"))
                .hint("write null for a missing value"));
        }
    }
    let columns = features.into_iter().map(|(name, it)| Column::new(name, it.found.unwrap_or(it.wanted)));
    Schema::new(SchemaId(0), columns.map(Column::nullable).collect())
}

/// The type of column that the model takes for a feature.
fn wanted(input: &InputSignature, feature: usize) -> Kind {
    let categories = input.categories.get(feature).and_then(Option::as_ref);
    match (categories.map(|categories| &categories.values), input.kind) {
        (Some(CategoryValues::Texts(_)), _) | (None, ElementKind::Str) => Kind::Str,
        (Some(CategoryValues::Integers(_)), _) | (None, ElementKind::I32 | ElementKind::I64) => Kind::I64,
        _ => Kind::F64,
    }
}

/// The type of column for a JSON value; none for null.
fn kind_of(value: &str, wanted: Kind) -> Option<Kind> {
    match value.as_bytes().first()? {
        b'n' => None,
        b't' | b'f' => Some(Kind::Bool),
        b'[' => Some(Kind::Vector(serde_json::from_str::<Vec<IgnoredAny>>(value).ok()?.len() as u32)),
        b'-' | b'0'..=b'9' if wanted == Kind::Str => Some(Kind::I64),
        _ => Some(wanted),
    }
}

/// The outputs of one row, by name.
struct Outputs<'a>(&'a ModelVersion, &'a [Score]);

impl Serialize for Outputs<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let Outputs(model, mut scores) = *self;
        serializer.collect_map(model.outputs.iter().map(|output| {
            (
                &output.name,
                Output(&output.elements, scores.split_off(..output.elements.len()).unwrap_or_default()),
            )
        }))
    }
}

/// The only element of an output, or its elements by label.
struct Output<'a>(&'a [String], &'a [Score]);

impl Serialize for Output<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match self {
            Output(_, [only]) => only.value.scalar().serialize(serializer),
            Output(labels, scores) => {
                serializer.collect_map(labels.iter().zip(scores.iter().map(|score| score.value.scalar())))
            }
        }
    }
}
