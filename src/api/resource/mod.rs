//! Resources: the objects that users define, such as maps and bindings.
//!
//! A [`Resource`] has a kind, a name, a spec (what the user declares) and a status (what the cluster
//! reports). Each kind has one serde struct for its [`Spec`] and one for its status. Files, JSON, the OpenAPI
//! description and the reference page are derived from those structs, so their doc comments are written for
//! users.

mod applied;
pub mod archive;
pub mod backup;
pub mod binding;
pub mod cadence;
pub mod connection;
mod connection_scope;
pub mod connector;
mod connector_check;
pub mod context;
pub mod decision;
mod diff;
mod expressions;
pub mod feature;
mod file;
pub mod grant;
mod json;
pub mod latest;
pub mod map;
pub mod model;
mod print;
pub mod processor;
pub mod provider;
pub mod reasons;
pub mod rolling;
pub mod rollout;
pub mod sink;
pub mod source;
mod tree;
pub mod user;
pub mod verify;
pub mod version;
pub mod warning;

use embergrid_types::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use self::{
    applied::{Applied, Outcome},
    diff::diff,
    file::{Declaration, Named, ResourceFile, SpecError, Syntax, Target, declarations, unknown_kind},
    json::Json,
    print::{toml_document, toml_file, toml_section},
};

/// The spec of one kind of resource. It denies unknown fields, and omits those that are `None`.
pub trait Spec: Serialize + DeserializeOwned + JsonSchema {
    /// The name of the kind, as in `[KIND.NAME]`.
    const KIND: &'static str;
    /// The key that holds the name in a shorthand file, which is the spec of one resource. `None` if the kind
    /// has no such files.
    const NAME_KEY: Option<&'static str> = None;
    /// Hints for common mistakes, as pairs: if the parser's error contains the first text, the second becomes
    /// its hint.
    const HINTS: &'static [(&'static str, &'static str)] = &[];
    /// The state that the cluster reports beside the spec.
    type Status: Serialize + DeserializeOwned + JsonSchema;

    /// Deserializes the spec of a declaration.
    ///
    /// # Errors
    ///
    /// `Invalid`, with file and line.
    fn from_declaration(declaration: &Declaration<'_>) -> Result<Self> {
        declaration.deserialize(None)
    }
}

/// A map, a model, a binding, a user or another object that users define.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Resource")]
pub struct Resource<S = Json, T = Json> {
    /// The kind, such as `map`.
    pub kind: String,
    /// The name, which is unique within the kind.
    pub name: String,
    /// The definition.
    pub spec: S,
    /// The state that the cluster reports. Apply ignores it.
    pub status: T,
}

/// A resource whose kind is known at compile time.
pub type Typed<S> = Resource<S, <S as Spec>::Status>;

impl Resource {
    /// Parses spec and status.
    ///
    /// # Errors
    ///
    /// `Internal` if the resource is of another kind, or has fields that this release does not know.
    pub fn typed<S: Spec>(self) -> Result<Typed<S>> {
        Ok(Resource {
            spec: self.spec.parse()?,
            status: self.status.parse()?,
            kind: self.kind,
            name: self.name,
        })
    }
}
