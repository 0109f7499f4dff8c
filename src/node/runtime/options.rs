//! The options with which a node is started, their defaults, and the settings that are derived from them for
//! the partitions, the supervisor and the control group.

use std::{path::PathBuf, time::Duration};

use embergrid_catalog::{
    ConnectorSupport, DEFAULT_BACKUP_COUNT, DEFAULT_MIN_IN_SYNC, Durability, Inventory, supervisor::Settings,
};
use embergrid_control::{self as control, FirstAdministrator};
use embergrid_core::{
    binding,
    partition::{Limits, Timing},
};
use embergrid_net::Net;
use tokio::sync::watch;

use super::memory::{MemoryLimit, within};

// The fractions of the memory limit (1/n) for the partitions' logs and cached responses.
const LOG_PART: u64 = 8;
const ANSWER_PART: u64 = 16;

/// By default, a node of a cluster has one worker for so many cores.
const CORES_PER_WORKER: usize = 8;

/// The options of a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory for rows, definitions, models and the node's identity. If `None`, all of them are only
    /// in memory.
    pub data_dir: Option<PathBuf>,
    /// The durability of acknowledged writes, if there is a data directory.
    pub durability: Durability,
    /// The time for which the log is retained on disk, for subscriptions that resume.
    pub retain: Duration,
    /// The maximum size of that retained log.
    pub retain_bytes: u64,
    /// The time that subscribers, sinks and retries get before a purge deletes what they may need.
    pub purge_grace: Duration,
    /// The time for which a restarted node waits for unreachable nodes that may have a newer copy of the
    /// metadata or of a partition.
    pub wait_for_copies: Duration,
    /// The node's name; by default derived from its id.
    pub name: Option<String>,
    /// Its zone: a group of nodes that may fail together.
    pub zone: Option<String>,
    /// The address advertised to clients.
    pub advertise: String,
    /// The address to listen on for peers, if there is a secret.
    pub peer_listen: String,
    /// The address advertised to peers; by default the listen address.
    pub peer_advertise: Option<String>,
    /// Addresses at which to discover other nodes.
    pub seeds: Vec<String>,
    /// The number of nodes that bootstrap the cluster together. Without seeds, the default is one.
    pub expect: Option<u32>,
    /// The number of partitions of a new cluster.
    pub partition_count: u16,
    /// The number of replicas of a partition besides its primary, in a new cluster.
    pub backup_count: u8,
    /// The number of replicas, including the primary, that must have a write before it is acknowledged, in a
    /// new cluster.
    pub min_in_sync: u8,
    /// The silence after which a node is marked as down and others take over. A shorter timeout detects
    /// failures sooner, but mistakes more slow nodes for dead.
    pub failure_timeout: Duration,
    /// The time for which the cluster waits for this node after a graceful stop, if it keeps rows on disk.
    /// With zero, the node is drained.
    pub restart_wait: Duration,
    /// Whether the startup check waits until partitions have all their copies.
    pub hold_rollout: bool,
    /// Receives a sentence about what the start is waiting for.
    pub waiting: watch::Sender<String>,
    /// The connectors that the node registers as able to run; by default none.
    pub connectors: ConnectorSupport,
    /// The memory use above which the node accepts no more rows.
    pub memory_limit: MemoryLimit,
    /// The number of workers, each with a thread. The default is one for every eight cores if there are seeds,
    /// and otherwise one per core.
    pub workers: Option<usize>,
    /// The number of threads in the score pool, which runs batches too expensive to run inline. The default
    /// is one less than the number of cores, and at least one.
    pub score_threads: Option<usize>,
    /// A batch expected to take longer than this goes to the score pool.
    pub inline_us: u64,
    /// The limits of one partition.
    pub partition: embergrid_core::partition::Limits,
    /// The limits on model files, and the backend that runs them.
    pub engine: embergrid_engine::Options,
    /// The flow control window per partition and subscriber, in credits: see `feed::Event::cost`.
    pub subscriber_credits: u32,
    /// The maximum size of all model uploads and request bodies that are being received at once.
    pub receive_bytes: usize,
    /// The cluster secret, with which nodes authenticate each other.
    pub secret: Vec<u8>,
    /// The previous secret, during a rotation.
    pub previous_secret: Option<Vec<u8>>,
    /// The first administrator of a new cluster.
    pub administrator: FirstAdministrator,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            data_dir: None,
            durability: Durability::Async,
            retain: Duration::from_secs(3_600),
            retain_bytes: 1 << 30,
            purge_grace: Duration::from_secs(90),
            wait_for_copies: Duration::from_secs(10),
            name: None,
            zone: None,
            advertise: "127.0.0.1:7700".to_owned(),
            peer_listen: "127.0.0.1:7701".to_owned(),
            peer_advertise: None,
            seeds: Vec::new(),
            expect: None,
            partition_count: 271,
            backup_count: DEFAULT_BACKUP_COUNT,
            min_in_sync: DEFAULT_MIN_IN_SYNC,
            failure_timeout: Duration::from_millis(500),
            restart_wait: Duration::from_secs(300),
            hold_rollout: true,
            waiting: watch::Sender::default(),
            connectors: ConnectorSupport::default(),
            memory_limit: MemoryLimit::Percent(80),
            workers: None,
            score_threads: None,
            inline_us: 200,
            partition: embergrid_core::partition::Limits::default(),
            engine: embergrid_engine::Options::default(),
            subscriber_credits: 64,
            receive_bytes: 640 << 20,
            secret: Vec::new(),
            previous_secret: None,
            administrator: FirstAdministrator::default(),
        }
    }
}

