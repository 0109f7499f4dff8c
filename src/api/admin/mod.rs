//! Administrative calls: all requests that are neither about rows nor streams of files.
//!
//! A call is a request struct and a row of the table in `table.rs`. Its gRPC and HTTP forms, its OpenAPI
//! description, the check of its grants, its audit record and the retries of clients follow from those. The
//! doc comments of requests and replies become the reference, so they are written for users.

mod archives;
mod bindings;
mod changes;
mod cluster;
mod connectors;
mod jobs;
mod queries;
mod recall;
mod resources;
mod review;
mod security;
mod table;

use std::fmt;

use embergrid_types::{Error, Result, nearest, shown_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use self::{
    archives::*, bindings::*, changes::*, cluster::*, connectors::*, jobs::*, queries::*, recall::*,
    resources::*, review::*, security::*, table::CALLS,
};

/// The request of an administrative call.
pub trait AdminCall: Serialize + DeserializeOwned + JsonSchema + Send + 'static {
    /// The reply to a call that succeeds.
    type Reply: Serialize + DeserializeOwned + JsonSchema + Send;
    /// The call's row of the table.
    const INFO: CallInfo;

    /// The name or id of what the call is about, for its grants and its audit record.
    fn subject(&self) -> String {
        "cluster".to_owned()
    }
}

/// A row of the table of calls.
#[derive(Clone, Copy, Debug)]
pub struct CallInfo {
    /// The name of the request, such as `PauseJob`.
    pub name: &'static str,
    /// The name in the audit log, such as `Admin/PauseJob`.
    pub audit_name: &'static str,
    /// The field that holds the [subject](AdminCall::subject); empty if that is the cluster.
    pub subject: &'static str,
    /// Whether the call changes anything.
    pub effect: Effect,
    /// The grants that every request takes. Some options take more.
    pub access: Access,
    /// The HTTP method.
    pub method: &'static str,
    /// The HTTP path, with fields of the request in braces.
    pub path: &'static str,
    /// The HTTP status of a success. An empty reply has 204.
    pub status: u16,
}

impl CallInfo {
    /// Finds a call by its name.
    ///
    /// # Errors
    /// `invalid` if there is none.
    pub fn named(name: &str) -> Result<&'static CallInfo> {
        CALLS.iter().find(|call| call.name == name).ok_or_else(|| CallInfo::unknown(name))
    }

    /// The error for a name that is not in the table.
    pub fn unknown(name: &str) -> Error {
        let error = Error::invalid(format!("there is no call `{}`", shown_name(name)));
        match nearest(name, CALLS.iter().map(|call| call.name)) {
            Some(similar) => error.hint(format!("did you mean `{similar}`?")),
            None => error.hint("the calls are the operations with the tag `Admin` in /openapi.json"),
        }
    }
}

/// The effect of a call. It decides whether a client repeats the call when the outcome is unknown, and
/// whether a success is audited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No change: repeated, and not audited.
    Read,
    /// A change that may be made twice: repeated and audited.
    Idempotent,
    /// A change that must not be made twice: audited.
    Once,
}

/// The grants (permissions) that the caller needs on the subject of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// None beyond a valid token.
    Any,
    /// `monitor`.
    Monitor,
    /// `operate`.
    Operate,
    /// `deploy` on the model.
    Deploy,
    /// `code` on the processor.
    Code,
    /// All of these on the map.
    Map(&'static [MapGrant]),
    /// All of these on the map of the binding.
    Binding(&'static [MapGrant]),
    /// All of these on the map of the job.
    Job(&'static [MapGrant]),
    /// The grants depend on the kind of each resource. The handler checks them.
    ByKind,
    /// The handler checks the grants itself. The text describes them for the reference.
    ByHandler(&'static str),
}

/// A grant on a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MapGrant {
    /// `admin`.
    Admin,
    /// `read`.
    Read,
    /// `read` and `write`.
    Update,
    /// `label`, or `read` and `write`.
    Label,
    /// `admin`; or `rules`, for which the handler checks that only rules change.
    Rules,
}

/// The grants as the reference names them.
impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |grant: &MapGrant| match grant {
            MapGrant::Admin => "admin",
            MapGrant::Read => "read",
            MapGrant::Update => "read and write",
            MapGrant::Label => "label, or read and write",
            MapGrant::Rules => "admin (or rules, if only rules change)",
        };

        match self {
            Access::Any => f.write_str("any"),
            Access::Monitor => f.write_str("monitor"),
            Access::Operate => f.write_str("operate"),
            Access::Deploy => f.write_str("deploy"),
            Access::Code => f.write_str("code"),
            Access::Map(grants) | Access::Binding(grants) | Access::Job(grants) => {
                let names: Vec<_> = grants.iter().map(name).collect();
                f.write_str(&names.join(" and "))
            }
            Access::ByKind => f.write_str("by kind"),
            Access::ByHandler(grants) => f.write_str(grants),
        }
    }
}

/// The reply of a call that has nothing to report.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Done {}
