//! The HTTP requests on many rows: put, update, remove, execute and get.
//!
//! The body holds a JSON array of rows or keys. Each handler supplies two functions: `decode` turns an
//! element into an operation, and `encode` writes its result. [`JsonBatch`] does the rest: it has the service
//! run the operations as a [`Batch`], and puts an answer or an error at the index of each element. Writes are
//! all executed before the response begins, while the answer to a get is streamed.

use std::sync::Arc;

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use embergrid_base::{
    load::{Fault, LoadMode, LoadOptions, LoadPlan, LoadReport},
    row::{Parameters, Patcher},
};
use embergrid_client::wire::v1::{self, PutMode, op::Verb};
use embergrid_core::partition::MapView;
use embergrid_definitions::expr;
use embergrid_service::{
    ANSWER_BYTES, Batch, Done, Element, ElementResult, no_row,
    offload::offload,
    row_json::{Keyed, Stored, keyed},
};
use embergrid_types::{Error, Key, Result};
use futures_util::{StreamExt, stream::try_unfold};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    call::Call,
    decode,
    encode::{self, Page},
    error::{self, ErrorBody},
    parameter,
    route::Need,
    rows::{put_options, written},
};

pub(super) async fn put(call: Call) -> Result<Response> {
    let map = call.map()?;
    let (options, mode) = put_mode(&call)?;
    let unit = call.parse(parameter::TIME_UNIT)?;
    let plan = plan_load(&call, &map, mode)?;
    let writable = plan.writable().to_vec();

    let decode = move |view: &MapView, text: &[u8]| {
        let (key, value) = decode::keyed_value(&view.map, unit, &writable, text)?;
        decode::require_members(&view.map, &view.model_inputs, text, &value).map_err(Fault::Input)?;
        Ok((key, Verb::Put(v1::PutOp { value, ..options.clone() })))
    };
    let encode: Encode = |page, map, key, done| page.push(&keyed(key, written(map, key, &done.written()?)?));

    let body = call.batch_body().await?;
    JsonBatch::decode(&call, map, body, Some(plan), decode, encode).await?.write().await
}

/// The put of each row without its value, and the mode of the load. *History* is old rows that are stored
/// without scores, and get them later from a backfill.
fn put_mode(call: &Call) -> Result<(v1::PutOp, LoadMode)> {
    let mut put = put_options(call)?;
    let mode = match call.parse(parameter::HISTORY)? {
        None => LoadMode::Auto,
        Some(false) => LoadMode::Live,
        Some(true) if put.mode() == PutMode::Always => {
            call.check(Need::Define)?;
            put.set_mode(PutMode::History);
            LoadMode::History
        }
        Some(true) => {
            return Err(Error::invalid("a load of history takes neither a condition nor `rescore`")
                .hint("omit one of them"));
        }
    };
    Ok((put, mode))
}

/// Reads the options of a load. The plan decides how its rows are checked and ordered.
fn plan_load(call: &Call, map: &MapView, mode: LoadMode) -> Result<LoadPlan> {
    let label_delay = call.text(parameter::LABEL_DELAY).map(LoadOptions::parse_label_delay).transpose();
    let label_delay = label_delay.map_err(|error| error.within("the parameter `label_delay`"))?;
    let options = LoadOptions { mode, label_delay, skip_errors: call.parse(parameter::SKIP_ERRORS)? };
    LoadPlan::new(map.load_target(), options, call.service.grid().time_of_day())
}

pub(super) async fn update(call: Call) -> Result<Response> {
    let map = call.map()?;
    let patcher = Patcher::new(map.map.schema_to_update()?.clone())?;
    let plan = plan_load(&call, &map, LoadMode::Update)?;
    let unit = call.parse(parameter::TIME_UNIT)?;

    let decode = move |view: &MapView, text: &[u8]| {
        let (key, patch) = decode::keyed_patch(&view.map, &patcher, unit, text)?;
        Ok((key, Verb::from(patch)))
    };
    let encode: Encode = |page, map, key, done| match done.written()? {
        outcome if outcome.applied || outcome.queued => page.push(&keyed(key, written(map, key, &outcome)?)),
        _ => Err(map.explain_missing_row(no_row(map, key))),
    };

    let body = call.batch_body().await?;
    let mut batch = JsonBatch::decode(&call, map, body, Some(plan), decode, encode).await?;
    // A key may lack its affinity, the part that decides its partition. A scan then finds its row first.
    batch.batch.complete_keys().await.map_err(|error| error.within("nothing was done"))?;
    batch.write().await
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Deleted {
    /// Whether there was a row.
    removed: bool,
}

pub(super) async fn remove(call: Call) -> Result<Response> {
    let decode = |view: &MapView, text: &[u8]| {
        Ok((decode::key(&view.map, text)?, Verb::Remove(v1::RemoveOp::default())))
    };
    let encode: Encode =
        |page, _, key, done| page.push(&keyed(key, Deleted { removed: done.written()?.applied }));
    JsonBatch::read(&call, decode, encode).await?.write().await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("examples" = [
    {"update": "SET n = n + :step", "parameters": {"step": 1}, "keys": [17, 18]}
]))]
pub(super) struct BatchExecute {
    update: String,
    /// The values of the placeholders `:name` in `update`.
    #[serde(default)]
    parameters: Parameters,
    #[schemars(with = "decode::Keys")]
    keys: Box<RawValue>,
}

pub(super) async fn execute(call: Call) -> Result<Response> {
    let BatchExecute { update, parameters, keys } = call.json().await?;
    let update = expr::bind(&update, &parameters)?.into_owned();
    let map = &call.map()?.map;
    map.parse_update(&update, call.service.grid().cluster_time())?;

    let encode: Encode =
        |page, map, key, done| page.push(&keyed(key, Stored::of_update(map, &done.written()?)?));
    on_keys(call, &keys, Verb::Execute(v1::ExecuteOp { update, parameters: Vec::new() }), encode).await
}