impl Options {
    /// The effective durability: `Off` without a data directory.
    pub fn durability(&self) -> Durability {
        if self.data_dir.is_some() { self.durability } else { Durability::Off }
    }

    /// The number of workers on a machine with so many cores.
    ///
    /// Each worker sends its own messages to the backups, and a message costs as much as a dozen rows. So a
    /// node of a cluster has few workers with large batches. A standalone node sends no messages.
    pub(super) fn workers(&self, cores: usize) -> usize {
        match self.workers {
            Some(workers) => workers.max(1),
            None if self.seeds.is_empty() => cores,
            None => cores.div_ceil(CORES_PER_WORKER),
        }
    }

    /// The limits of one partition, such that all `partitions` together stay within their share of the memory
    /// limit.
    pub(super) fn limits(&self, partitions: u16) -> Limits {
        let memory = self.memory_limit.bytes();
        Limits {
            node_answer_bytes: within(memory, ANSWER_PART, self.partition.node_answer_bytes),
            log_bytes: within(memory, LOG_PART * u64::from(partitions.max(1)), self.partition.log_bytes),
            ..self.partition
        }
    }

    /// The timeouts between the replicas of a partition.
    pub(super) fn timing(&self) -> Timing {
        let survey_us = u64::try_from(self.wait_for_copies.as_micros()).unwrap_or(u64::MAX);
        Timing { failure_us: self.failure_timeout_us(), survey_us, ..Timing::default() }
    }

    /// The timeouts of the supervisor, which detects failed nodes and grants a lease to a partition's only
    /// replica. A long lease costs nothing while that replica's node is alive, and outlasts a brief CPU stall
    /// of the node or of the control leader. `grant_us` is the same lease as the leader counts it, with a
    /// margin for clock drift.
    pub(super) fn supervision(&self) -> Settings {
        Settings {
            failure_timeout_us: self.failure_timeout_us(),
            lease_us: 2_000_000,
            grant_us: 2_150_000,
            ..Settings::default()
        }
    }

    fn failure_timeout_us(&self) -> u64 {
        u64::try_from(self.failure_timeout.as_micros()).unwrap_or(u64::MAX)
    }

    /// The options of the control group on this node.
    pub(super) fn control(&self, net: Option<&Net>, found: Option<Inventory>) -> control::Options {
        let listening = net.map_or_else(|| self.peer_listen.clone(), |net| net.listening_at().to_string());
        control::Options {
            partition_count: self.partition_count,
            backup_count: self.backup_count,
            min_in_sync: self.min_in_sync,
            expect: self.expect,
            has_seeds: !self.seeds.is_empty(),
            name: self.name.clone(),
            zone: self.zone.clone(),
            connectors: self.connectors.clone(),
            address: self.advertise.clone(),
            peer_address: self.peer_advertise.clone().unwrap_or(listening),
            durability: self.durability(),
            found,
            wait_for_copies: self.wait_for_copies,
            dead_after: control::DEAD_AFTER,
            waiting: self.waiting.clone(),
            admission: control::Admission::new(|catalog, command| binding::admit(catalog, command).map(drop)),
            administrator: self.administrator.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_a_cluster_has_one_worker_for_every_eight_cores() {
        let workers = |options: &Options| [1, 2, 8, 9, 64].map(|cores| options.workers(cores));

        let standalone = Options::default();
        assert_eq!(workers(&standalone), [1, 2, 8, 9, 64]);

        let member = Options { seeds: vec!["other:7701".to_owned()], ..standalone };
        assert_eq!(workers(&member), [1, 1, 1, 2, 8]);
        assert_eq!(workers(&Options { workers: Some(3), ..member }), [3; 5]);
    }
}
