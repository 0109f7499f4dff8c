//! The status that sources and sinks share, and the actions by which users change their state.
//!
//! Both are *connectors*: a source reads an external system into a map, and a sink writes a map's changes to
//! one. A *split* is an ordered part of a source's input, such as a file, and a *dead letter* is a record
//! that a connector has given up. The status begins with what the cluster's metadata says, and the tasks on
//! the nodes add their counts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    source::Start,
    warning::{Warning, WarningKind},
};

/// The status of a source or a sink. Counts are the sums of the nodes that are up, each since the node
/// started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorStatus {
    /// The state of the source or sink.
    pub state: ConnectorState,
    /// The cause of a failure or retry, and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The map that holds the dead letters: records that could not be written.
    pub dead_letter_map: String,
    /// The number of dead letters, if they can be counted at the moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<u64>,
    /// The nodes that run the source or sink.
    pub nodes: Vec<String>,
    /// The number of records written.
    pub records: u64,
    /// The throughput over the last five seconds.
    pub records_per_second: f64,
    /// The number of records that were skipped because they had already been read.
    pub repeats: u64,
    /// The number of records that did not match a source's `where`.
    pub filtered: u64,
    /// The number of tombstones, deletes and updates that matched no row.
    pub unmatched: u64,
    /// The number of records whose labels a source has queued for rows of the map's archive.
    pub queued: u64,
    /// The number of deletes, tombstones and truncations that a source ignored, for example in an event map.
    pub ignored: u64,
    /// The number of records that differed from an event already stored under their key. Only their labels
    /// were written.
    pub differing: u64,
    /// The number of times that a sink fell so far behind that it missed changes.
    pub overruns: u64,
    /// The backlog that remains to be written.
    pub lag: ConnectorLag,
    /// The number of inputs, such as Kafka partitions or files, that a source has open.
    pub splits: usize,
    /// Problems that need your attention.
    pub warnings: Vec<String>,
    /// A code for each entry of `warnings`, such as `late_events`.
    pub warning_kinds: Vec<WarningKind>,
}

impl ConnectorStatus {
    /// The status as the catalog knows it, without the observations of tasks.
    pub fn new(state: ConnectorState, error: Option<String>, dead_letter_map: String) -> Self {
        ConnectorStatus {
            state,
            error,
            dead_letter_map,
            dead_letters: None,
            nodes: Vec::new(),
            records: 0,
            records_per_second: 0.0,
            repeats: 0,
            filtered: 0,
            unmatched: 0,
            queued: 0,
            ignored: 0,
            differing: 0,
            overruns: 0,
            lag: ConnectorLag::default(),
            splits: 0,
            warnings: Vec::new(),
            warning_kinds: Vec::new(),
        }
    }

    /// Adds a warning, unless another task has reported the same.
    pub fn warn(&mut self, Warning { kind, text }: Warning) {
        if !self.warnings.contains(&text) {
            self.warnings.push(text);
            self.warning_kinds.push(kind);
        }
    }
}

/// The distance between a connector and the end of its input. A measure is null where the system cannot tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorLag {
    /// The backlog in records.
    pub records: Option<u64>,
    /// The backlog in bytes.
    pub bytes: Option<u64>,
    /// The age of the oldest record in the backlog, or 0 if there is none.
    pub seconds: Option<f64>,
    /// The size of the write-ahead log that PostgreSQL retains for the replication slot.
    pub wal_bytes: Option<u64>,
}

/// A user's change of the state of a source or a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectorAction {
    /// Stops it until it is resumed.
    Pause,
    /// Lets a paused or failed connector continue.
    Resume {
        /// Gives up the records that are missing.
        skip: bool,
    },
    /// Forgets its position, and starts it again.
    Reset {
        /// The new position.
        to: Start,
        /// Also if events may then count twice in rolling features.
        force: bool,
    },
    /// Sends its dead letters again.
    Retry {
        /// Also those that may be outdated.
        force: bool,
    },
}

/// The state of a source or a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConnectorState {
    /// The connector is looking for its start position.
    Starting,
    /// The connector is running.
    Running,
    /// The connector has hit an error and is retrying.
    Retrying,
    /// A user has paused the connector.
    Paused,
    /// The connector has stopped until you run `connector resume` or `connector reset`.
    Failed,
}

impl ConnectorState {
    /// Every state.
    pub const ALL: [Self; 5] = [Self::Starting, Self::Running, Self::Retrying, Self::Paused, Self::Failed];

    /// Its name in lower case, as in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Paused => "paused",
            Self::Failed => "failed",
        }
    }
}
