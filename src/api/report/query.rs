//! The queries that are running: the replies to the calls `ListQueries` and `CancelQuery`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The running queries of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueryList {
    /// Oldest first; at most 100 of each node.
    pub queries: Vec<RunningQuery>,
    /// The nodes whose queries are left out, or some of them, one sentence each.
    pub warnings: Vec<String>,
}

/// A query that has begun, and whose last rows have not been sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RunningQuery {
    /// Its id: 16 hexadecimal digits.
    pub query: String,
    /// The name of the node that was asked.
    pub node: String,
    /// Null if the cluster has no users.
    pub user: Option<String>,
    /// The map that it reads.
    pub map: String,
    /// The form of its result.
    pub kind: QueryKind,
    /// The statement or the condition, with `?` for its literals, up to 1,000 characters. Empty for all rows.
    pub text: String,
    /// The time since it began.
    pub seconds: f64,
    /// The number of partitions that it has read to their end.
    pub partitions_done: u32,
    /// The number of partitions that it has to read.
    pub partitions: u32,
}

/// The form of a query's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum QueryKind {
    /// The result of a statement.
    Select,
    /// The stored rows that satisfy a condition, or their keys.
    Rows,
    /// The number of such rows.
    Count,
    /// The features of entities at given times.
    Features,
}

impl fmt::Display for QueryKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            QueryKind::Select => "select",
            QueryKind::Rows => "rows",
            QueryKind::Count => "count",
            QueryKind::Features => "features",
        })
    }
}
