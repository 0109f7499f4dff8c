//! The causes for which the grid removes a row by itself.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cause of a removal that nobody has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RemovalCause {
    /// The row has reached its time to live, or its map's `max_idle`.
    Expired,
    /// The row was in a cache, and a node needed its memory.
    Evicted,
}

impl RemovalCause {
    /// The name in JSON, in files and in the headers of records.
    pub fn name(self) -> &'static str {
        match self {
            RemovalCause::Expired => "expired",
            RemovalCause::Evicted => "evicted",
        }
    }
}
