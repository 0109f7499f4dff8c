//! Point-in-time retrieval over HTTP.
//!
//! The body lists pairs of an entity and a time. The response has the features of each pair, in the same
//! order. The node computes them in another order, so it holds the whole result before it answers.

use axum::response::Response;
use embergrid_base::row::{Scalar, to_timestamp};
use embergrid_client::wire::{Pairs, RetrievalPart, Retrieved, v1};
use embergrid_service::{
    bounded_json::{List, Short},
    offload::offload,
};
use embergrid_types::{Error, Result, TimeUnit};
use futures_util::TryStreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};

use super::{call::Call, encode::Page, parameter};

/// The most pairs in one request.
const MAX_PAIRS: usize = 250_000;
/// The shortest text of a pair, as in `[1,1],`.
const MIN_PAIR_TEXT: usize = 6;
/// The memory of a decoded pair, apart from the text of its entity.
const PAIR_BYTES: usize = 128;
/// The memory of a value, as a tuple and as JSON, for each byte of its tuple.
const RESULT_FACTOR: usize = 8;

/// Pairs of an entity and a time, which is RFC 3339 text or a number since 1970. At most 250,000.
#[derive(JsonSchema)]
#[schemars(extend("examples" = [[["card-17", "2027-01-31T08:00:00Z"]]]))]
#[expect(dead_code, reason = "it only describes the body")]
pub(super) struct EntityTimes(Vec<(Value, Value)>);

#[derive(Serialize, JsonSchema)]
pub(super) struct RetrievedFeatures<'a> {
    columns: Vec<FeatureColumn<'a>>,
    /// Says why values are missing, or leave out events that arrived very late. Usually absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
    /// One for each pair, with a value for each column.
    rows: Vec<&'a [Scalar<'a>]>,
}

#[derive(Serialize, JsonSchema)]
struct FeatureColumn<'a> {
    name: &'a str,
    r#type: String,
}

pub(super) async fn retrieve(call: Call) -> Result<Response> {
    let features = call.text(parameter::FEATURES).into_iter().flat_map(|names| names.split(','));
    let template = v1::RetrieveFeaturesRequest {
        map: call.map()?.map.name.clone(),
        entity_name: call.text(parameter::ENTITY).map(str::to_owned),
        features: features.map(str::to_owned).collect(),
        history: call.flag(parameter::HISTORY)?,
        ..Default::default()
    };
    let time_unit = call.parse(parameter::TIME_UNIT)?;

    let body = call.batch_body().await?;
    let memory = call.service.request_memory(&call.caller);
    memory.take(body.len() + (body.len() / MIN_PAIR_TEXT).min(MAX_PAIRS) * PAIR_BYTES)?;
    let decode = offload(body.len(), move || Ok(pairs(&body, time_unit)?.into_parts(&template)));
    let (parts, mut retrieved) = decode.await?;

    let mut result_bytes = 0;
    for RetrievalPart { indices, request } in parts {
        let mut replies = call.service.retrieve_features(&call.caller, request)?;
        while let Some(reply) = replies.try_next().await? {
            memory.take(RESULT_FACTOR * reply.values.len())?;
            result_bytes += reply.values.len();
            retrieved.add(&indices, &reply)?;
        }
    }

    // A pair with a null has no reply, but gets a null for each feature.
    let null_bytes = retrieved.len() * retrieved.columns().len() * "null,".len();
    memory.take(2 * null_bytes)?;
    offload(result_bytes + null_bytes, move || respond(&retrieved)).await
}

fn pairs(body: &[u8], time_unit: Option<TimeUnit>) -> Result<Pairs> {
    let List::<&RawValue, MAX_PAIRS>(texts) =
        serde_json::from_slice(body).map_err(|error| malformed(&error))?;

    let mut pairs = Pairs::default();
    for (index, text) in texts.into_iter().enumerate() {
        push_pair(&mut pairs, text, time_unit).map_err(|error| error.within(format_args!("pair {index}")))?;
    }
    Ok(pairs)
}

fn push_pair(pairs: &mut Pairs, text: &RawValue, time_unit: Option<TimeUnit>) -> Result<()> {
    let Short((entity, time)) =
        Short::<(Value, Value)>::deserialize(text).map_err(|error| malformed(&error))?;
    pairs.push(scalar(&entity)?, to_timestamp("time", scalar(&time)?, time_unit)?)
}

fn scalar(value: &Value) -> Result<Scalar<'_>> {
    match value {
        Value::Null => Ok(Scalar::Null),
        Value::String(text) => Ok(Scalar::Str(text)),
        _ if let Some(integer) = value.as_i64() => Ok(Scalar::I64(integer)),
        _ if let Some(float) = value.as_f64() => Ok(Scalar::F64(float)),
        _ => Err(Error::invalid("expected a string, a number or null")),
    }
}

fn malformed(error: &serde_json::Error) -> Error {
    Error::invalid(format!("failed to parse the body: {error}"))
        .hint(r#"write pairs of an entity and a time, such as [["card-17", "2027-01-31T08:00:00Z"]]"#)
}

fn respond(retrieved: &Retrieved) -> Result<Response> {
    let mut page = Page::default();
    for row in retrieved.rows() {
        page.push(&row)?;
    }

    let columns = retrieved.columns().iter();
    page.respond(&RetrievedFeatures {
        columns: columns
            .map(|column| FeatureColumn { name: &column.name, r#type: column.kind.to_string() })
            .collect(),
        warning: retrieved.caveats().warning(),
        rows: Vec::new(),
    })
}
