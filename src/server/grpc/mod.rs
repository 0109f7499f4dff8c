//! gRPC: translates between the messages of `embergrid.v1` and the grid.

mod admin;
mod deploy;
mod describe;
mod footprint;
mod frames;
mod grid;
mod inference;
mod jobs;
mod messages;
mod predict;
mod query;
mod response;
mod session;
mod subscription;
mod topology;

use futures_util::{Stream, TryStreamExt};
use tonic::{codec::CompressionEncoding, codegen::BoxStream, service::Routes};
use tonic_reflection::server::Builder as Reflection;

pub(super) use self::{frames::detach_body, messages::MessageAdmission};
use super::{service::Service, stream};
use embergrid_base::types::{Error, Result};
use embergrid_client::wire::{
    DESCRIPTORS,
    inference::grpc_inference_service_server::GrpcInferenceServiceServer,
    to_status,
    v1::{admin_server::AdminServer, grid_server::GridServer},
};

/// A [streaming response](stream::until) whose error is the status of the call.
fn streaming<T: Send + 'static>(
    messages: impl Stream<Item = Result<T>> + Send + 'static,
    ended: impl Future<Output = Error> + Send + 'static,
) -> BoxStream<T> {
    Box::pin(stream::until(messages, ended).map_err(to_status))
}

/// The services, and the reflection that describes them.
pub(super) fn routes(service: Service) -> Result<Routes> {
    let max_bytes = service.limits.frame_bytes;
    let fault = |error| Error::internal(format!("reflection: {error}"));
    let reflection = || Reflection::configure().register_encoded_file_descriptor_set(DESCRIPTORS);
    let inference = GrpcInferenceServiceServer::new(service.clone())
        .accept_compressed(CompressionEncoding::Gzip)
        .accept_compressed(CompressionEncoding::Deflate);
    Ok(Routes::new(GridServer::new(service.clone()).max_decoding_message_size(max_bytes))
        .add_service(AdminServer::new(service).max_decoding_message_size(max_bytes))
        .add_service(inference.max_decoding_message_size(max_bytes))
        .add_service(reflection().build_v1().map_err(fault)?)
        .add_service(reflection().build_v1alpha().map_err(fault)?))
}

#[cfg(test)]
mod tests {
    use std::{
        future::{pending, ready},
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering::Relaxed},
        },
    };

    use futures_util::stream::{StreamExt, iter, repeat_with};
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn a_stream_that_a_panic_cuts_short_does_not_pass_for_a_complete_one() {
        let messages = iter([1, 2]).map(|number| match number {
            1 => Ok(number),
            _ => panic!("a fault in a query"),
        });
        let mut response = streaming(messages, pending());
        assert_eq!(response.next().await.unwrap().unwrap(), 1);
        assert_eq!(response.next().await.unwrap().unwrap_err().code(), Code::Internal);
        assert!(response.next().await.is_none());
    }

    #[tokio::test]
    async fn messages_are_made_as_they_are_read() {
        let made = Arc::new(AtomicUsize::new(0));
        let count = made.clone();
        let mut response = streaming(repeat_with(move || Ok(count.fetch_add(1, Relaxed))), pending());
        for read in 0..3 {
            assert_eq!(made.load(Relaxed), read);
            assert_eq!(response.next().await.unwrap().unwrap(), read);
        }
    }

    #[tokio::test]
    async fn a_stream_that_has_to_end_says_why() {
        let silent = futures_util::stream::pending::<Result<()>>();
        let mut response = streaming(silent, ready(Error::unavailable("the node is shutting down")));
        assert_eq!(response.next().await.unwrap().unwrap_err().code(), Code::Unavailable);
        assert!(response.next().await.is_none());
    }
}
