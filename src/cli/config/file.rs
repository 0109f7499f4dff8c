//! The settings as users write them.

use std::path::PathBuf;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use embergrid_node::{runtime, telemetry};

/// Every setting of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The node's identity, its addresses and its cluster.
    pub node: NodeSection,
    /// Encryption of clients' connections.
    pub tls: TlsSection,
    /// Rows on disk.
    pub storage: StorageSection,
    /// Limits of one partition.
    pub partition: PartitionSection,
    /// How models run.
    pub scoring: ScoringSection,
    /// Limits of models. A larger one is refused when it is deployed. The same on all nodes.
    pub models: ModelsSection,
    /// Limits of clients, and the names by which they call the node.
    pub server: ServerSection,
    /// Logging to stderr.
    pub telemetry: telemetry::Options,
}

/// The node's identity, its addresses and its cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeSection {
    /// Folder for rows, maps, models, bindings and the node's id. Without it they end with the process.
    pub data_dir: Option<PathBuf>,
    /// Name of the node; by default it is derived from the id.
    pub name: Option<String>,
    /// Zone of the node: a rack, a host or a data centre. The replicas of a partition lie in different zones where there are
    /// enough.
    pub zone: Option<String>,
    /// Address to listen on for clients.
    pub listen: String,
    /// Address to listen on for peers (UDP).
    pub peer_listen: String,
    /// Whether clients beyond this machine may be served though the cluster has no users.
    pub insecure: bool,
    /// Address that clients are told; by default `listen`.
    pub advertise: Option<String>,
    /// Address that peers are told; by default `peer_listen`.
    pub peer_advertise: Option<String>,
    /// Peer addresses of nodes of the cluster.
    pub seeds: Addresses,
    /// Number of nodes that found the cluster together. A cluster that exists ignores it.
    pub expect: Option<u32>,
    /// Number of partitions. Fixed when the cluster is founded.
    pub partitions: u16,
    /// Copies of each partition beside its primary. Fixed when the cluster is founded.
    pub backup_count: u8,
    /// Replicas in sync, the primary included, without which a partition refuses writes; at most `backup_count` + 1.
    /// Fixed when the cluster is founded.
    pub min_in_sync: u8,
    /// Silence after which a node is considered dead and others take over. The same on all nodes.
    pub failure_timeout_ms: u32,
    /// Time that a node which is told to end has for handing its partitions over; 0 ends it at once.
    pub drain_timeout_s: u32,
    /// Time for which the cluster waits for a node with rows on disk that is told to end, before it copies its replicas
    /// elsewhere. 0: the node hands them all over before it ends.
    pub restart_wait_s: u32,
    /// Whether `/health/started` waits until partitions have all their copies. Without it a rollout goes on at the risk of
    /// losing rows.
    pub hold_rollout: bool,
    /// Memory at which the node refuses writes that add bytes: `2 GiB`, or a share of the least of the machine's memory, the
    /// limits of its control groups and `ulimit -v`.
    pub memory_limit: runtime::MemoryLimit,
    /// Workers that share the partitions; by default one for each core.
    pub workers: Option<usize>,
    /// File for the audit log; by default `audit.log` in `data_dir`. Without either there is none.
    pub audit_file: Option<PathBuf>,
}

/// Encryption of clients' connections.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsSection {
    /// `required` refuses requests without TLS, but for health checks and those from the node's own machine; `optional` takes both.
    /// By default it is required where clients beyond this machine are served, unless `node.insecure` is set.
    pub mode: Option<TlsMode>,
    /// Certificate chain that clients are shown: a PEM file, read anew when it changes. By default the node issues a certificate
    /// under the cluster's authority, which `embergrid cluster ca` prints.
    pub certificate: Option<PathBuf>,
    /// Private key of `certificate`, a PEM file.
    pub key: Option<PathBuf>,
    /// Authorities of clients, a PEM file. With it a client that uses TLS must show a certificate that one of them has signed.
    pub client_ca: Option<PathBuf>,
}

/// Rows on disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageSection {
    /// What an acknowledged write survives. `off`: no restart of all its nodes. `async`: any crash of processes; a loss of power
    /// may take the last second. `sync`: a loss of power too. By default `async` with a `node.data_dir`, and `off` without.
    pub durability: Option<runtime::Durability>,
    /// How far back the token of a subscription reaches, also across restarts: `90s`, `1h`, `7d`.
    pub retain: String,
    /// Length of the log beyond which nothing is kept for subscriptions.
    pub retain_bytes: usize,
    /// Seconds that a restarted node waits for silent nodes which may have a newer copy, first of the metadata, then of each
    /// partition. After that it goes on with its own.
    pub wait_for_copies_s: u64,
}

impl Default for StorageSection {
    fn default() -> Self {
        StorageSection {
            durability: None,
            retain: "1h".to_owned(),
            retain_bytes: runtime::Options::default().retain_bytes as usize,
            wait_for_copies_s: runtime::Options::default().wait_for_copies.as_secs(),
        }
    }
}

/// Whether clients must use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// Requests without it are taken, too.
    Optional,
    /// Requests without it are refused, but for health checks and those from the node's own machine.
    Required,
}

/// Limits of one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PartitionSection {
    /// Operations in progress.
    pub operations: usize,
    /// Bytes of the operations in progress.
    pub operation_bytes: usize,
    /// Client sessions whose replies are kept for retries.
    pub sessions: usize,
    /// Log entries kept in memory for subscriptions that resume.
    pub retained_entries: usize,
    /// Bytes of the log entries kept for subscriptions that resume. Those of all partitions take an eighth of the memory limit
    /// at most.
    pub retained_bytes: usize,
}

