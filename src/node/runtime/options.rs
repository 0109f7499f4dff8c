//! What a node can be told.

use std::{path::PathBuf, time::Duration};

use super::memory::{MemoryLimit, within};
use crate::{
    control::{self, FirstAdministrator},
    net::Net,
};
use embergrid_core::catalog::{Durability, Inventory};
use embergrid_core::{
    binding,
    catalog::{DEFAULT_BACKUP_COUNT, DEFAULT_MIN_IN_SYNC, supervisor::Settings},
    partition::{Limits, Timing},
};

// The parts of the memory limit that partitions may take beside their rows: one in so many.
const LOG_PART: u64 = 8;
const ANSWER_PART: u64 = 16;

/// How a node runs.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where rows, definitions, models and the node's identity are kept; none: nowhere, they go with the process.
    pub data_dir: Option<PathBuf>,
    /// What an acknowledgement means for the data folder, if there is one.
    pub durability: Durability,
    /// How long the log is kept on disk for subscriptions that resume.
    pub retain: Duration,
    /// The bytes of it that are kept for them at most.
    pub retain_bytes: u64,
    /// How long a restarted node waits for silent nodes that may have a newer copy of the metadata, or of a partition.
    pub wait_for_copies: Duration,
    /// What people call the node; none: a name from its id.
    pub name: Option<String>,
    /// Its zone: a group of nodes that may fail together.
    pub zone: Option<String>,
    /// Where clients reach it, as told to them.
    pub advertise: String,
    /// Where it listens for peers, if it has a secret.
    pub peer_listen: String,
    /// Where peers reach it, as told to them; none: where it listens for them.
    pub peer_advertise: Option<String>,
    /// Where other nodes of the cluster may be found.
    pub seeds: Vec<String>,
    /// How many nodes found a cluster together; one, if none is given and there are no seeds.
    pub expect: Option<u32>,
    /// How many partitions a cluster is founded with.
    pub partition_count: u16,
    /// Copies of a partition beside its primary, in a cluster that is founded.
    pub backup_count: u8,
    /// Replicas that must have a write before it is acknowledged, the primary included, in a cluster that is founded.
    pub min_in_sync: u8,
    /// A node that is silent for so long is taken to be down, and others take over. What is shorter finds dead nodes sooner,
    /// and takes more that are only slow for dead.
    pub failure_timeout: Duration,
    /// How long the cluster waits for this node after an orderly stop, if it keeps rows on disk. Zero: the node is drained.
    pub restart_wait: Duration,
    /// Whether the startup check waits until partitions have all their copies.
    pub hold_rollout: bool,
    /// The memory beyond which the node takes no more rows.
    pub memory_limit: MemoryLimit,
    /// How many workers share the partitions; none: as many as there are cores.
    pub workers: Option<usize>,
    /// Threads of the score pool, for batches too dear to run between other operations; none: one less than
    /// there are cores, at least one.
    pub score_threads: Option<usize>,
    /// A batch expected to take longer than this goes to the score pool.
    pub inline_us: u64,
    /// What one partition may hold on to.
    pub partition: embergrid_core::partition::Limits,
    /// Which model files are taken, and who computes.
    pub engine: embergrid_engine::Options,
    /// What may wait of each partition for one subscriber, in credits: see `feed::Event::cost`.
    pub subscriber_credits: u32,
    /// How many bytes may be on their way in at the same time: uploads of models and bodies of requests.
    pub receive_bytes: usize,
    /// The cluster's secret, by which its nodes know each other.
    pub secret: Vec<u8>,
    /// The one before, while some nodes may still have it alone.
    pub previous_secret: Option<Vec<u8>>,
    /// Who manages the users of a cluster that is founded.
    pub administrator: FirstAdministrator,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            data_dir: None,
            durability: Durability::Async,
            retain: Duration::from_secs(3_600),
            retain_bytes: 1 << 30,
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
    /// What an acknowledgement means at this node.
    pub fn durability(&self) -> Durability {
        if self.data_dir.is_some() { self.durability } else { Durability::Off }
    }

    /// The limits of each of so many partitions: together they keep to their parts of the memory limit.
    pub(super) fn limits(&self, partitions: u16) -> Limits {
        let memory = self.memory_limit.bytes();
        Limits {
            node_answer_bytes: within(memory, ANSWER_PART, self.partition.node_answer_bytes),
            log_bytes: within(memory, LOG_PART * u64::from(partitions.max(1)), self.partition.log_bytes),
            ..self.partition
        }
    }

    /// How patient the replicas of a partition are with each other.
    pub(super) fn timing(&self) -> Timing {
        let survey_us = u64::try_from(self.wait_for_copies.as_micros()).unwrap_or(u64::MAX);
        Timing { failure_us: self.failure_timeout_us(), survey_us, ..Timing::default() }
    }

    /// How patient the supervisor is. A sole holder's lease costs nothing while its node lives, and outlasts a moment in
    /// which neither it nor the control leader gets a processor.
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

    /// What the control group of this node needs.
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
            address: self.advertise.clone(),
            peer_address: self.peer_advertise.clone().unwrap_or(listening),
            durability: self.durability(),
            found,
            wait_for_copies: self.wait_for_copies,
            dead_after: control::DEAD_AFTER,
            admission: control::Admission::new(|catalog, command| binding::admit(catalog, command).map(drop)),
            administrator: self.administrator.clone(),
        }
    }
}
