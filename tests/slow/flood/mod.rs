//! The memory budget: whatever one user sends, a small node stays near its limit, and takes the writes of
//! another.

mod table;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use serde_json::Value;
use tonic::{Code, Status, body::Body, codegen::http::Response};

use crate::small_node::{SmallNode, module, next_chunk, send};

const CONNECTIONS: usize = 4;

/// The method and path of each HTTP route, from the description that the node makes of its table of routes.
fn routes(openapi: &Value) -> BTreeMap<String, String> {
    let mut routes = BTreeMap::new();
    for (path, methods) in openapi["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let segments = path.split('/').map(|segment| match segment {
                _ if !segment.starts_with('{') => segment,
                "{kind}" => "map",
                "{key}" | "{version}" | "{job}" => "1",
                "{map}" if operation["operationId"] == "post_features" => "visits",
                "{map}" | "{name}" if method != "delete" => "notes",
                "{model}" if method != "delete" => "digits",
                _ => "unknown",
            });
            let query = if path.ends_with("/sample") { "?window_ms=3600000" } else { "" };
            let line = format!("{} {}{query}", method.to_uppercase(), Vec::from_iter(segments).join("/"));
            routes.insert(operation["operationId"].as_str().unwrap().to_owned(), line);
        }
    }
    routes
}

/// The HTTP method and path of each gRPC method. A test of the server compares its tables with these files.
fn methods() -> impl Iterator<Item = (String, String)> {
    let services = [
        ("embergrid.v1", "Grid", include_str!("../../../proto/embergrid/v1/grid.proto")),
        ("embergrid.v1", "Admin", include_str!("../../../proto/embergrid/v1/admin.proto")),
        ("inference", "GRPCInferenceService", include_str!("../../../proto/inference/inference.proto")),
    ];
    services.into_iter().flat_map(|(package, service, proto)| {
        let names = proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
        names.map(move |name| (format!("{service}/{name}"), format!("POST /{package}.{service}/{name}")))
    })
}

/// Makes all calls at once, and reads only the first bytes of each answer. Returns those whose connections
/// were not closed.
async fn flood(small: &SmallNode, line: &str, row: &table::Row) -> Vec<Response<Body>> {
    let channels = join_all((0..CONNECTIONS).map(|_| small.connect(256))).await;
    let calls = channels.iter().cycle().take(row.calls).map(async |channel| {
        let mut response = send(channel.clone(), small.request(line, row.payload.clone())).await?;
        let start = next_chunk(&mut response).await;
        let status = Status::from_header_map(response.headers());
        let is_understood = matches!(response.status().as_u16(), 200 | 207 | 429 | 503 | 504)
            && status.as_ref().is_none_or(|status| {
                matches!(status.code(), Code::ResourceExhausted | Code::Unavailable | Code::DeadlineExceeded)
                    || status.message().contains("of memory")
            });
        assert!(is_understood || !row.is_valid, "{line}: {start:?} {status:?}");
        Some(response)
    });
    join_all(calls).await.into_iter().flatten().collect()
}

#[tokio::test]
async fn no_route_and_no_method_fills_the_node() {
    let small = SmallNode::start().await;
    small.client.deploy_processor("idle", module(""), None).await.unwrap();
    small.ask("POST /v1/apply", None, table::VISITS).await.unwrap();
    let mut lines = routes(&small.node.get("/openapi.json").parse().unwrap());
    lines.extend(methods());
    let rows = table::rows(small.client.map("notes").await.unwrap().description().id.0);
    let listed = BTreeSet::from_iter(rows.iter().map(|row| row.name));
    let served = BTreeSet::from_iter(lines.keys().map(String::as_str));
    assert!(listed == served, "add to tests/slow/flood/table.rs, or remove from it: {:?}", &listed ^ &served);
    for row in rows {
        let _unread = flood(&small, &lines[row.name], &row).await;
        small.assert_healthy(row.name).await;
    }
    for owner in ["requests", "answers", "queries"] {
        small.wait_for(owner, |bytes| bytes == 0).await;
    }
}