/// Executes the same write on each key of a JSON array.
pub(super) async fn on_keys(call: Call, keys: &RawValue, verb: Verb, encode: Encode) -> Result<Response> {
    let decode = move |view: &MapView, text: &[u8]| Ok((decode::key(&view.map, text)?, verb.clone()));
    let map = call.map()?;
    let mut batch =
        JsonBatch::decode(&call, map, Bytes::from(keys.get().to_owned()), None, decode, encode).await?;
    batch.max_answer_bytes = call.service.limits().batch_bytes;
    batch.write().await
}

/// Reads the rows of a batch of keys. It streams its answer, which may be far longer than the request.
pub(super) async fn get(call: Call) -> Result<Response> {
    let decode =
        |view: &MapView, text: &[u8]| Ok((decode::key(&view.map, text)?, Verb::Get(v1::GetOp::default())));
    let encode: Encode = |page, map, key, done| {
        let record = done.read()?;
        let stored = record.as_ref().map(|record| Stored::of_record(map, record)).transpose()?;
        page.push(&stored.map(|stored| keyed(key, stored)))
    };

    let pages = try_unfold(JsonBatch::read(&call, decode, encode).await?, |mut batch| async {
        let page = batch.next_page(ANSWER_BYTES).await?;
        batch.batch.release_results();
        Ok((page.bytes() > 0).then_some((page, batch)))
    });
    encode::stream_rows(pages.boxed(), call.caller.clone()).await
}

/// The result of a batch of writes.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Batch{T}")]
pub(super) struct BatchReply<'a, T> {
    /// The number of rows that have an error; the status is 207 if there are any.
    failed: usize,
    /// One for each column that is `uncounted` or `ignored` in a row. Of history or labels with past times:
    /// one if rows that are already replayed or served may lack them.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: &'a [String],
    /// Of rows and updates: the report that `embergrid --json map load` prints.
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<&'a LoadReport>,
    rows: Vec<T>,
}

/// The answer at the index of an element. An error has the row's key, if that could be read.
#[derive(JsonSchema)]
#[schemars(untagged, rename = "{T}OrError")]
#[expect(dead_code, reason = "answers are serialized one by one, without this wrapper")]
pub(super) enum RowAnswer<'a, T> {
    Done(Keyed<'a, T>),
    Failed(Keyed<'a, ErrorBody<'a>>),
    Malformed(ErrorBody<'a>),
}

/// Adds the answer for one row to a page.
pub(super) type Encode = fn(&mut Page, &MapView, &Key, Done) -> Result<()>;

/// A batch, and the state of its response.
struct JsonBatch {
    batch: Batch,
    encode: Encode,
    /// Once the answers are this long, the remaining operations are rejected.
    max_answer_bytes: usize,
    failed: usize,
    /// Whether the response has a report.
    is_load: bool,
}

impl JsonBatch {
    /// Reads the body and decodes it, for a batch without a load plan.
    async fn read(
        call: &Call,
        decode: impl FnMut(&MapView, &[u8]) -> Element + Send + 'static,
        encode: Encode,
    ) -> Result<Self> {
        let map = call.map()?;
        let body = call.batch_body().await?;
        JsonBatch::decode(call, map, body, None, decode, encode).await
    }

    async fn decode(
        call: &Call,
        map: Arc<MapView>,
        body: Bytes,
        plan: Option<LoadPlan>,
        mut decode: impl FnMut(&MapView, &[u8]) -> Element + Send + 'static,
        encode: Encode,
    ) -> Result<Self> {
        let service = call.service.clone();
        let caller = call.caller.clone();
        let idempotency_key = call.idempotency_key;
        let is_load = plan.is_some();
        let decoding = offload(body.len(), move || {
            decode::batch(&body, |texts| {
                let builder = service.batch(&caller, map.clone(), idempotency_key, plan.clone());
                builder.collect(texts.iter().map(|text| decode(&map, text)))
            })
        });
        let batch = decoding.await?;
        Ok(JsonBatch { batch, encode, max_answer_bytes: usize::MAX, failed: 0, is_load })
    }

    /// Executes all writes before responding, whether or not the client reads.
    async fn write(mut self) -> Result<Response> {
        let page = self.next_page(usize::MAX).await?;
        let report = self.batch.report().await;

        let warnings = &report.warnings;
        let report = self.is_load.then_some(&report);
        let reply = BatchReply::<()> { failed: self.failed, warnings, report, rows: Vec::new() };
        let status = if self.failed == 0 { StatusCode::OK } else { StatusCode::MULTI_STATUS };
        Ok((status, page.respond(&reply)?).into_response())
    }

    /// The next results, about `bytes` long; none at the end.
    async fn next_page(&mut self, bytes: usize) -> Result<Page> {
        let mut page = Page::default();
        while page.bytes() < bytes {
            let reached_limit = (page.bytes() >= self.max_answer_bytes).then_some("`server.batch_bytes`");
            let (key, error) = match self.batch.next(reached_limit).await {
                None => break,
                Some(ElementResult::Failed(key, error)) => (key, error),
                Some(ElementResult::Done(map, key, done)) => {
                    let Err(error) = (self.encode)(&mut page, map, key, done) else { continue };
                    (Some(key.clone()), error)
                }
            };

            self.failed += 1;
            match key {
                Some(key) => page.push(&keyed(&key, error::to_json(&error)))?,
                None => page.push(&error::to_json(&error))?,
            }
        }
        Ok(page)
    }
}
