//! Tests of the control group: on one node, and on several over loopback with real sockets.
//!
//! Tests wait for events, not for time to pass. The timeouts only detect hangs.

mod blobs;
mod bootstrap;
mod failover;
mod faults;
mod restored;
mod single;
mod storage;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    path::Path,
    sync::Arc,
    time::Duration,
};

use embergrid_base::row::schema_file::MapFile;
use embergrid_catalog::{
    Catalog, Command, ElementKind, InputSignature, ModelKind, ModelVersion, NullPolicy, OutputRole,
    OutputSignature, Response,
};
use embergrid_net as net;
use embergrid_net::Net;
use embergrid_telemetry::Metrics;
use embergrid_types::{Digest, NodeId, Result};
use openraft::async_runtime::WatchReceiver;

use super::{Admission, Control, DEAD_AFTER, FirstAdministrator, Leadership, Options, Started};

/// A timeout that only a hang reaches.
const HANGS: Duration = Duration::from_secs(60);

/// Awaits `event`, and panics on a hang.
async fn soon<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(HANGS, event).await.expect("something hangs")
}

/// The secret of the test that runs on this thread. A node may get the port of another test's stopped node,
/// whose peers still dial it. With one secret for all tests, it would join their cluster.
fn secret() -> Vec<u8> {
    format!("the secret of {:?}", std::thread::current().id()).into_bytes()
}

/// The options of a single node.
fn options() -> Options {
    Options {
        partition_count: 4,
        backup_count: 1,
        min_in_sync: 1,
        expect: None,
        has_seeds: false,
        name: None,
        zone: None,
        address: "127.0.0.1:7700".into(),
        peer_address: "127.0.0.1:7701".into(),
        durability: Default::default(),
        found: None,
        wait_for_copies: Duration::from_millis(500),
        connectors: Default::default(),
        dead_after: DEAD_AFTER,
        waiting: Default::default(),
        admission: Admission::default(),
        administrator: FirstAdministrator::default(),
    }
}

/// A node that listens for peers, and has not joined a cluster yet.
struct Listening {
    opened: super::Opened,
    net: Net,
}

/// A node of a cluster.
struct Node {
    control: Arc<Control>,
    net: Net,
    follows: tokio::task::JoinHandle<()>,
}

struct Place<'a> {
    data_dir: Option<&'a Path>,
    listen: &'a str,
    seeds: Vec<String>,
    secret: Vec<u8>,
}

impl Default for Place<'_> {
    fn default() -> Self {
        Place { data_dir: None, listen: "127.0.0.1:0", seeds: Vec::new(), secret: secret() }
    }
}

