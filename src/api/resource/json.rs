//! The spec or the status of a resource as untyped JSON, so that one reply can carry resources of any kind.

use std::{borrow::Cow, fmt};

use embergrid_types::{Error, Result};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::{RawValue, to_raw_value};

/// A JSON object as text. Unlike a `serde_json::Value`, it keeps fields in the order of the struct that
/// produced it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Json(Box<RawValue>);

impl Json {
    /// Serializes a spec or a status.
    ///
    /// # Panics
    ///
    /// If the value has no JSON form, such as a map whose keys are structs.
    pub fn of(value: &impl Serialize) -> Json {
        Json(to_raw_value(value).expect("specs and statuses have a JSON form"))
    }

    /// Deserializes the text, for example into a `serde_json::Value`.
    ///
    /// # Errors
    ///
    /// `Internal` if it does not have the shape of `T`.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        Json::parse_str(self.0.get())
    }

    /// Deserializes a text that a node has serialized. Fails like [`parse`](Self::parse).
    pub fn parse_str<T: DeserializeOwned>(text: &str) -> Result<T> {
        serde_json::from_str(text).map_err(|error| {
            Error::internal(format!("failed to read the node's reply: {error}"))
                .hint("use the same release for clients and nodes")
        })
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Json) -> bool {
        self.0.get() == other.0.get()
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.get())
    }
}

impl JsonSchema for Json {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Json".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "object" })
    }
}
