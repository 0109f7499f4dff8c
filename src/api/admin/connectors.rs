//! Calls on sources and sinks. [`Apply`](super::Apply) creates them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resource::source::Start;

/// The sources and then the sinks that the caller may see, with state, rate and lag.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListConnectors {}

/// The spec and the live status of a source or a sink.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetConnector {
    /// The connector's name.
    pub connector: String,
}

/// Stops a source or a sink until it is resumed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PauseConnector {
    /// The connector's name.
    pub connector: String,
}

/// Lets a paused or failed connector continue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResumeConnector {
    /// The connector's name.
    pub connector: String,
    /// Gives up the records that are missing.
    #[serde(default)]
    pub skip: bool,
}

/// Forgets the position of a connector, and starts it again at another.
///
/// It waits up to 15 s until the connector has found the position; if it has not, its status has a warning.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetConnector {
    /// The connector's name.
    pub connector: String,
    /// `earliest`, `latest`, or an RFC 3339 time.
    #[schemars(with = "String")]
    pub to: Start,
    /// Also if events may then count twice in rolling features.
    #[serde(default)]
    pub force: bool,
}
