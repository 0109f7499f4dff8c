//! Queries and counts.

use axum::response::Response;
use futures_util::stream::try_unfold;
use serde_json::json;

use super::{
    call::Call,
    encode::{Page, Row, keyed, respond, stream_rows},
};
use crate::server::{
    pipeline::record,
    query::{DistributedScan, RowForm, Selection},
    rows, size,
};
use embergrid_base::types::{Error, Result};
use embergrid_client::wire::v1::{self, keyed_row};
use embergrid_core::partition::MapView;

pub(super) async fn rows(call: Call) -> Result<Response> {
    let (map, limit) = (call.map()?, call.parse("limit")?.unwrap_or(u64::MAX));
    let now = call.service.grid.cluster_time();
    let selection =
        Selection::new(map.clone(), call.condition().unwrap_or_default().to_owned(), now, RowForm::Packed)?;
    let Call { service, caller, .. } = call;
    let scan = DistributedScan::new(service.grid.clone(), selection, limit, service.queries.begin())?;
    let pages = try_unfold((scan, service, map), |(mut scan, service, map)| async {
        let Some(reply) = scan.next().await? else { return Ok(None) };
        Ok(Some((page(&service.latest(&map), reply)?, (scan, service, map))))
    });
    stream_rows(pages, caller).await
}

fn page(map: &MapView, reply: v1::QueryReply) -> Result<Page> {
    let mut page = Page::default();
    for v1::KeyedRow { key, row } in reply.rows {
        let Some(keyed_row::Row::Stored(stored)) = row else {
            return Err(Error::internal("a row is not packed"));
        };
        let key = rows::key(key)?;
        page.push(&keyed(&key, Row(map, &record(map, &key, &stored)?).stored()))?;
    }
    Ok(page)
}

pub(super) async fn count(call: Call) -> Result<Response> {
    let count = size::count_where(&call.service.grid, &call.map()?.map, call.condition()).await?;
    respond(&json!({ "count": count }))
}
