//! The gRPC side of the client port: translates between protobuf messages and calls of the [`Service`].
//!
//! It serves `Grid` (rows), `Admin` (administration), the Open Inference Protocol, and reflection.

mod admin;
mod batch;
mod deploy;
mod explain;
mod footprint;
mod frames;
mod grid;
mod inference;
mod messages;
mod methods;
mod predict;
mod query;
mod response;
mod subscription;

use std::sync::Arc;

use axum::Router;
use embergrid_client::wire::{DESCRIPTORS, to_status};
use embergrid_service::Service;
use embergrid_types::{Error, Result};
use futures_util::{TryStreamExt, stream};
use tonic::{codegen::BoxStream, service::Routes};
use tonic_reflection::server::Builder as Reflection;

#[cfg(test)]
pub(super) use self::batch::MAX_BATCH_ELEMENTS;
use self::response::Adapter;
pub(super) use self::{frames::detach_body, messages::MessageAdmission};

/// A streaming response whose error is the status of the call.
fn streaming<T: 'static>(messages: stream::BoxStream<'static, Result<T>>) -> BoxStream<T> {
    Box::pin(messages.map_err(to_status))
}

/// The services, and the reflection that describes them.
pub(super) fn routes(service: Service) -> Result<Router> {
    let adapter = Arc::new(Adapter { service });
    let fault = |error| Error::internal(format!("reflection: {error}"));
    let reflection = || Reflection::configure().register_encoded_file_descriptor_set(DESCRIPTORS);
    Ok(Routes::new(reflection().build_v1().map_err(fault)?)
        .add_service(reflection().build_v1alpha().map_err(fault)?)
        .into_axum_router()
        .merge(grid::methods().into_router(adapter.clone()))
        .merge(admin::methods().into_router(adapter.clone()))
        .merge(inference::methods().into_router(adapter)))
}
