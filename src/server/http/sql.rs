//! `SELECT` over HTTP: the columns once, then each row as an array.

use axum::response::Response;
use futures_util::StreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    call::Call,
    encode::{Page, stream_array},
};
use embergrid_base::{
    row::{Scalar, tuple},
    types::Result,
};
use embergrid_service::SqlResult;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("examples" = [{"statement": "SELECT count(*) FROM payments"}]))]
pub(super) struct Sql {
    statement: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ResultSet<'a> {
    columns: Vec<ResultColumn<'a>>,
    /// Each has a value for each column.
    rows: Vec<&'a [Scalar<'a>]>,
}

#[derive(Serialize, JsonSchema)]
struct ResultColumn<'a> {
    name: &'a str,
    r#type: String,
}

pub(super) async fn run(call: Call) -> Result<Response> {
    let Sql { statement } = call.json().await?;
    let SqlResult { columns, first, rest } = call.service.sql(&call.caller, &statement).await?;
    let width = columns.len();
    let columns =
        columns.iter().map(|column| ResultColumn { name: &column.name, r#type: column.kind.to_string() });
    let rest = rest.map(move |batch| page(&batch?, width)).boxed();
    stream_array(&ResultSet { columns: columns.collect(), rows: Vec::new() }, &page(&first, width)?, rest)
}

fn page(batch: &[u8], width: usize) -> Result<Page> {
    let mut page = Page::default();
    tuple::values(batch)?.chunks(width).try_for_each(|row| page.push(&row))?;
    Ok(page)
}
