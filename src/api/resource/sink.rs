//! The resource kind `sink`: a connector that writes the changes of a map to an external system, its
//! *target*.
//!
//! One flat spec serves all types of targets. The *connection* that it names has the address and the type,
//! and `connector_check.rs` checks which keys fit that type.
//!
//! A sink reads the changes from the *retained log*, the recent entries that each partition keeps. An
//! *overrun* means that it has fallen behind that log.

use embergrid_base::row::duration;
use embergrid_types::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Spec, connector::ConnectorStatus};

/// Writes the changes of a map to a Kafka topic as JSON, to a PostgreSQL table, or to Parquet files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SinkSpec {
    /// The connection that it writes through.
    pub connection: String,
    /// The map that it follows.
    pub map: String,
    /// A SQL condition that selects the rows; all rows by default.
    #[serde(default, rename = "where", skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// Kafka: the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// PostgreSQL: the table, as `name` or `schema.name`. It is created if it does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// Files and S3: the directory of the Parquet files, relative to that of the connection or to the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The columns that identify a row in the target. PostgreSQL: those of a unique index, which by default
    /// is inferred from the table. Kafka: those of the record's key, by default the affinity or else the
    /// row's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Vec<String>>,
    /// Whether a new sink writes the present rows first.
    #[serde(default)]
    pub snapshot: bool,
    /// The treatment of changes to a row that satisfies the condition already.
    #[serde(default)]
    pub updates: Updates,
    /// The treatment of rows that are removed, expire, or no longer satisfy the condition.
    #[serde(default)]
    pub removals: Removals,
    /// Kafka: the delivery guarantee.
    #[serde(default)]
    pub delivery: Delivery,
    /// The reaction when changes have left the retained log before the sink has read them.
    #[serde(default)]
    pub on_overrun: OnOverrun,
    /// Parquet: the longest time for which rows wait for their file: `5m` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age: Option<String>,
}

impl Spec for SinkSpec {
    const KIND: &'static str = "sink";
    const HINTS: &'static [(&'static str, &'static str)] = &[
        ("no key `filter`", "did you mean `where`?"),
        ("expected a sequence", r#"write a list, as in `key = ["id"]`"#),
    ];
    type Status = ConnectorStatus;
}

impl SinkSpec {
    /// The topic, table or path, whichever it has.
    pub fn location(&self) -> &str {
        self.topic.as_deref().or(self.table.as_deref()).or(self.path.as_deref()).unwrap_or_default()
    }

    /// The path of the Parquet file with this number. It has 20 digits, enough for any `u64`, so that names
    /// sort as numbers do.
    pub fn file_path(&self, sequence: u64) -> String {
        format!("{}{sequence:020}.parquet", self.directory())
    }

    /// `path` in its canonical form: empty, or ending with `/`.
    pub fn directory(&self) -> String {
        let names = self.location().split('/').filter(|name| !matches!(*name, "" | "."));
        names.flat_map(|name| [name, "/"]).collect()
    }

    /// `max_age` in milliseconds.
    ///
    /// # Errors
    /// `invalid` unless it is a length of time of at most a day.
    pub fn max_age_ms(&self) -> Result<u64> {
        duration::parse(self.max_age.as_deref().unwrap_or("5m"), 1).map(i64::unsigned_abs)
    }
}

/// The treatment of changes to a row that satisfies the condition already.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Updates {
    /// They are written.
    #[default]
    Send,
    /// A row is written only when it enters the condition.
    Ignore,
}

/// The treatment of rows that leave the condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Removals {
    /// The target keeps them.
    #[default]
    Ignore,
    /// They are deleted from a table, get a tombstone in a topic, and a row with `__op = 'delete'` in a file.
    Delete,
}

/// The delivery guarantee of a Kafka sink.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Delivery {
    /// Records and position commit in one transaction: consumers with `read_committed` see each change once.
    #[default]
    ExactlyOnce,
    /// No transactions, and the lowest latency. Changes may repeat after a failure.
    AtLeastOnce,
}

/// The reaction to an overrun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnOverrun {
    /// The present rows of the partition are written, marked as a snapshot.
    #[default]
    Snapshot,
    /// The sink fails, until `connector resume --skip` or `connector reset`.
    Fail,
}
