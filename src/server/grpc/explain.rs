//! The gRPC calls `Explain` and `ExplainRow`, which say how much each feature has contributed to a score.
//!
//! The first explains rows that the request brings, packed or as JSON, and the second a stored row. Both
//! reply with the explanation as JSON text.

use embergrid_api::{report::explanation::Explanation, resource::Json};
use embergrid_catalog::Action;
use embergrid_client::wire::v1;
use embergrid_node::runtime::RowsToExplain;
use embergrid_service::{Caller, Service, offload::offload};
use embergrid_types::Result;

use super::{grid::open_map, predict::schema_of};
use crate::http::{Packed, pack_batch};

pub(super) async fn rows(
    service: &Service,
    caller: &Caller,
    request: v1::ExplainRequest,
) -> Result<v1::ExplainReply> {
    let version = service.model_to_explain(caller, &request.model)?;
    let (schema, rows, _memory) = match request.json_rows {
        Some(text) => {
            let Packed { schema, rows, memory } = pack_batch(service, caller, &version, text.into()).await?;
            (schema, rows, Some(memory))
        }
        None => (schema_of(&request.schemas)?, request.rows, None),
    };

    let rows = RowsToExplain { output: request.score, schema, rows, first_row: request.first_row };
    reply(service.explain(caller, &version, rows).await?).await
}

pub(super) async fn row(
    service: &Service,
    caller: &Caller,
    request: v1::ExplainRowRequest,
) -> Result<v1::ExplainReply> {
    let map = open_map(service, caller, "Grid/ExplainRow", Action::Read, &request.map)?;
    service.check_identity(&map, request.expected)?;
    let key = embergrid_service::rows::key(request.key)?;
    reply(service.explain_row(caller, &map, &key, request.score).await?).await
}

async fn reply(explanation: Explanation) -> Result<v1::ExplainReply> {
    offload(explanation.approximate_bytes(), move || {
        Ok(v1::ExplainReply { json: Json::of(&explanation).to_string() })
    })
    .await
}