impl Listening {
    async fn at(place: Place<'_>) -> Listening {
        let opened = Control::open(place.data_dir.map(Path::to_owned)).await.unwrap();
        let listen = || {
            let options = net::Options {
                node: opened.node(),
                cluster: opened.cluster(),
                listen: place.listen.parse().unwrap(),
                advertise: None,
                seeds: place.seeds.clone(),
                secret: place.secret.clone(),
                previous_secret: None,
                tcp_runtimes: vec![tokio::runtime::Handle::current()],
            };
            Net::start(options, Arc::new(Metrics::new()))
        };
        // A background task closes the previous socket, so the port may still be in use.
        let listening = async {
            loop {
                match listen() {
                    Ok(net) => return net,
                    Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        };
        let net = soon(listening).await;
        Listening { opened, net }
    }

    async fn with_seeds(seeds: &[String]) -> Listening {
        Listening::at(Place { seeds: seeds.to_vec(), ..Place::default() }).await
    }

    /// Starts `count` listeners. The first is the seed of the others.
    async fn group(count: u32) -> Vec<Listening> {
        let first = Listening::with_seeds(&[]).await;
        let seeds = [first.address()];
        let mut listening = vec![first];
        for _ in 1..count {
            listening.push(Listening::with_seeds(&seeds).await);
        }
        listening
    }

    fn address(&self) -> String {
        self.net.listening_at().to_string()
    }

    /// Joins or bootstraps a cluster.
    async fn enter(self, expect: Option<u32>) -> Node {
        self.enter_with(|options| options.expect = expect).await
    }

    async fn enter_with(self, tell: impl FnOnce(&mut Options)) -> Node {
        let Listening { opened, net } = self;
        let mut options =
            Options { has_seeds: true, peer_address: net.listening_at().to_string(), ..options() };
        tell(&mut options);
        let waiting = options.waiting.subscribe();
        let start = Control::start(opened, options, Some(net.clone()));
        let Ok(control) = tokio::time::timeout(HANGS, start).await else {
            panic!("the start hangs: {:?}, with the peers {:?}", *waiting.borrow(), *net.seen().borrow())
        };
        let control = Arc::new(control.unwrap());
        let follows = tokio::spawn(follow(control.watch(), net.clone()));
        Node { control, net, follows }
    }
}

/// Keeps the network's list of members in step with the catalog, as a node does.
async fn follow(mut catalog: tokio::sync::watch::Receiver<Arc<Catalog>>, net: Net) {
    loop {
        let latest = catalog.borrow_and_update().clone();
        let members = latest.members().map(|member| (member.node.id, member.node.peer_address.clone()));
        net.list(&members.collect::<BTreeMap<_, _>>());
        if catalog.changed().await.is_err() {
            return;
        }
    }
}

impl Node {
    fn id(&self) -> NodeId {
        self.control.started().node
    }

    fn started(&self) -> Started {
        self.control.started()
    }

    fn cluster(&self) -> u64 {
        self.control.catalog().cluster
    }

    fn address(&self) -> String {
        self.net.listening_at().to_string()
    }

    async fn create(&self, name: &str) -> Result<Response> {
        self.control.propose(Command::apply_map(&MapFile::plain(name))).await
    }

    fn maps(&self) -> Vec<String> {
        self.control.catalog().maps().map(|map| map.name.clone()).collect()
    }

    async fn leadership(&self, of: impl Fn(&Leadership) -> bool) -> Leadership {
        let mut leadership = self.control.leadership();
        *soon(leadership.wait_for(|leadership| of(leadership))).await.unwrap()
    }

    /// The voters; during joint consensus, the old set.
    async fn voting(&self) -> BTreeSet<NodeId> {
        self.control.group.voters_and_nodes().await.0.swap_remove(0)
    }

    /// Waits until this node knows of `count` voters.
    async fn voters(&self, count: usize) {
        let mut metrics = self.control.group.raft.metrics();
        let voters = metrics.wait_until(|metrics| {
            let configs = metrics.membership_config.membership().get_joint_config();
            configs.len() == 1 && configs.iter().all(|config| config.len() == count)
        });
        soon(voters).await.unwrap();
    }

    async fn stop(self) {
        self.follows.abort();
        self.control.shutdown().await;
        self.net.shutdown().await;
        // Dropping the last handle frees the port and the data directory.
        drop(self.follows.await);
    }
}

/// Waits until all nodes know of `count` voters. Before that, the group depends on the bootstrapping node.
async fn all_vote(nodes: &[Node], count: usize) {
    for node in nodes {
        node.voters(count).await;
    }
}

/// The command that adds a model with this file.
fn model(name: &str, bytes: &[u8], features: Vec<String>) -> Command {
    let input = InputSignature {
        name: "X".into(),
        kind: ElementKind::F32,
        shape: Vec::new(),
        width: features.len(),
        features,
        null: NullPolicy::Reject,
        missing: None,
        categories: Vec::new(),
    };
    let output = OutputSignature::new("Y", ElementKind::F32, OutputRole::Prediction, vec!["0".into()]);
    let version = ModelVersion {
        name: name.into(),
        version: 1,
        digest: Digest::of(bytes),
        kind: ModelKind::Onnx,
        backend: None,
        bytes: bytes.len() as u64,
        reference: None,
        has_tree_shap: false,
        rewrite: Default::default(),
        inputs: vec![input],
        outputs: vec![output],
        training: Default::default(),
    };
    Command::AddModel { version, alias: None, at: Default::default(), by: None, force: false }
}

/// Starts nodes that bootstrap a cluster together. The first is the seed of all others.
async fn found(count: u32) -> Vec<Node> {
    let listening = Listening::group(count).await;
    let entering: Vec<_> = listening.into_iter().map(|node| tokio::spawn(node.enter(Some(count)))).collect();
    let mut nodes = Vec::new();
    for entering in entering {
        nodes.push(soon(entering).await.unwrap());
    }
    nodes
}
