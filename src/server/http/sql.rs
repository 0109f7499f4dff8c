//! `SELECT` over HTTP: the columns once, then each row as an array.

use axum::response::Response;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    call::Call,
    encode::{Page, stream_array},
};
use embergrid_base::{row::tuple, types::Result};
use embergrid_service::SqlResult;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Sql {
    statement: String,
}

pub(super) async fn run(call: Call) -> Result<Response> {
    let Sql { statement } = call.json(r#"{"statement": "SELECT count(*) FROM payments"}"#).await?;
    let SqlResult { columns, first, rest } = call.service.sql(&call.caller, &statement).await?;
    let width = columns.len();
    let columns: Value =
        columns.iter().map(|column| json!({ "name": column.name, "type": column.kind })).collect();
    let rest = rest.map(move |batch| page(&batch?, width));
    Ok(stream_array(&format!(r#"{{"columns":{columns},"rows":["#), &page(&first, width)?, rest))
}

fn page(batch: &[u8], width: usize) -> Result<Page> {
    let mut page = Page::default();
    tuple::values(batch)?.chunks(width).try_for_each(|row| page.push(&row))?;
    Ok(page)
}
