//! Shared by all gRPC methods: extracts the caller, and builds the reply or status.

use tonic::{Extensions, Request, Response, Status};

use embergrid_base::types::{Error, Result};
use embergrid_client::wire::to_status;
use embergrid_service::{Caller, Service};

/// The result of a gRPC method.
pub(super) type Reply<T> = std::result::Result<Response<T>, Status>;

/// Implements the gRPC services by calling the [`Service`].
pub(super) struct Adapter {
    pub(super) service: Service,
}

impl Adapter {
    /// Turns a result into the response for `caller`.
    pub(super) fn reply<T>(&self, caller: &Caller, result: Result<T>) -> Reply<T> {
        match result {
            Ok(message) => Ok(Response::new(message)),
            Err(error) => Err(self.status_of(caller, error)),
        }
    }

    fn status_of(&self, caller: &Caller, error: Error) -> Status {
        to_status(self.service.disclose(caller, error))
    }
}

/// Splits a request into its caller and its message.
pub(super) fn accept<Q>(request: Request<Q>) -> std::result::Result<(Caller, Q), Status> {
    let (_, extensions, message) = request.into_parts();
    Ok((caller(extensions)?, message))
}

fn caller(mut extensions: Extensions) -> std::result::Result<Caller, Status> {
    extensions
        .remove()
        .ok_or_else(|| to_status(Error::internal("the caller of this request was not identified")))
}
