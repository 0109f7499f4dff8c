//! Comparisons of two revisions of a binding.

use axum::response::Response;

use super::{
    call::Call,
    encode::respond,
    route::{Need, Route},
};
use embergrid_base::types::Result;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET compare", "/v1/bindings/{name}/compare", Need::Binding("read"), compare)
            .says("The candidate compared with the stable revision on live writes.")
            .query(&["since"])
            .gives(200, "Comparison"),
        Route::new("POST backtest", "/v1/bindings/{name}/backtest", Need::Binding("read"), backtest)
            .says("A candidate compared with what was served on stored rows, and judged by a label. Nothing is stored.")
            .takes("BacktestOptions")
            .gives(200, "Comparison"),
    ]
}

async fn compare(call: Call) -> Result<Response> {
    respond(&call.service.compare(&call.caller, call.segment("name"), call.text("since")).await?)
}

async fn backtest(call: Call) -> Result<Response> {
    let options = call.json(r#"{"label": "is_fraud is true"}"#).await?;
    respond(&call.service.backtest(&call.caller, call.segment("name"), options).await?)
}
