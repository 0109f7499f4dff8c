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
    /// Its state.
    pub state: ConnectorState,
    /// The reason why it has failed or is retrying, with the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The map of its dead letters.
    pub dead_letter_map: String,
    /// The number of rows of that map; absent if they cannot be counted now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<u64>,
    /// The names of the nodes that run it.
    pub nodes: Vec<String>,
    /// Records committed: to the map by a source, to the target by a sink.
    pub records: u64,
    /// Records committed per second, over the last five seconds.
    pub records_per_second: f64,
    /// Records that were read again and skipped.
    pub repeats: u64,
    /// Records that a source's `where` has dropped.
    pub filtered: u64,
    /// Tombstones, deletes and updates that matched no row.
    pub unmatched: u64,
    /// Deletes, tombstones and truncations that a source has not applied, as in an event map.
    pub ignored: u64,
    /// Records that differed from their stored event in a fixed column. Only their labels were taken.
    pub differing: u64,
    /// The number of times that a sink fell behind the retained log.
    pub overruns: u64,
    /// The distance from the end of its input.
    pub lag: ConnectorLag,
    /// The number of open splits of a source.
    pub splits: usize,
    /// Conditions that need attention.
    pub warnings: Vec<String>,
    /// The kind of each warning, in the same order.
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
    /// Records that are not committed yet.
    pub records: Option<u64>,
    /// Bytes that are not committed yet.
    pub bytes: Option<u64>,
    /// The age of the oldest record that is not committed; 0 if there is none.
    pub seconds: Option<f64>,
    /// The bytes of WAL that PostgreSQL retains for the replication slot.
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
    /// It is finding its first position.
    Starting,
    /// It is running.
    Running,
    /// It cannot go on at the moment, and retries.
    Retrying,
    /// A user has paused it.
    Paused,
    /// It has stopped, and needs `connector resume` or `connector reset`.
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
