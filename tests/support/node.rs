//! A node of its own for each test, in this process, on a port of its own.

use std::path::PathBuf;

use embergrid_client::{AccessToken, Client, Map};
use embergrid_control::FirstAdministrator;
use embergrid_node::{
    budget::Budget,
    runtime::{Node, Options},
};
use embergrid_server::{Server, TlsOptions};
use embergrid_service::Limits;
use embergrid_types::{Result, Timestamp};
use tokio::{sync::oneshot, task::JoinHandle};

use super::ports::free_address;

/// What most tests put rows into.
pub(crate) const PAYMENTS: &str = r#"
format = 1
map = "payments"
kind = "feature"
key = { name = "id", type = "i64" }
columns = [
  { name = "amount", type = "f64", min = 0.0 },
  { name = "country", type = "str" },
  { name = "attempts", type = "i32", nullable = true },
]
scores = [{ name = "fraud", type = "f32" }]
"#;

/// A running node and its server.
pub(crate) struct Running {
    pub(crate) address: String,
    limits: Limits,
    node: Node,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<Result<()>>,
}

/// Starts an ephemeral node.
pub(crate) async fn start() -> Running {
    start_with(Limits::default()).await
}

/// Starts an ephemeral node whose clients may take up so much.
pub(crate) async fn start_with(limits: Limits) -> Running {
    let node = Node::start(options()).await.expect("a node starts");
    serve(node, limits, Server::bind(&free_address()).await.expect("a port is free"))
}

/// Starts an ephemeral node whose administrator has this token, and which keeps its audit log here.
pub(crate) async fn start_with_users(token: AccessToken, audit: PathBuf) -> Running {
    let options = Options { administrator: FirstAdministrator::Given(token), ..options() };
    let node = Node::start(options).await.expect("a node starts");
    let server = Server::bind(&free_address()).await.expect("a port is free").audited_in(audit);
    serve(node, Limits::default(), server)
}

/// Starts an ephemeral node whose clients' connections are encrypted so.
pub(crate) async fn start_with_tls(tls: TlsOptions) -> Running {
    let node = Node::start(options()).await.expect("a node starts");
    let server = Server::bind(&free_address()).await.expect("a port is free");
    serve(node, Limits::default(), server.encrypted(tls).expect("the files are there"))
}

fn options() -> Options {
    Options { partition_count: 13, ..Options::default() }
}

fn serve(node: Node, limits: Limits, server: Server) -> Running {
    let address = server.address().expect("a bound socket").to_string();
    let (stop, stopped) = oneshot::channel();
    let serving = tokio::spawn(server.serve(node.grid(), limits, async {
        let _ = stopped.await;
    }));
    Running { address, limits, node, stop, serving }
}

impl Running {
    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.address).await.expect("a client connects")
    }

    pub(crate) fn budget(&self) -> Budget {
        self.node.grid().budget().clone()
    }

    pub(crate) fn time_of_day(&self) -> Timestamp {
        self.node.grid().time_of_day()
    }

    /// A client's handle of a new feature map.
    pub(crate) async fn payments(&self) -> Map {
        let client = self.client().await;
        client.create_map("payments", Some(PAYMENTS)).await.expect("the map is created");
        client.map("payments").await.expect("the map is there")
    }

    /// A client's handle of a new plain map.
    pub(crate) async fn blobs(&self) -> Map {
        let client = self.client().await;
        client.create_map("blobs", None).await.expect("the map is created");
        client.map("blobs").await.expect("the map is there")
    }

    /// Closes all connections; the node goes on and is served again at the same address.
    pub(crate) async fn interrupt(self) -> Self {
        self.interrupt_during(async {}).await
    }

    /// Keeps the node from its clients until `outage` ends.
    pub(crate) async fn interrupt_during(self, outage: impl Future<Output = ()>) -> Self {
        let Running { address, limits, node, stop, serving } = self;
        end(stop, serving).await;
        outage.await;
        serve(node, limits, Server::bind(&address).await.expect("the port is free"))
    }

    /// Stops the node, and starts one of a new cluster at the same address.
    pub(crate) async fn replace(self) -> Self {
        let address = self.address.clone();
        let limits = self.limits;
        let node = Node::start(options()).await.expect("a node starts");
        let old = self.node;
        end(self.stop, self.serving).await;
        let new = serve(node, limits, Server::bind(&address).await.expect("the port is free"));
        old.shutdown().await;
        new
    }

    /// Stops the server as a signal would, then the node.
    pub(crate) async fn stop(self) {
        end(self.stop, self.serving).await;
        self.node.shutdown().await;
    }
}

async fn end(stop: oneshot::Sender<()>, serving: JoinHandle<Result<()>>) {
    stop.send(()).expect("the server runs");
    serving.await.expect("the server does not panic").expect("the server ends well");
}
