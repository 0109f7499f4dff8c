//! The table through which the gRPC and HTTP servers make administrative calls.
//!
//! Each call has its own types of request and reply. An [`Endpoint`] hides them behind JSON, so a server
//! needs no code for a particular call. The table is generated from the list of calls in `embergrid_api`.

use embergrid_api::{
    admin::{AdminCall, CallInfo},
    for_each_admin_call,
    resource::Json,
};
use embergrid_service::{Caller, Handle, Service, offload::offload};
use embergrid_types::Result;
use futures_util::{FutureExt, future::BoxFuture};
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::Fields;

/// Every call, in the order of the table.
pub static ENDPOINTS: &[Endpoint] = &for_each_admin_call!(endpoint);

/// A call with its types erased.
pub struct Endpoint {
    /// The call's row of the table.
    pub info: &'static CallInfo,
    /// Makes the JSON schema of its request.
    pub request_schema: fn(&mut SchemaGenerator) -> Schema,
    /// Makes a reference to the JSON schema of its reply.
    pub reply_schema: fn(&mut SchemaGenerator) -> Schema,
    /// Decodes a request, makes the call, and encodes the reply.
    pub call: for<'a> fn(&'a Service, &'a Caller, Fields) -> BoxFuture<'a, Result<Json>>,
}

impl Endpoint {
    /// Finds a call by its name. `invalid` if there is none.
    pub fn named(name: &str) -> Result<&'static Endpoint> {
        let found = ENDPOINTS.iter().find(|endpoint| endpoint.info.name == name);
        found.ok_or_else(|| CallInfo::unknown(name))
    }
}

const fn endpoint<C: AdminCall>() -> Endpoint
where
    Service: Handle<C>,
{
    Endpoint {
        info: &C::INFO,
        request_schema: <C as JsonSchema>::json_schema,
        reply_schema: SchemaGenerator::subschema_for::<C::Reply>,
        call: |service, caller, fields| {
            async move {
                // A large request is decoded on another thread, so that it does not block this one.
                let request: C = offload(fields.bytes(), move || fields.decode()).await?;
                Ok(Json::of(&service.call(caller, request).await?))
            }
            .boxed()
        },
    }
}
