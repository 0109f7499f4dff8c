//! The HTTP requests that list or count the rows of a map that satisfy a SQL condition.
//!
//! The service yields the same pages of packed rows as for gRPC. Each is converted to JSON as the client
//! reads it.

use axum::response::Response;
use embergrid_client::wire::v1::{self, keyed_row};
use embergrid_core::partition::MapView;
use embergrid_service::{
    Query, RowForm,
    row_json::{Stored, keyed},
    rows::{self, record},
};
use embergrid_types::{Error, Result};
use futures_util::StreamExt;
use schemars::JsonSchema;
use serde::Serialize;

use super::{
    call::Call,
    encode::{Page, respond, stream_rows},
    parameter,
};

pub(super) async fn rows(call: Call) -> Result<Response> {
    let map = call.map()?;
    let limit = call.parse(parameter::LIMIT)?.unwrap_or(u64::MAX);
    let condition = call.condition()?.unwrap_or_default().into_owned();

    let Call { service, caller, .. } = call;
    let replies =
        service.query(&caller, Query { map: map.clone(), condition, limit, form: RowForm::Packed })?;
    let pages = replies.map(move |reply| page(&service.latest(&map), reply?));
    stream_rows(pages.boxed(), caller).await
}

fn page(map: &MapView, reply: v1::QueryReply) -> Result<Page> {
    let mut page = Page::default();
    for v1::KeyedRow { key, row } in reply.rows {
        let Some(keyed_row::Row::Stored(stored)) = row else {
            return Err(Error::internal("a row is not packed"));
        };
        let key = rows::key(key)?;
        page.push(&keyed(&key, Stored::of_record(map, &record(map, &key, &stored)?)?))?;
    }
    Ok(page)
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Count {
    count: u64,
}

pub(super) async fn count(call: Call) -> Result<Response> {
    let map = &call.map()?.map;
    let count = match (call.text(parameter::WITHOUT_SCORE), call.condition()?.as_deref()) {
        (None, condition) => call.service.count(&call.caller, map, condition).await?,
        (Some(binding), None) => call.service.count_unscored(&call.caller, map, binding).await?,
        (Some(_), Some(_)) => return Err(Error::invalid("expected `where` or `without_score`, got both")),
    };
    respond(&Count { count })
}
