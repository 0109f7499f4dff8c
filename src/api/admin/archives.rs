//! The call for the archive of a map.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Waits until the archive of a map has all writes so far, and returns its status.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlushArchive {
    /// The map's name.
    pub map: String,
    /// If true, this cluster first takes the archive over, as it must after a restore. A cluster that has
    /// written the archive until now stops doing so.
    #[serde(default, rename = "continue")]
    pub continues: bool,
    /// The path of a damaged or missing file, as an error has named it. The archive gives up its rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discard: Option<String>,
}
