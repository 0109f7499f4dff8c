//! The report of an erasure: the job that removes the data of some entities, such as a card, from a map.
//!
//! It removes their rows, their *window states* (the summaries behind rolling features) and the copies of
//! their values in other rows. The report is part of the job's status, and also lists the places that the
//! user must clean.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What an erasure has done, and what it cannot reach. Its job is done when no node has the erased data in
/// its log any more.
///
/// Without the grant `read` on the map, it is empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Erasure {
    /// The kinds of the erased entities, such as `card`.
    pub entities: Vec<String>,
    /// The counts of the stages that have ended.
    pub counts: Option<ErasureCounts>,
    /// The places that may still have data of the entities, by the present definitions.
    pub unreached: Vec<Unreached>,
}

/// The counts of an erasure. Work that a failover or a pause has interrupted is not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErasureCounts {
    /// Rows that were removed.
    pub rows: u64,
    /// Window states that were dropped, or have lost values.
    pub window_states: u64,
    /// Other rows that have lost copies.
    pub copies: u64,
    /// Rows of the archive's files that were removed, or have lost copies.
    pub archived_rows: u64,
    /// Rows of the entities that were written during the job, and stay.
    pub later_rows: u64,
}

/// A place that an erasure cannot reach.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Unreached {
    /// The kind of place.
    pub kind: UnreachedKind,
    /// The place's name; null if it has none, and for a map that the caller may not read.
    pub name: Option<String>,
    /// What it may have, and what to do.
    pub note: String,
}

/// The kind of a place that an erasure cannot reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UnreachedKind {
    /// The window states of another kind of entity.
    Windows,
    /// Values that were counted while the erased kind of entity had no windows.
    UntracedValues,
    /// The target of a sink.
    Sink,
    /// The upstream of a source.
    Source,
    /// A map of dead letters.
    DeadLetters,
    /// A map that copies columns by a lookup.
    Lookup,
    /// A map that has the same rows, because `restore --as` has made one of the two from the other.
    Copy,
    /// Old versions and copies of the files of the map's archive, and the files of its earlier archives.
    Archive,
    /// The drift reference of a binding.
    DriftReference,
    /// The record of another job.
    Job,
    /// Literals in definitions, and errors in the nodes' logs.
    Texts,
    /// Backups and exports.
    Backups,
}
