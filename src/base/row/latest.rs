//! The checked definition of the table `[rolling.latest]` in a schema file. It asks for a second map with one
//! row for each entity (the subject of events, such as a card), which the grid keeps up to date.

use serde::{Deserialize, Serialize};

/// The column that says whether an entity has stopped sending events.
pub const SILENT: &str = "silent";

/// The definition of a *latest map*, which has the values of each entity's newest event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latest {
    /// The name of the latest map.
    pub map: String,
    /// The columns that it copies. The first is that of the event time.
    pub columns: Vec<String>,
    /// The time without an event after which [`SILENT`] turns true, in milliseconds. Without it, the map
    /// lacks that column.
    pub silent_after_ms: Option<u64>,
    /// The time without an event after which the row expires, in milliseconds. It is above `silent_after_ms`.
    pub forget_after_ms: Option<u64>,
}
