//! Sources and sinks: their status, and pause, resume and reset.

use std::collections::BTreeMap;

use axum::response::Response;

use super::{
    call::Call,
    encode::respond,
    route::{Need, Route},
};
use embergrid_base::{
    resource::connector::ConnectorAction,
    types::{Error, Result},
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET connectors", "/v1/connectors", Need::Connect, list)
            .says("The sources and sinks that the caller may see, with state, rate and lag.")
            .gives(200, "Resources"),
        Route::new("GET connector", "/v1/connectors/{name}", Need::ByKind, show)
            .says("The spec and the live status of a source or a sink.")
            .gives(200, "Resource"),
        Route::new("POST pause connector", "/v1/connectors/{name}/pause", Need::ByKind, pause)
            .says("Stops a source or a sink until it is resumed.")
            .gives(200, "Resource"),
        Route::new("POST resume connector", "/v1/connectors/{name}/resume", Need::ByKind, resume)
            .says("Lets a paused or failed connector continue.")
            .query(&["skip"])
            .gives(200, "Resource"),
        Route::new("POST reset connector", "/v1/connectors/{name}/reset", Need::ByKind, reset)
            .says("Forgets the position of a connector, and starts it again at another.")
            .query(&["to", "force"])
            .gives(200, "Resource"),
    ]
}

async fn list(call: Call) -> Result<Response> {
    respond(&BTreeMap::from([("resources", call.service.list_connectors(&call.caller).await?)]))
}

async fn show(call: Call) -> Result<Response> {
    respond(&call.service.get_connector(&call.caller, call.segment("name")).await?)
}

async fn pause(call: Call) -> Result<Response> {
    control(&call, ConnectorAction::Pause).await
}

async fn resume(call: Call) -> Result<Response> {
    let skip = call.parse("skip")?.unwrap_or(false);
    control(&call, ConnectorAction::Resume { skip }).await
}

async fn reset(call: Call) -> Result<Response> {
    let missing =
        || Error::invalid("the parameter `to` is missing").hint("give `earliest`, `latest` or a time");
    let (to, force) = (call.text("to").ok_or_else(missing)?.parse()?, call.parse("force")?.unwrap_or(false));
    control(&call, ConnectorAction::Reset { to, force }).await
}

async fn control(call: &Call, action: ConnectorAction) -> Result<Response> {
    respond(&call.service.control_connector(&call.caller, call.segment("name"), action).await?)
}
