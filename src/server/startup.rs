//! The client port before the node has joined its cluster: health checks and the files of the console only.

use std::future::Future;

use axum::{Router, http::HeaderMap, response::Response, routing::get};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    SHUTDOWN_GRACE, Server,
    connections::{ACCEPT_BACKLOG, Connections, accept, streams},
    console,
    entry::Entry,
    hosts::Hosts,
    http,
    tls::Tls,
    transport,
};
use embergrid_base::types::Error;
use embergrid_client::wire::NOT_EXECUTED;
use embergrid_node::runtime::ReceiveBudget;
use embergrid_service::Limits;

const REASON: &str = "the node has not joined its cluster yet";
const HINT: &str =
    "retry in a moment; if most nodes are gone for good, see `embergrid cluster force-new --help`";

impl Server {
    /// Answers health checks and serves the console, but refuses everything else, until the node has started.
    pub async fn until_started<T>(&self, started: impl Future<Output = T>) -> T {
        let shutdown = CancellationToken::new();
        let started = async {
            let node = started.await;
            shutdown.cancel();
            node
        };
        tokio::join!(self.serve_health_checks(&shutdown), started).1
    }

    /// Boxed, so that it shares this crate's copy of the transport with [`Server::serve`].
    fn serve_health_checks<'a>(&'a self, shutdown: &'a CancellationToken) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let connections = Connections::new(Limits::default().connections);
            let (sender, accepted) = mpsc::channel(ACCEPT_BACKLOG);
            let accepted = streams(accepted, Tls::none());
            let transport = transport(Limits::default());
            let stopped = shutdown.clone().cancelled_owned();
            let serving = tokio::spawn(transport.serve_with_incoming_shutdown(entry(), accepted, stopped));
            shutdown.run_until_cancelled(accept(&self.listener, &connections, vec![sender])).await;
            // Clients reconnect, and then reach the started node.
            if tokio::time::timeout(SHUTDOWN_GRACE, serving).await.is_err() {
                tracing::debug!("timed out waiting for requests that arrived before the node started");
            }
        })
    }
}

fn entry() -> Entry {
    let routes = Router::new()
        .route("/health/live", get(async || http::live()))
        .route("/health/ready", get(async || http::not_ready(REASON)))
        .route("/health/started", get(async || http::not_started(REASON)))
        .route("/v2/health/live", get(async || http::live()))
        .merge(console::routes())
        .fallback(refuse);
    // No body is read.
    Entry::new(Hosts::any(), ReceiveBudget::new(0), Default::default(), routes)
}

async fn refuse(headers: HeaderMap) -> Response {
    let mut refusal = http::refusal(Error::unavailable(REASON).hint(HINT), http::is_grpc(&headers));
    refusal.headers_mut().insert(NOT_EXECUTED, 1.into());
    refusal
}
