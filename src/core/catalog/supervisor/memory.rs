//! The memory of a node, as its heartbeats tell the others.

use serde::{Deserialize, Serialize};

/// What a node uses of its memory limit, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryUse {
    /// What it uses.
    pub used: u64,
    /// What it may use; none if it has no limit.
    pub limit: Option<u64>,
    /// What there is room for.
    pub headroom: Headroom,
    /// What its rows take on disk.
    pub disk: DiskUse,
}

/// What a node's log and snapshots take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Their bytes.
    pub used: u64,
    /// The disk is full or has failed: writes of rows are refused.
    pub is_full: bool,
}

/// What a node has room for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Headroom {
    /// More rows and more replicas.
    #[default]
    Replicas,
    /// More rows in the replicas that it has.
    Rows,
    /// Neither. It goes on to apply what is committed, and its primaries refuse writes that add bytes.
    Full,
}

impl Headroom {
    /// The name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Headroom::Replicas => "replicas",
            Headroom::Rows => "rows",
            Headroom::Full => "nothing",
        }
    }
}

impl MemoryUse {
    /// Whether there is no room for more rows.
    pub fn is_full(&self) -> bool {
        self.headroom == Headroom::Full
    }

    /// The bytes by which the rows may grow until memory is measured again; none if they may not. A row of few bytes takes
    /// twice as many.
    pub fn row_budget(&self) -> Option<u64> {
        match self.limit {
            _ if self.is_full() => None,
            Some(limit) => Some(limit.saturating_sub(self.used) / 2),
            None => Some(u64::MAX),
        }
    }
}