/// How models run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScoringSection {
    /// The tensor backend: `flex`; with the features of these names also `ndarray`, and with `gpu` `wgpu`.
    pub backend: String,
    /// Threads of the pool for large batches; by default one less than there are cores.
    pub threads: Option<usize>,
    /// Expected time above which a batch runs in the pool instead of beside other operations.
    pub inline_us: u64,
}

/// Limits of models. A larger one is refused when it is deployed. The same on all nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ModelsSection {
    /// Operators in the graph.
    pub operators: usize,
    /// Operators on the longest path through the graph.
    pub depth: usize,
    /// Elements of all weights.
    pub parameters: usize,
    /// Elements of one tensor.
    pub elements: usize,
    /// Iterations of all loops in one run.
    pub steps: usize,
    /// Memory for the tensors of one run, within a quarter of `node.memory_limit`. A loaded model may take as much, and four times its files.
    pub memory_bytes: usize,
    /// Elementary operations of one run, each about a nanosecond.
    pub work: usize,
}

/// Limits of clients, and the names by which they call the node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServerSection {
    /// Length of a gRPC message, and of the body of an HTTP request.
    pub frame_bytes: usize,
    /// Length of the body of an HTTP request that holds a batch of rows, or tensors.
    pub batch_bytes: usize,
    /// Operations of one session in progress.
    pub session_operations: usize,
    /// Bytes of the operations of one session in progress.
    pub session_bytes: usize,
    /// Time for which a thread polls for the next request of a session before it sleeps, while requests come that fast. 0: never.
    pub busy_poll_us: u32,
    /// Size of the files of one model.
    pub model_bytes: usize,
    /// Concurrent calls on one connection.
    pub calls: u32,
    /// Connections of all clients. When there are so many, the one that has been idle for longest is closed for the next.
    pub connections: usize,
    /// Bytes that are being received from all clients: models, and the part over 16 KiB of each other request.
    pub receive_bytes: usize,
    /// Names by which clients call the node, beside addresses, `localhost` and what the nodes advertise.
    pub hosts: Addresses,
    /// Credits of a subscriber in each partition. One pays for 256 bytes of rows that wait for it.
    pub subscriber_credits: u32,
}

/// Addresses: a list, or text with commas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Written")]
pub struct Addresses(pub Vec<String>);

#[derive(Deserialize)]
#[serde(untagged, expecting = "addresses are a list of text, or text with commas")]
enum Written {
    List(Vec<String>),
    Text(String),
}

impl From<Written> for Addresses {
    fn from(written: Written) -> Self {
        let trimmed = |address: &str| Some(address.trim().to_owned()).filter(|address| !address.is_empty());
        match written {
            Written::List(addresses) => Addresses(addresses),
            Written::Text(text) => Addresses(text.split(',').filter_map(trimmed).collect()),
        }
    }
}

impl Default for NodeSection {
    fn default() -> Self {
        let node = runtime::Options::default();
        NodeSection {
            data_dir: node.data_dir,
            name: node.name,
            zone: node.zone,
            listen: node.advertise,
            peer_listen: node.peer_listen,
            insecure: false,
            advertise: None,
            peer_advertise: None,
            seeds: Addresses::default(),
            expect: None,
            partitions: node.partition_count,
            backup_count: node.backup_count,
            min_in_sync: node.min_in_sync,
            failure_timeout_ms: u32::try_from(node.failure_timeout.as_millis()).unwrap_or(u32::MAX),
            drain_timeout_s: 25,
            restart_wait_s: u32::try_from(node.restart_wait.as_secs()).unwrap_or(u32::MAX),
            hold_rollout: node.hold_rollout,
            memory_limit: node.memory_limit,
            workers: node.workers,
            audit_file: None,
        }
    }
}

impl Default for PartitionSection {
    fn default() -> Self {
        let limits = runtime::Options::default().partition;
        PartitionSection {
            operations: limits.ops,
            operation_bytes: limits.op_bytes,
            sessions: limits.sessions,
            retained_entries: limits.log_entries,
            retained_bytes: limits.log_bytes,
        }
    }
}

impl Default for ScoringSection {
    fn default() -> Self {
        let node = runtime::Options::default();
        ScoringSection {
            backend: node.engine.backend.to_string(),
            threads: node.score_threads,
            inline_us: node.inline_us,
        }
    }
}

impl Default for ModelsSection {
    fn default() -> Self {
        let limits = runtime::Options::default().engine.limits;
        ModelsSection {
            operators: limits.nodes,
            depth: limits.depth,
            parameters: limits.parameters,
            elements: limits.elements,
            steps: limits.steps,
            memory_bytes: limits.memory,
            work: limits.work,
        }
    }
}

impl Default for ServerSection {
    fn default() -> Self {
        let limits = embergrid_service::Limits::default();
        ServerSection {
            frame_bytes: limits.frame_bytes,
            batch_bytes: limits.batch_bytes,
            session_operations: limits.session_operations,
            session_bytes: limits.session_bytes,
            busy_poll_us: limits.busy_poll_us,
            model_bytes: limits.model_bytes,
            calls: limits.calls,
            connections: limits.connections,
            receive_bytes: runtime::Options::default().receive_bytes,
            hosts: Addresses::default(),
            subscriber_credits: runtime::Options::default().subscriber_credits,
        }
    }
}
