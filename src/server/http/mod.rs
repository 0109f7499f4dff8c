//! The HTTP side of the client port: rows and definitions as JSON, inference, metrics and health checks.
//!
//! One [table](table::table) lists the routes. The router, the checks of grants and parameters, the
//! [OpenAPI](openapi) description and the reference are all made from it.

mod admin;
mod batch;
mod big_integers;
mod body;
mod call;
mod decode;
mod encode;
mod error;
mod events;
mod explain;
mod health;
mod inference;
mod login;
mod models;
mod openapi;
mod parameter;
mod predict;
mod processors;
mod query;
mod resources;
mod retrieval;
mod route;
mod rows;
mod sample;
mod sql;
mod table;

use std::sync::Arc;

use axum::{
    Router,
    extract::Request,
    http::{HeaderMap, Method, StatusCode, Uri, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::on,
};
use embergrid_catalog::{ResourceKind, kind_named};
use embergrid_client::wire::to_status;
use embergrid_service::Service;
use embergrid_types::{Class, Error, Result};
use tonic::Status;

use self::{
    call::Call,
    route::{Handler, Route},
};
#[cfg(test)]
pub(super) use self::{decode::MAX_BATCH_ROWS, table::table};
pub(super) use self::{
    error::Rejection,
    health::{live, not_ready, not_started, why_not_ready},
    predict::{Packed, pack_batch},
};
use super::authentication::Authenticator;

/// All paths but those of gRPC.
pub(super) fn routes(authenticator: &Arc<Authenticator>) -> Router {
    let service = Arc::new(authenticator.service.clone());
    table::table().iter().fold(Router::new(), |router, route| {
        let service = service.clone();
        let authenticator = authenticator.clone();
        let handler = move |request: Request| async move {
            dispatch(route, service, &authenticator, request).await.map_err(Rejection)
        };
        router.route(route.path, on(route.method_filter(), handler))
    })
}

/// Runs the handler of a route. For a guarded route, it first authenticates the caller and checks the grant.
async fn dispatch(
    route: &'static Route,
    service: Arc<Service>,
    authenticator: &Authenticator,
    request: Request,
) -> Result<Response> {
    match &route.handler {
        Handler::Open(answer) => Ok(answer(&service)),
        Handler::Anonymous(answer) => answer(authenticator, request).await,
        Handler::Guarded(need, answer) => {
            let (head, body) = request.into_parts();
            let caller = authenticator.caller(&head).await?;
            let admitted = Call::admit((route, *need), service.clone(), caller.clone(), head, body).await;
            let mut call = admitted.map_err(|error| service.disclose(&caller, error))?;

            let as_text = call.flag(parameter::BIG_INTEGERS_AS_TEXT)?;
            let response = match call.has_expected_layout() {
                Ok(true) => answer(call).await,
                // The map's key or columns differ from what the header `if-map-layout` expects. The body is
                // read all the same: otherwise the connection would be reset, and the client might miss the
                // response.
                Ok(false) => call.batch_body().await.and(Err(layout_changed())),
                Err(error) => Err(error),
            };

            // `disclose` removes the details of an error that the caller may not see.
            let response = response.map_err(|error| service.disclose(&caller, error))?;
            Ok(if as_text { big_integers::as_text(response) } else { response })
        }
    }
}

fn layout_changed() -> Error {
    Error::new(Class::Outdated, "nothing was done, because the map does not have the expected layout")
        .hint("read its spec and its `status.layout` again")
}

/// A rejection in the protocol of the request.
pub(super) fn rejection(error: Error, is_grpc: bool) -> Response {
    if is_grpc { to_status(error).into_http::<axum::body::Body>() } else { Rejection(error).into_response() }
}

/// Rejects an unknown path, in the protocol of the request.
pub(super) async fn unknown(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    if is_grpc(&headers) {
        let status = Status::unimplemented(format!("this node has no call {}", uri.path()));
        return status.into_http::<axum::body::Body>();
    }

    let error = Error::not_found(format!("there is nothing at {method} {}", uri.path()))
        .hint(format!("{}; /openapi.json describes all paths", likely_path(uri.path())));
    Rejection(error).into_response()
}

/// Rejects a known path with another method. The router adds the header `allow`.
pub(super) async fn wrong_method(method: Method, uri: Uri) -> Response {
    let error = Error::invalid(format!("nothing was done, because {} does not take {method}", uri.path()))
        .hint("the header `allow` lists its methods; with curl, choose one with `-X POST`");
    (StatusCode::METHOD_NOT_ALLOWED, Rejection(error)).into_response()
}

/// Points to the resources of a kind for `/v1/KINDs` and `/v1/KINDs/NAME`, and otherwise to rows.
fn likely_path(path: &str) -> String {
    let rest = path.strip_prefix("/v1/").filter(|rest| rest.split('/').count() <= 2);
    let kind = rest.and_then(|rest| kind_named(rest.split('/').next()?.trim_end_matches('s')).ok());
    match kind.map(ResourceKind::name) {
        Some(kind) => format!("{kind}s are at /v1/resources/{kind} and /v1/resources/{kind}/{{name}}"),
        None => "rows are at /v1/maps/{map}/rows/{key}".to_owned(),
    }
}

/// Whether the request is gRPC.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

#[cfg(test)]
mod tests {
    use super::likely_path;

    #[test]
    fn an_unknown_path_that_names_a_kind_points_to_its_resources() {
        for (path, start) in [
            ("/v1/users", "users are at /v1/resources/user "),
            ("/v1/bindings/fraud", "bindings are at /v1/resources/binding "),
            ("/v1/maps/payments/row/1", "rows are at "),
            ("/rows", "rows are at "),
        ] {
            assert!(likely_path(path).starts_with(start), "{path}");
        }
    }
}
