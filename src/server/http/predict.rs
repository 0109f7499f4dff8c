//! Scores JSON rows with a deployed model, and stores nothing.
//!
//! The rows come without a schema: one is inferred from the model's inputs and the values of each feature.

use std::{collections::BTreeMap, sync::Arc};

use axum::response::Response;
use bytes::Bytes;
use embergrid_base::row::{Column, Kind, Observed, Scalar, Schema, is_integer, read_json, special_float};
use embergrid_catalog::{InputSignature, ModelVersion};
use embergrid_core::binding::Score;
use embergrid_node::budget::Reservation;
use embergrid_service::{
    Caller, Service, bounded_json::for_each_member, offload::offload, row_json::Members,
};
use embergrid_types::{Error, Result, SchemaId};
use schemars::JsonSchema;
use serde::{Serialize, Serializer, de::IgnoredAny};

use super::{call::Call, decode, encode::Page};

/// The most rows that are offered to one run.
pub(super) const RUN_ROWS: usize = 4_096;
/// The usual length of a score in JSON.
const NUMBER_BYTES: usize = 10;

#[derive(Serialize, JsonSchema)]
pub(super) struct Predictions<'a> {
    model: &'a str,
    model_version: u32,
    #[schemars(with = "Vec<BTreeMap<String, Output<'a>>>")]
    rows: Vec<Outputs<'a>>,
}

pub(super) async fn predict(call: Call) -> Result<Response> {
    let model = call.service.model_to_predict(&call.caller, call.segment("model"))?;
    let Packed { schema, rows, memory: _memory } =
        pack_batch(&call.service, &call.caller, &model, call.batch_body().await?).await?;

    // Reserve the likely size of the response before any row is scored.
    let response = call.service.request_memory(&call.caller);
    response.take(
        rows.len() * model.outputs.iter().map(|output| NUMBER_BYTES * output.elements.len()).sum::<usize>(),
    )?;

    let mut page = Page::default();
    let mut done = 0;
    while done < rows.len() {
        let part = rows[done..].iter().take(RUN_ROWS).cloned().collect();
        let scored = call.service.predict(&call.caller, &model, schema.clone(), part, done as u64).await?;
        done += scored.len();
        for scores in scored {
            page.push(&Outputs(&model, &scores))?;
            response.grow_to(page.bytes())?;
        }
    }
    page.respond(&Predictions { model: &model.name, model_version: model.version, rows: Vec::new() })
}

/// Rows of features, with the schema that was inferred for them.
pub(crate) struct Packed {
    pub(crate) schema: Arc<Schema>,
    pub(crate) rows: Vec<Bytes>,
    /// Accounts for rows and responses, which may be far longer than the request.
    pub(crate) memory: Reservation,
}

/// Packs a JSON array of rows for a model.
pub(crate) async fn pack_batch(
    service: &Service,
    caller: &Caller,
    model: &Arc<ModelVersion>,
    body: Bytes,
) -> Result<Packed> {
    let service = service.clone();
    let caller = caller.clone();
    let model = model.clone();
    let packing = offload(body.len(), move || {
        decode::batch(&body, |texts| pack(&model, texts, service.request_memory(&caller)))
    });
    packing.await
}

/// Infers a schema for the JSON rows, and packs them by it. Members that are not features are ignored.
fn pack(model: &ModelVersion, texts: &[&[u8]], memory: Reservation) -> Result<Packed> {
    let schema = Arc::new(infer_schema(model, texts)?);
    let pack = |(at, text): (usize, &&[u8])| {
        // No time unit is given, and members that are not in the schema are skipped.
        let row = read_json(&schema, None, text, |_, _| true)
            .map_err(|error| error.within(format_args!("row {at}")))?;
        memory.take(row.len()).map(|()| row.into())
    };
    Ok(Packed { rows: texts.iter().enumerate().map(pack).collect::<Result<_>>()?, schema, memory })
}

/// A feature of the model, and its values in the rows so far.
struct Feature {
    /// The type that the model takes for it.
    input: Kind,
    values: Observed,
    /// The last row that named it.
    last_row: Option<usize>,
}

impl Feature {
    fn new(input: &InputSignature, feature: usize) -> Self {
        Feature { input: input.feature_kind(feature), values: Observed::default(), last_row: None }
    }

    /// Records the JSON text of a value.
    fn add(&mut self, value: &str) {
        match value.as_bytes().first() {
            Some(b't' | b'f') => self.values.add(Kind::Bool),
            Some(b'-' | b'0'..=b'9') => match value.parse() {
                Ok(integer) => self.values.add_integer(integer),
                Err(_) => self.values.add(Kind::F64),
            },
            Some(b'"') if matches!(self.input, Kind::Str | Kind::Bytes) => self.values.add(self.input),
            Some(b'"') if special_float(value.trim_matches('"')).is_some() => self.values.add(Kind::F64),
            Some(b'"') if is_integer(value.trim_matches('"')) => self.add(value.trim_matches('"')),
            Some(b'[') => {
                let len = serde_json::from_str::<Vec<IgnoredAny>>(value).map_or(0, |elements| elements.len());
                self.values.add(Kind::of_array(self.input, len as u32));
            }
            // Null has no type. Anything else is rejected when its row is packed.
            _ => {}
        }
    }
}

/// Every row must name every feature, so that a misspelt name is not taken for a missing value.
fn infer_schema(model: &ModelVersion, texts: &[&[u8]]) -> Result<Schema> {
    let features = model.inputs.iter().flat_map(|input| {
        input.features.iter().enumerate().map(move |(at, name)| (name.as_str(), Feature::new(input, at)))
    });
    let mut features: BTreeMap<&str, Feature> = features.collect();

    for (at, text) in texts.iter().enumerate() {
        let read = for_each_member(text, |name, value| {
            if let Some(feature) = features.get_mut(name) {
                feature.add(value.get());
                feature.last_row = Some(at);
            }
        });
        read.map_err(|error| Error::invalid(format!("row {at} is not a JSON object: {error}")))?;

        for (name, feature) in &features {
            if feature.last_row != Some(at) {
                return Err(Error::invalid(format!("row {at} lacks the feature `{name}`"))
                    .hint("write null for a missing value"));
            }
            feature
                .values
                .kind()
                .map_err(|error| error.within(format_args!("row {at}: the feature `{name}`")))?;
        }
    }

    let columns = features
        .into_iter()
        .map(|(name, feature)| Ok(Column::feature(name, feature.values.feature_kind(feature.input)?)));
    Schema::new(SchemaId(0), columns.collect::<Result<_>>()?)
}

/// The outputs of one row, by name.
struct Outputs<'a>(&'a ModelVersion, &'a [Score]);

impl Serialize for Outputs<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let Outputs(model, mut scores) = *self;
        serializer.collect_map(model.outputs.iter().map(|output| {
            let scores = scores.split_off(..output.elements.len()).unwrap_or_default();
            (&output.name, Output::new(&output.elements, scores))
        }))
    }
}

/// The only element of an output, or its elements by label.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
enum Output<'a> {
    Only(Scalar<'a>),
    Labelled(Members<'a>),
}

impl<'a> Output<'a> {
    fn new(labels: &'a [String], scores: &'a [Score]) -> Self {
        let labelled = labels.iter().zip(scores).map(|(label, score)| (&**label, score.value.scalar()));
        match scores {
            [only] => Output::Only(only.value.scalar()),
            _ => Output::Labelled(Members(labelled.collect())),
        }
    }
}
