//! Structured details of errors, so that no code has to parse a message.

use serde::{Deserialize, Serialize};

use super::NodeId;

/// The facts behind an [`Error`](super::Error) that other code acts on. They reveal no more than its message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorDetail {
    /// A name is unknown.
    Unknown {
        /// The kind of resource, or another noun such as `alias`.
        kind: String,
        /// The name, cut as in the message.
        name: String,
    },
    /// A resource cannot be removed, because another refers to it.
    Referenced {
        /// The resource's kind.
        kind: String,
        /// Its name.
        name: String,
        /// The version of a model, if only that was to be removed.
        version: Option<u32>,
        /// The kind of the other resource.
        referrer: String,
    },
    /// This node has reached its memory limit.
    FullNode(NodeId),
    /// The column of this name has a type that the model's input does not take.
    ColumnType(String),
    /// A model's output differs from the expected tensor.
    Mismatch {
        /// The flat index of the first element that differs.
        element: u64,
        /// The value that the model gave, as text.
        given: String,
    },
    /// The reference rows of a deployment are at fault, and not its model.
    Reference {},
    /// A batch was rejected whole because of its element at this index.
    Element(usize),
    /// The map of this name has reached its `max_memory`.
    FullMap(String),
    /// The request waits for a second approver, as the pending change of this number.
    Held(u32),
    /// A change of the map of this name does not fit the lookup of another map.
    LookedUp(String),
}
