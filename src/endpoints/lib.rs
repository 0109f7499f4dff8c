//! The administrative calls of the service, as boxed futures for the gRPC and HTTP servers.
//!
//! The body of an `async fn` is compiled in the crate that polls it. Boxing the handlers here keeps them out
//! of the server, which is optimised for speed, while the profile `release` optimises this crate for size.

// The futures of the service nest deeper than the default limit.
#![recursion_limit = "256"]

mod fields;
mod table;
mod typed;

pub use self::{
    fields::Fields,
    table::{ENDPOINTS, Endpoint},
    typed::{apply, delete, deploy, get, list},
};
