//! The administrative calls whose requests or replies the protocol adapters handle as structs, and not as
//! JSON. Each function only boxes the service's future, so that its code is compiled in this crate, which is
//! optimised for size.

use embergrid_api::{
    admin::{AllApplied, Apply, Delete, Get, Leftovers, List, Resources},
    resource::Resource,
};
use embergrid_node::runtime::{Deployed, Package};
use embergrid_service::{Caller, Service};
use embergrid_types::Result;
use futures_util::{FutureExt, future::BoxFuture};

type Reply<'a, T> = BoxFuture<'a, Result<T>>;

/// Calls [`Apply`].
pub fn apply<'a>(service: &'a Service, caller: &'a Caller, request: Apply) -> Reply<'a, AllApplied> {
    service.call(caller, request).boxed()
}

/// Calls [`Get`].
pub fn get<'a>(service: &'a Service, caller: &'a Caller, request: Get) -> Reply<'a, Resource> {
    service.call(caller, request).boxed()
}

/// Calls [`List`].
pub fn list<'a>(service: &'a Service, caller: &'a Caller, request: List) -> Reply<'a, Resources> {
    service.call(caller, request).boxed()
}

/// Calls [`Delete`].
pub fn delete<'a>(service: &'a Service, caller: &'a Caller, request: Delete) -> Reply<'a, Leftovers> {
    service.call(caller, request).boxed()
}

/// Calls [`Service::deploy`].
pub fn deploy<'a>(
    service: &'a Service,
    caller: &'a Caller,
    name: &'a str,
    upload: BoxFuture<'a, Result<Package>>,
) -> Reply<'a, Deployed> {
    service.deploy(caller, name, upload).boxed()
}
