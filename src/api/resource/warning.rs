//! The warnings in the status of a source or a sink.
//!
//! These connectors move records between a map and an external system. Each warning has a text for people,
//! and a kind from a fixed list, by which metrics and alerts tell them apart.
//!
//! A *split* is an ordered part of a source's input, such as a file, and a *dead letter* is a record that a
//! connector has given up.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A condition that does not stop a connector, but needs attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Warning {
    /// The warning's kind, which is also a label of the metric `embergrid_connector_warnings`.
    pub kind: WarningKind,
    /// The condition, with the remedy. It never quotes a record.
    pub text: String,
}

impl Warning {
    /// A warning of a kind.
    pub fn new(kind: WarningKind, text: impl Into<String>) -> Self {
        Warning { kind, text: text.into() }
    }
}

/// The kind of a connector's warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WarningKind {
    /// No record has had a field that the source reads.
    FieldMissing,
    /// A field used to have values, and is now absent or null.
    FieldStopped,
    /// Times in January 1970 suggest a wrong unit.
    TimeUnit,
    /// The source's `where` has dropped all of many records.
    AllFiltered,
    /// Most removals match no row.
    UnmatchedRemovals,
    /// The keys of records, by which tombstones remove, are not those of their rows.
    KeyMismatch,
    /// Different records have the same key, and count as one event.
    KeyCollapses,
    /// Records differ from their stored events in a column that is no label.
    FixedColumn,
    /// Rows were skipped, because they cannot be told from expired ones.
    SkippedRows,
    /// A snapshot has true labels without a time, which no window counts.
    UndatedLabels,
    /// Most records become dead letters.
    DeadLetters,

    /// Events came too late to get rolling features.
    LateEvents,
    /// Many events came after newer ones of their entity, whose windows lack them.
    UnorderedEvents,
    /// An entity arrives in several splits that are not merged by time.
    ScatteredEntity,
    /// The merge by time waits for a split.
    IdleSplit,

    /// No file matches the source's `path`.
    NoFiles,
    /// A file ends within a record.
    IncompleteRecord,
    /// A file cannot be read, and is passed over.
    BadFile,
    /// A file has changed after it was read.
    RewrittenFile,
    /// A file equals an earlier one, or begins like it.
    DuplicateFile,
    /// A file was truncated or removed before it was read to its end.
    LostRecords,
    /// Files wait, since the source has as many open splits as it may.
    TooManyFiles,

    /// A publication, a replica identity or a setting of PostgreSQL does not fit the source.
    ReplicationSetup,
    /// The map may differ from its table.
    StaleRows,

    /// A sink's table lacks columns of the map.
    OmittedColumn,
    /// A column of a sink's table rounds its values.
    RoundedColumn,
    /// The key of a sink's target lacks the affinity, so it may have the wrong version of a row.
    MovedRows,
    /// A trigger may divert the rows of a sink's table to its children.
    DivertedRows,
    /// Compaction of a sink's topic will drop rows.
    CompactedTopic,
    /// A sink cannot read some partitions of its map.
    StalledPartitions,

    /// A node did not report, so the figures may be incomplete.
    NoReport,
    /// No node can run the connector.
    NoNode,
    /// The connector has not found its first position, or waits for a sink to find one.
    NoPosition,
}

/// The kind's name, as in JSON.
impl fmt::Display for WarningKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
