//! The requests and replies of the calls that bring rows back from a map's archive, and that deal with the
//! labels which are queued for such rows.
//!
//! `table.rs` gives each request its reply, its grants and its HTTP route.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Brings rows back from the map's archive into memory, and applies the queued labels.
///
/// It returns when all that was queued before the call is applied or has failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Recall {
    /// The map's name.
    pub map: String,
    /// Up to 1,000 rows to bring back, for up to an hour. A key may lack its affinity.
    #[serde(default)]
    pub keys: Vec<RowKey>,
    /// Tries the failed labels again: those of `keys`, or else all. It takes the grant `write` too.
    #[serde(default)]
    pub retry: bool,
}

/// The key of a row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RowKey {
    /// The key as text: the digits of an integer, or bytes in base64.
    pub key: String,
    /// The row's affinity, if the map has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<String>,
}

/// The result of a recall.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Recalled {
    /// The labels that were applied during the call. Those that the cluster had applied by itself are not
    /// counted.
    pub applied: u64,
    /// The labels that have failed, now or earlier, and were not discarded.
    pub failed: u64,
    /// The complete keys of the requested rows that are in memory now.
    pub found: Vec<RowKey>,
    /// The requested keys that are neither in memory nor in the archive.
    pub not_found: Vec<RowKey>,
}

/// Lists the queued labels that could not be applied.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListFailedLabels {
    /// The map's name.
    pub map: String,
}

/// The queued labels of a map.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FailedLabels {
    /// The number of labels that wait for a recall.
    pub waiting: u64,
    /// The number of labels that have failed. In a map that no longer has an archive, all have.
    pub failed: u64,
    /// Up to 10,000 of those, or about 2 MiB, sorted by the time at which they were queued.
    pub labels: Vec<FailedLabel>,
}

/// A queued label that could not be applied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FailedLabel {
    /// The key of its row as text.
    pub key: String,
    /// The affinity of its row, if the map has one.
    pub affinity: Option<String>,
    /// The columns that it sets, with their values.
    pub values: serde_json::Map<String, serde_json::Value>,
    /// The time at which it was queued, in RFC 3339.
    pub queued_at: String,
    /// The reason why it was not applied.
    pub reason: String,
}

/// Removes queued labels that could not be applied. Labels that wait for a recall stay.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiscardFailedLabels {
    /// The map's name.
    pub map: String,
    /// Up to 1,000 rows whose failed labels to remove; by default all. A key may lack its affinity.
    #[serde(default)]
    pub keys: Vec<RowKey>,
}

/// The result of discarding labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Discarded {
    /// The number of labels that were removed.
    pub discarded: u64,
}
