//! The drift of a binding.

use axum::response::Response;

use super::{
    call::Call,
    encode::respond,
    route::{Need, Route},
};
use embergrid_base::{report::drift::DriftOptions, types::Result};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET drift", "/v1/bindings/{name}/drift", Need::Binding("read"), report)
            .says(
                "Compares the writes of the last 24 hours, or with `where` stored rows, with the reference.",
            )
            .query(&["where", "candidate"])
            .gives(200, "DriftReport"),
        Route::new(
            "PUT drift reference",
            "/v1/bindings/{name}/reference",
            Need::Binding("admin and read"),
            set_reference,
        )
        .says("Makes the stored rows that satisfy `where` the reference for drift.")
        .query(&["where", "candidate"])
        .gives(200, "DriftReference"),
    ]
}

async fn report(call: Call) -> Result<Response> {
    respond(&call.service.drift(&call.caller, call.segment("name"), options(&call)?).await?)
}

async fn set_reference(call: Call) -> Result<Response> {
    respond(&call.service.set_drift_reference(&call.caller, call.segment("name"), options(&call)?).await?)
}

fn options(call: &Call) -> Result<DriftOptions> {
    Ok(DriftOptions {
        condition: call.condition().map(str::to_owned),
        candidate: call.parse("candidate")?.unwrap_or_default(),
    })
}
