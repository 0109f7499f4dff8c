//! The client port: gRPC and HTTP.
//!
//! The path decides: `/embergrid.v1.*`, `/inference.*` and reflection are gRPC, everything else is HTTP. Both only translate:
//!
//! - [`pipeline`] executes operations on single rows, whichever protocol they came by;
//! - [`query`], [`size`], [`replication`], [`backup`] and [`memory`] read all partitions of a map or of the cluster;
//! - [`inference`] is the Open Inference Protocol, which runs models on tensors;
//! - [`peers`] answers the same requests for other nodes.
//!
//! Every request comes in through one [`entry`]; the [`connections`] that it comes by are counted, and idle ones make room.
//! [`access`] finds the caller of each request, and says what it may do; [`audit`] notes acts and refusals.
//!
//! A client may send any request to any node. What concerns a partition that another node leads is forwarded there, one hop.
//! Whatever comes in is bounded before it is decoded, and checked before it reaches [`Grid`].

mod access;
mod audit;
mod backfill;
mod backup;
mod busy_poll;
mod connections;
mod cross_site;
mod entry;
mod forget;
mod gather;
mod grpc;
mod hosts;
mod http;
mod inference;
mod inflate;
mod limits;
mod memory;
mod offload;
mod peers;
mod pipeline;
mod query;
mod receive;
#[cfg(test)]
mod reference;
mod replication;
mod rows;
mod scan;
mod service;
mod size;
mod startup;
mod stream;
mod tls;
mod trial;
mod turn;

use std::{future::Future, io::ErrorKind, net::SocketAddr, path::PathBuf, time::Duration};

use axum::{Router, middleware::map_request_with_state};
use futures_util::FutureExt;
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Server as Transport;

pub use limits::Limits;
pub use tls::TlsOptions;

use self::{
    access::Access,
    audit::Audit,
    connections::{ACCEPT_BACKLOG, Connections, accept, streams},
    entry::Entry,
    grpc::MessageAdmission,
    hosts::Hosts,
    query::{Lookups, OpenQueries},
    service::Service,
    tls::Tls,
};
use embergrid_base::types::{Error, Result};
use embergrid_node::runtime::{Grid, Lanes};

/// HTTP/2 flow control: the bytes that a client may send ahead on one stream.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The same for one connection.
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// A connection is pinged after so long without traffic, and closed if the answer takes as long.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Graceful shutdown: the time limit for requests under way.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// A port that listens for clients.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    /// Names by which clients may call the node, beside those that it advertises.
    hosts: Vec<String>,
    audit_file: Option<PathBuf>,
    tls: TlsOptions,
}

impl Server {
    /// Listens at `address`, as `host:port`.
    pub async fn bind(address: &str) -> Result<Self> {
        let listener = TcpListener::bind(address).await.map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => Error::conflict(format!("the address {address} is in use"))
                .hint("does a node run there already? choose another with `--listen`"),
            _ => Error::invalid(format!("cannot listen at {address}: {error}"))
                .hint("addresses are written host:port"),
        })?;
        Ok(Server { listener, hosts: Vec::new(), audit_file: None, tls: TlsOptions::default() })
    }

    /// Answers to these names too, beside addresses, `localhost` and what the nodes advertise.
    #[must_use]
    pub fn called(self, hosts: Vec<String>) -> Self {
        Server { hosts, ..self }
    }

    /// Has administrative acts and refusals noted in this file.
    #[must_use]
    pub fn audited_in(self, file: PathBuf) -> Self {
        Server { audit_file: Some(file), ..self }
    }

    /// Encrypts connections so. Refuses files that are missing or damaged.
    pub fn encrypted(self, tls: TlsOptions) -> Result<Self> {
        tls.check()?;
        Ok(Server { tls, ..self })
    }

    /// Whether clients on other machines must use TLS.
    pub fn requires_tls(&self) -> bool {
        self.tls.is_required
    }

    /// The address where it listens.
    pub fn address(&self) -> Result<SocketAddr> {
        self.listener.local_addr().map_err(|error| Error::internal(format!("the listening socket: {error}")))
    }

    /// The names and the address for the node's certificate, beside those that it knows itself.
    fn names(&self) -> Result<Vec<String>> {
        let address = self.address()?.ip();
        let listening = Some(address).filter(|address| !address.is_unspecified());
        Ok(self.hosts.iter().cloned().chain(listening.map(|address| address.to_string())).collect())
    }

    /// Serves a node until `stop` is ready. Then no connection is accepted, streams are ended, and requests under way may
    /// finish within [`SHUTDOWN_GRACE`].
    pub async fn serve(self, grid: Grid, limits: Limits, stop: impl Future<Output = ()>) -> Result<()> {
        let shutdown = CancellationToken::new();
        let audit = match &self.audit_file {
            Some(file) => Audit::open(file, &grid)?,
            None => Audit::default(),
        };
        let mut tasks = JoinSet::from_iter([audit.clone().run()]);
        let auditor = audit.clone();
        let note = move |request, error| auditor.clone().note_token_request(request, error);
        tasks.spawn(grid.clone().serve_token_requests(note));
        let requires_tls = self.tls.is_required;
        let access = Access::start(&grid, requires_tls, audit.clone(), shutdown.clone(), &mut tasks);
        peers::serve(&grid, limits);
        let lanes = Lanes::start(grid.workers())?;
        let has_operators_certificate = self.tls.certificate.is_some();
        let (tls, renewing) = Tls::start(self.tls.clone(), grid.clone(), self.names()?).boxed().await;
        tasks.spawn(renewing);
        let hosts = Hosts::of(grid.clone(), self.address()?, self.hosts);
        let service = Service {
            grid,
            limits,
            queries: OpenQueries::default(),
            lookups: Lookups::default(),
            has_operators_certificate,
        };
        let grpc = grpc::routes(service.clone())?.into_axum_router();
        let mut serving = JoinSet::new();
        let mut threads = Vec::new();
        for runtime in lanes.runtimes() {
            let (sender, accepted) = mpsc::channel(ACCEPT_BACKLOG);
            let accepted = streams(accepted, tls.clone());
            // Each thread has its own, so that threads do not contend for reference counts.
            let routes = routes(grpc.clone(), &service, &access);
            let messages = MessageAdmission::new(limits.frame_bytes)?;
            let entry = Entry::new(hosts.clone(), service.grid.receive_budget().clone(), messages, routes);
            let stopped = shutdown.clone().cancelled_owned();
            serving
                .spawn_on(transport(limits).serve_with_incoming_shutdown(entry, accepted, stopped), runtime);
            threads.push(sender);
        }
        let connections = Connections::new(limits.connections);
        let failed = |error: &dyn std::error::Error| Error::internal(format!("the server failed: {error}"));
        let ended = tokio::select! {
            () = accept(&self.listener, &connections, threads) => Err(Error::internal("the server failed")),
            Some(served) = serving.join_next() => match served {
                Ok(served) => served.map_err(|error| failed(&error)),
                Err(panic) => Err(failed(&panic)),
            },
            Some(_) = tasks.join_next() => Err(Error::internal("the server no longer follows the users")),
            () = stop => {
                shutdown.cancel();
                // Requests that have not finished by then end with their thread.
                let _ = tokio::time::timeout(SHUTDOWN_GRACE, serving.join_all()).await;
                Ok(())
            }
        };
        audit.flush().await;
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
fn routes(grpc: Router, service: &Service, access: &Access) -> Router {
    let grpc = grpc.reset_fallback().layer(map_request_with_state(access.clone(), access::identify));
    grpc.merge(http::routes(service, access)).fallback(http::unknown)
}
