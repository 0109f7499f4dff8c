//! The HTTP requests that explain a score, by how much each feature has contributed to it: for a stored row,
//! or for a batch of JSON rows.

use axum::response::Response;
use embergrid_node::runtime::RowsToExplain;
use embergrid_service::offload::offload;
use embergrid_types::Result;

use super::{
    call::Call,
    encode, parameter,
    predict::{Packed, RUN_ROWS, pack_batch},
    rows::locate,
};

pub(super) async fn row(call: Call) -> Result<Response> {
    let (map, key) = locate(&call)?;
    let score = call.text(parameter::SCORE).map(str::to_owned);
    encode::respond(&call.service.explain_row(&call.caller, &map, &key, score).await?)
}

pub(super) async fn rows(call: Call) -> Result<Response> {
    let model = call.service.model_to_explain(&call.caller, call.segment("model"))?;
    let Packed { schema, rows, memory } =
        pack_batch(&call.service, &call.caller, &model, call.batch_body().await?).await?;

    let explain_from = |first: usize| {
        let output = call.text(parameter::SCORE).map(str::to_owned);
        let schema = schema.clone();
        let rows = rows[first..].iter().take(RUN_ROWS).cloned().collect();
        call.service.explain(
            &call.caller,
            &model,
            RowsToExplain { output, schema, rows, first_row: first as u64 },
        )
    };
    // One call may explain fewer rows than it is offered, so continue after the last one that it has.
    let mut explanation = explain_from(0).await?;
    while explanation.rows.len() < rows.len() {
        let next = explain_from(explanation.rows.len()).await?;
        memory.take(next.approximate_bytes())?;
        explanation.rows.extend(next.rows);
    }

    let text = offload(explanation.approximate_bytes(), move || {
        let mut text = Vec::new();
        encode::write(&mut text, &explanation).map(|()| text)
    });
    let text = text.await?;
    memory.take(text.len())?;
    Ok(encode::response(text.into()))
}
