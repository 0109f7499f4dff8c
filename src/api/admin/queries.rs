//! The requests of the administrative calls that list and cancel running queries. `table.rs` gives each its
//! reply, its grants and its HTTP route.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The running queries of the caller, on all nodes. With the grant `operate`: those of all users.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListQueries {}

/// Ends a running query. Its client gets the error `conflict`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelQuery {
    /// The query's id.
    pub query: String,
}
