//! openraft's types and settings, as they are used by the control group, which replicates the cluster's
//! metadata.

use std::{io::Cursor, sync::Arc};

use embergrid_catalog::{Response, Submission};
use embergrid_types::{Error, Result};
use openraft::{BasicNode, Config, SnapshotPolicy};

/// The result of applying an entry; `None` for openraft's own entries.
pub(super) type Answer = Option<Result<Response>>;

openraft::declare_raft_types!(
    pub(super) Types:
        D = Submission,
        R = Answer,
        NodeId = u64,
        Node = BasicNode,
);

pub(super) type Entry = openraft::Entry<Types>;
pub(super) type LogId = openraft::LogId<u64>;
pub(super) type Vote = openraft::Vote<u64>;
pub(super) type StoredMembership = openraft::StoredMembership<u64, BasicNode>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<u64, BasicNode>;
pub(super) type Snapshot = openraft::Snapshot<Types>;
pub(super) type StorageError = openraft::StorageError<u64>;
pub(super) type Metrics = openraft::RaftMetrics<u64, BasicNode>;
pub(super) type Raft = openraft::Raft<Types>;

/// The number of entries between snapshots, and of entries retained before the latest one.
const SNAPSHOT_ENTRIES: u64 = 1000;
/// The size of a snapshot chunk.
const SNAPSHOT_PART_BYTES: u64 = 1 << 20;
/// The timeout for one chunk. For the last chunk, it includes writing the snapshot to disk.
const SNAPSHOT_PART_MS: u64 = 10_000;

/// The interval of heartbeats.
pub(super) const HEARTBEAT_MS: u64 = 100;
/// The timeout of a heartbeat, which openraft takes from `heartbeat_interval`. A heartbeat that times out
/// counts on neither side, so a shorter timeout would depose a leader that is only busy.
const HEARTBEAT_TIMEOUT_MS: u64 = 250;

/// The settings of openraft. Its leader lease is `election_timeout_max`, here 300 ms, which a node with two
/// loaded cores can still sustain (see failure detection in the protocol document).
///
/// With peers, the node's own [timer](super::election_timer) starts elections and sends heartbeats, instead
/// of openraft's.
pub(super) fn config(has_peers: bool) -> Result<Arc<Config>> {
    let config = Config {
        enable_elect: !has_peers,
        cluster_name: "embergrid".into(),
        enable_heartbeat: !has_peers,
        heartbeat_interval: HEARTBEAT_TIMEOUT_MS,
        // openraft requires the election timeout to exceed the heartbeat interval.
        election_timeout_min: HEARTBEAT_TIMEOUT_MS + 1,
        election_timeout_max: 300,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        max_in_snapshot_log_to_keep: SNAPSHOT_ENTRIES,
        snapshot_max_chunk_size: SNAPSHOT_PART_BYTES,
        install_snapshot_timeout: SNAPSHOT_PART_MS,
        ..Config::default()
    };

    let config =
        config.validate().map_err(|error| Error::internal(format!("invalid Raft configuration: {error}")))?;
    Ok(Arc::new(config))
}
