//! The demo's in-process nodes. Each has its own runtime, data directory and sockets.
//!
//! The nodes talk to each other over loopback, as separate processes would. Dropping a node's runtime
//! therefore looks like a crash to the others, which is how the demo kills one.

use std::{
    future::pending,
    io,
    net::{TcpListener, UdpSocket},
    path::PathBuf,
    sync::Arc,
};

use embergrid_catalog::{Catalog, Durability};
use embergrid_node::runtime::{self, Grid};
use embergrid_server::Server;
use embergrid_service::Limits;
use embergrid_types::{Error, PartitionId, Result};
use ring::rand::{SecureRandom, SystemRandom};
use tempfile::TempDir;

use super::phase::Outage;
use crate::{clock::now, config::Exposure, running::Running};

/// The length of the demo cluster's random secret.
const SECRET_BYTES: usize = 32;

/// The cluster of the demo.
pub(super) struct Nodes {
    nodes: Vec<DemoNode>,
    /// The parent of the nodes' data directories, deleted when the demo ends.
    _directory: TempDir,
}

struct DemoNode {
    address: String,
    grid: Grid,
    /// `None` after the node was killed.
    runtime: Option<runtime::RuntimeThread>,
}

impl Nodes {
    /// Starts `count` nodes and bootstraps a cluster. The first listens for clients on `first_port`, or on
    /// any if that is 0.
    pub(super) async fn start(count: u32, first_port: u16) -> Result<Self> {
        let directory = tempfile::tempdir().map_err(failed("failed to create a temporary directory"))?;
        let ports = (0..count)
            .map(|_| free_port())
            .collect::<io::Result<Vec<_>>>()
            .map_err(failed("failed to find a free port"))?;
        let options = options(&ports)?;

        // The nodes start concurrently, because they bootstrap the cluster together.
        let mut starting = Vec::new();
        for (number, peer_listen) in ports.into_iter().enumerate() {
            let data_dir = Some(directory.path().join(name(number)));
            let options = runtime::Options {
                data_dir,
                durability: Durability::Off,
                name: Some(name(number)),
                peer_listen,
                ..options.clone()
            };
            let audit_file = directory.path().join(format!("{}.audit.log", name(number)));
            let port = if number == 0 { first_port } else { 0 };
            starting.push(tokio::spawn(DemoNode::start(options, port, audit_file)));
        }

        let mut nodes = Vec::new();
        for node in starting {
            let started =
                node.await.map_err(|panic| Error::internal(format!("failed to start a node: {panic}")))?;
            nodes.push(started?);
        }
        Ok(Nodes { nodes, _directory: directory })
    }

    /// Whether a majority of the nodes is left when one is killed. A failover needs that.
    pub(super) fn can_lose_one(&self) -> bool {
        self.nodes.len() >= 3
    }

    /// The first node.
    #[cfg(test)]
    pub(super) fn first(&self) -> &Grid {
        &self.nodes[0].grid
    }

    /// The client address of the first node.
    pub(super) fn first_address(&self) -> &str {
        &self.nodes[0].address
    }

    /// The client addresses of the running nodes, separated by commas.
    pub(super) fn addresses(&self) -> String {
        let running = self.nodes.iter().filter(|node| node.runtime.is_some());
        running.map(|node| node.address.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Waits until every partition has an in-sync backup; returns at once with a single node. On a busy
    /// machine a node may be declared dead, and it then rejoins empty.
    pub(super) async fn replicated(&self) {
        let [first, _, ..] = &self.nodes[..] else { return };
        let is_whole =
            |catalog: &Arc<Catalog>| catalog.configurations().iter().all(|held| held.sole_node().is_none());
        // Fails if that node has stopped, which the clients will notice.
        let _ = first.grid.follow().wait_for(is_whole).await;
    }

    /// Kills the node that is primary for the most partitions: drops its runtime and sockets without
    /// notifying its peers. Returns `None` if the others could not take over.
    pub(super) fn kill_busiest(&mut self) -> Option<Outage> {
        if !self.can_lose_one() {
            return None;
        }

        let running = self.nodes.iter_mut().enumerate().filter(|(_, node)| node.runtime.is_some());
        let (number, busiest) = running.max_by_key(|(_, node)| node.led().count())?;
        let outage = Outage {
            node: name(number),
            since: now(),
            partitions: busiest.led().collect(),
            partition_count: busiest.grid.partition_count(),
        };
        drop(busiest.runtime.take()?);
        Some(outage)
    }
}

impl DemoNode {
    async fn start(options: runtime::Options, port: u16, audit_file: PathBuf) -> Result<Self> {
        let runtime = runtime::RuntimeThread::start("node")?;
        let started = runtime.handle().spawn(async move {
            let server = Server::bind(&format!("127.0.0.1:{port}")).await;
            let server = server
                .map_err(
                    |error| if port == 0 { error } else { error.hint("choose another port with `--port`") },
                )?
                .audited_in(audit_file);

            let address = server.address()?.to_string();
            let options = runtime::Options { advertise: address.clone(), ..options };
            let connectors = embergrid_connectors::Options::default();
            let running =
                Running::start(server, options, connectors, Limits::default(), Exposure::Loopback).await?;
            let grid = running.grid();
            // Keep the node alive until its runtime shuts down.
            tokio::spawn(async move {
                let _running = running;
                pending::<()>().await;
            });
            Ok::<_, Error>((address, grid))
        });

        let (address, grid) =
            started.await.map_err(|panic| Error::internal(format!("failed to start a node: {panic}")))??;
        Ok(DemoNode { address, grid, runtime: Some(runtime) })
    }

    /// The partitions for which this node is primary.
    fn led(&self) -> impl Iterator<Item = PartitionId> {
        self.grid.partitions().filter(|partition| self.grid.is_here(*partition))
    }
}

fn name(number: usize) -> String {
    format!("node-{}", number + 1)
}

/// The options shared by all nodes of a cluster with these peer addresses.
fn options(ports: &[String]) -> Result<runtime::Options> {
    if ports.len() < 2 {
        return Ok(runtime::Options::default());
    }

    let mut secret = vec![0; SECRET_BYTES];
    SystemRandom::new()
        .fill(&mut secret)
        .map_err(|_| Error::unavailable("failed to generate a random secret"))?;
    let expect = u32::try_from(ports.len()).ok();
    Ok(runtime::Options { seeds: ports.to_vec(), expect, secret, ..runtime::Options::default() })
}

/// Finds a local port that is free for TCP and UDP. The sockets are closed at once, so that a node can bind
/// the port.
fn free_port() -> io::Result<String> {
    loop {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        match UdpSocket::bind(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            bound => return bound.map(|_| address.to_string()),
        }
    }
}

fn failed(what: &'static str) -> impl Fn(io::Error) -> Error {
    move |error| Error::unavailable(format!("{what}: {error}"))
}
