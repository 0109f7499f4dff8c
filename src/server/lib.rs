//! The client port: gRPC and HTTP.
//!
//! The path decides: `/embergrid.v1.*`, `/inference.*` and reflection are gRPC, `/ui` is the console, and
//! everything else is the HTTP API. Both protocols are adapters that translate requests into calls of the
//! [`Service`], which checks grants and writes the audit log.
//!
//! Every request passes through one entry point, which bounds it before it is decoded, and is then
//! authenticated. Connections are counted, and idle ones are closed to admit new ones.

// The futures of axum and tonic nest deeper than the default limit.
#![recursion_limit = "256"]

mod authentication;
mod connections;
mod console;
mod cross_site;
mod entry;
mod grpc;
mod hosts;
mod http;
mod idempotency;
mod inflate;
mod receive;
#[cfg(test)]
mod reference;
mod reference_file;
mod send;
mod startup;
mod tls;

use std::{future::Future, io::ErrorKind, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use axum::{Router, middleware::map_request_with_state};
use embergrid_node::runtime::Grid;
use embergrid_service::{Limits, Options, Service, TraceExport, connectors::ConnectorHost};
use embergrid_types::{Error, Result};
use futures_util::{FutureExt, future::BoxFuture};
pub use tls::TlsOptions;
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Server as Transport;

use self::{
    authentication::Authenticator,
    connections::{ACCEPT_BACKLOG, Connections, accept, streams},
    entry::Entry,
    grpc::MessageAdmission,
    hosts::Hosts,
    tls::Tls,
};

/// HTTP/2 flow control: the bytes that a client may send ahead on one stream.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 flow control: the bytes that a client may send ahead on one connection.
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// The idle time before a connection is pinged, and the timeout for the reply.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Graceful shutdown: the time limit for requests in flight.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// A port that listens for clients.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    /// The host names to accept, in addition to the advertised ones.
    hosts: Vec<String>,
    audit_file: Option<PathBuf>,
    tls: TlsOptions,
    connectors: Option<Arc<dyn ConnectorHost>>,
    trace_export: Option<TraceExport>,
}

