//! `SELECT` over HTTP.
//!
//! The request has the statement, the values of its placeholders, and *lookups*: rows that are read first,
//! and whose columns become further parameters. The response is streamed. It names the columns once, and then
//! has each row as an array.

use std::collections::BTreeMap;

use axum::response::Response;
use embergrid_base::row::{Parameters, Scalar, WindowsName, tuple};
use embergrid_service::{RowLookup, SqlQuery, SqlResult, bounded_json::Object};
use embergrid_types::Result;
use futures_util::StreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    call::Call,
    decode,
    encode::{Page, stream_array},
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("examples" = [
    {"statement": "SELECT count(*) FROM payments WHERE amount > :min", "parameters": {"min": 100}}
]))]
pub(super) struct Sql {
    statement: String,
    /// The values of the statement's placeholders `:name`.
    #[serde(default)]
    parameters: Parameters,
    /// Rows or windows that are read first. Each column or feature of `NAME` becomes the parameter
    /// `NAME_COLUMN`.
    #[serde(default)]
    lookups: BTreeMap<String, Object<Lookup>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Lookup {
    /// A map, or `MAP.ENTITY` for the windows that it keeps for an entity, such as `clicks.user`.
    map: String,
    /// A key, or an object of `__key` and `__affinity`. For windows, it is the entity.
    key: Value,
}

impl Lookup {
    /// Reads the key by its map's type. An entity stays a text, which the service reads by its type.
    fn resolve(self, call: &Call, name: String) -> Result<RowLookup> {
        let key = if WindowsName::is_meant_by(&self.map) {
            decode::entity(self.key)
        } else {
            let view = call.service.open_for_lookup(&call.caller, &self.map);
            view.and_then(|view| decode::key(&view.map, self.key.to_string().as_bytes()))
        };
        let key = key.map_err(|error| error.within_named("lookup", &name))?;
        Ok(RowLookup { name, map: self.map, key })
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ResultSet<'a> {
    columns: Vec<ResultColumn<'a>>,
    /// The models that `predict` has used, each as `name@version`. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    models: Vec<String>,
    /// Each has a value for each column.
    rows: Vec<&'a [Scalar<'a>]>,
}

#[derive(Serialize, JsonSchema)]
struct ResultColumn<'a> {
    name: &'a str,
    r#type: String,
}

pub(super) async fn run(call: Call) -> Result<Response> {
    let Sql { statement, parameters, lookups } = call.json().await?;
    parameters.check()?;
    let memory = call.service.request_memory(&call.caller);
    memory.take(parameters.bytes())?;

    let lookups = lookups.into_iter().map(|(name, Object(lookup))| lookup.resolve(&call, name));
    let query = SqlQuery { statement, parameters, lookups: lookups.collect::<Result<_>>()? };
    let SqlResult { columns, models, first, rest } = call.service.sql(&call.caller, query).await?;

    let width = columns.len();
    let columns =
        columns.iter().map(|column| ResultColumn { name: &column.name, r#type: column.kind.to_string() });
    let rest = rest.map(move |batch| page(&batch?, width)).boxed();
    stream_array(
        &ResultSet { columns: columns.collect(), models, rows: Vec::new() },
        &page(&first, width)?,
        rest,
    )
}

/// Converts a batch of the result, a flat sequence of values, into JSON rows of `width` values each.
fn page(batch: &[u8], width: usize) -> Result<Page> {
    let mut page = Page::default();
    tuple::values(batch)?.chunks(width).try_for_each(|row| page.push(&row))?;
    Ok(page)
}
