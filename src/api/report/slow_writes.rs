//! The stages of a write, and the slow write log: the reply to the call `ListSlowWrites`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The newest entries in the slow write logs of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SlowWriteList {
    /// The entries, newest first.
    pub writes: Vec<SlowWrite>,
    /// One sentence for each node whose log is left out.
    pub warnings: Vec<String>,
}

/// A write that took `server.slow_write_ms` or longer. It contains neither keys nor values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SlowWrite {
    /// The time at which it was answered, in RFC 3339.
    pub at: String,
    /// The time since then.
    pub age_seconds: f64,
    /// The name of the node that executed it, as the primary of its partition.
    pub node: String,
    /// The map that it wrote to.
    pub map: String,
    /// `put`, `remove`, `set_ttl` or `execute`.
    pub kind: String,
    /// `ok`, or the class of its error.
    pub outcome: String,
    /// The number of writes in this entry. Writes that arrive together and spend the same time in every stage
    /// share one entry, which has the partition and the request id of the first.
    pub writes: u32,
    /// The partition of its row.
    pub partition: u16,
    /// Its request id, as `SESSION-NUMBER`. Null unless it came from an SDK's session or had an idempotency
    /// key.
    pub request: Option<String>,
    /// The id of its trace, if it had a `traceparent`.
    pub trace: Option<String>,
    /// The time from its arrival to its reply.
    pub total_ms: f64,
    /// The stages in which it spent that time, in their order. Stages that took no time are left out.
    pub stages: Vec<StageTime>,
}

/// The time that a write spent in one stage.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StageTime {
    /// The stage.
    pub stage: WriteStage,
    /// The time in milliseconds.
    pub ms: f64,
}

/// A stage in which a write can wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum WriteStage {
    /// The write waits for its partition to start on it.
    #[default]
    Queue,
    /// The write waits for earlier writes to the same key.
    Lock,
    /// The write waits for its entry processor.
    Processor,
    /// The write waits for lookups and windows from other partitions.
    Context,
    /// The write waits for its models.
    Score,
    /// The write waits for earlier events of the same entity.
    Order,
    /// The write waits for the log on the primary's disk.
    Disk,
    /// The write waits for the backups, including their disks.
    Replication,
    /// The write waits for its events to reach the windows of other entities.
    Delivery,
    /// The write waits for the client's connection to take the reply.
    Reply,
}

impl WriteStage {
    /// All stages, in the order of their declaration, which is the order in which a write passes them.
    pub const ALL: [WriteStage; 10] = [
        WriteStage::Queue,
        WriteStage::Lock,
        WriteStage::Processor,
        WriteStage::Context,
        WriteStage::Score,
        WriteStage::Order,
        WriteStage::Disk,
        WriteStage::Replication,
        WriteStage::Delivery,
        WriteStage::Reply,
    ];

    /// The name that users see.
    pub fn name(self) -> &'static str {
        match self {
            WriteStage::Queue => "queue",
            WriteStage::Lock => "lock",
            WriteStage::Processor => "processor",
            WriteStage::Context => "context",
            WriteStage::Score => "score",
            WriteStage::Order => "order",
            WriteStage::Disk => "disk",
            WriteStage::Replication => "replication",
            WriteStage::Delivery => "delivery",
            WriteStage::Reply => "reply",
        }
    }
}