impl Server {
    /// Listens on `address`, given as `host:port`.
    pub async fn bind(address: &str) -> Result<Self> {
        let listener = TcpListener::bind(address).await.map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => Error::conflict(format!("the address {address} is in use"))
                .hint("is another node running there? choose a different address with `--listen`"),
            _ => Error::invalid(format!("failed to listen on {address}: {error}"))
                .hint("addresses are written host:port"),
        })?;
        Ok(Server {
            listener,
            hosts: Vec::new(),
            audit_file: None,
            tls: TlsOptions::default(),
            connectors: None,
            trace_export: None,
        })
    }

    /// Accepts these host names in addition to IP addresses, `localhost` and the nodes' advertised names.
    #[must_use]
    pub fn called(self, hosts: Vec<String>) -> Self {
        Server { hosts, ..self }
    }

    /// Exports the spans of sampled writes to an OpenTelemetry collector.
    #[must_use]
    pub fn exporting_traces(self, export: TraceExport) -> Self {
        Server { trace_export: Some(export), ..self }
    }

    /// Writes the audit log to this file.
    #[must_use]
    pub fn audited_in(self, file: PathBuf) -> Self {
        Server { audit_file: Some(file), ..self }
    }

    /// Sets the host of the connectors, which move rows from and to external systems. The service uses it to
    /// check and observe them.
    #[must_use]
    pub fn with_connectors(self, host: Arc<dyn ConnectorHost>) -> Self {
        Server { connectors: Some(host), ..self }
    }

    /// Sets the TLS options. Fails if a file is missing or invalid.
    pub fn encrypted(self, tls: TlsOptions) -> Result<Self> {
        tls.check()?;
        Ok(Server { tls, ..self })
    }

    /// Whether clients on other machines must use TLS.
    pub fn requires_tls(&self) -> bool {
        self.tls.is_required
    }

    /// The bound address.
    pub fn address(&self) -> Result<SocketAddr> {
        self.listener
            .local_addr()
            .map_err(|error| Error::internal(format!("failed to get the listening address: {error}")))
    }

    /// The configured host names and the bound address, to be added to the node's certificate.
    fn names(&self) -> Result<Vec<String>> {
        let address = self.address()?.ip();
        let listening = Some(address).filter(|address| !address.is_unspecified());
        Ok(self.hosts.iter().cloned().chain(listening.map(|address| address.to_string())).collect())
    }

    /// Serves a node until `stop` completes. Then it stops accepting connections, ends streams, and gives
    /// requests in flight three seconds to finish.
    pub async fn serve(
        self,
        grid: Grid,
        limits: Limits,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<()> {
        self.serve_boxed(grid, limits, stop.boxed()).await
    }

    /// Not generic, and boxed, so that the server is compiled in this crate and not in every caller's.
    fn serve_boxed(self, grid: Grid, limits: Limits, stop: BoxFuture<'_, ()>) -> BoxFuture<'_, Result<()>> {
        self.run(grid, limits, stop).boxed()
    }

    async fn run(self, grid: Grid, limits: Limits, stop: BoxFuture<'_, ()>) -> Result<()> {
        let has_operators_certificate = self.tls.certificate.is_some();
        let options = Options {
            limits,
            audit_file: self.audit_file.clone(),
            has_operators_certificate,
            connectors: self.connectors.clone(),
            trace_export: self.trace_export.clone(),
        };
        let (service, mut background) = Service::start(grid.clone(), options)?;
        let authenticator = Authenticator { service: service.clone(), requires_tls: self.tls.is_required };
        let shutdown = CancellationToken::new();

        let (tls, renewing) = Tls::start(self.tls.clone(), grid.clone(), self.names()?).boxed().await;
        let mut renewal = JoinSet::from_iter([renewing]);

        // Each worker thread runs its own transport, and gets its connections through a channel.
        let hosts = Hosts::of(grid.clone(), self.address()?, self.hosts);
        let grpc = grpc::routes(service.clone())?;
        let mut serving = JoinSet::new();
        let mut threads = Vec::new();
        for runtime in grid.worker_threads() {
            let (sender, accepted) = mpsc::channel(ACCEPT_BACKLOG);
            let accepted = streams(accepted, tls.clone(), grid.budget().clone());
            // Each thread has its own router, so that threads do not contend for reference counts.
            let routes = routes(grpc.clone(), Arc::new(authenticator.clone()));
            let messages = MessageAdmission::new(limits.frame_bytes)?;
            let entry = Entry::new(
                hosts.clone(),
                grid.budget().clone(),
                messages,
                Some(authenticator.clone()),
                routes,
            );
            let stopped = shutdown.clone().cancelled_owned();
            serving
                .spawn_on(transport(limits).serve_with_incoming_shutdown(entry, accepted, stopped), runtime);
            threads.push(sender);
        }

        // Accept connections until the server is stopped, or one of its tasks ends.
        let connections = Connections::new(limits.connections);
        let failed = |error: &dyn std::error::Error| Error::internal(format!("the server failed: {error}"));
        let ended = tokio::select! {
            () = accept(&self.listener, &connections, threads) => Err(Error::internal("the server failed")),
            Some(served) = serving.join_next() => match served {
                Ok(served) => served.map_err(|error| failed(&error)),
                Err(panic) => Err(failed(&panic)),
            },
            error = background.failed() => Err(error),
            Some(_) = renewal.join_next() => Err(Error::internal("the certificate renewal task stopped")),
            () = stop => {
                background.end_streams();
                shutdown.cancel();
                // Requests that have not finished by then lose their connection.
                let _ = tokio::time::timeout(SHUTDOWN_GRACE, serving.join_all()).await;
                Ok(())
            }
        };

        connections.close_all();
        background.stop().await;
        ended
    }
}

fn transport(limits: Limits) -> Transport {
    Transport::builder()
        .accept_http1(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(limits.calls)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
}

/// Both protocols on one port.
fn routes(grpc: Router, authenticator: Arc<Authenticator>) -> Router {
    let identify = map_request_with_state(authenticator.clone(), authentication::identify);
    grpc.reset_fallback()
        .layer(identify)
        .merge(http::routes(&authenticator))
        .merge(console::routes())
        .method_not_allowed_fallback(http::wrong_method)
        .fallback(http::unknown)
}
