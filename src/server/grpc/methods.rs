//! A table of the methods of a gRPC service.
//!
//! It replaces tonic's generated server, which compiles a copy of tonic's machinery for each method. Here the
//! unary methods share one copy through [`RawCodec`], and so do the methods that stream their response.
//!
//! The methods do not implement tonic's generated traits either. With `async_trait`, the compiler proves for
//! each method again that the whole node is `Send` (rust-lang/rust#87012). A test compares the table with the
//! protobuf descriptors instead.

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{Router, extract, http, routing::any};
use bytes::Bytes;
use embergrid_client::wire::RawCodec;
use futures_util::{FutureExt, Stream, TryStreamExt, future::BoxFuture};
use prost::Message;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codec::{Codec, CompressionEncoding},
    codegen::{BoxStream, Service},
    server::Grpc,
};
use tonic_prost::ProstCodec;

use super::response::{Adapter, Reply};

/// The handler of a method with the request `Q` and the response `R`.
type Method<Q, R> = for<'a> fn(&'a Adapter, Request<Q>) -> BoxFuture<'a, Reply<R>>;
/// A method together with the decoding of its request and the encoding of its response.
type Route = Box<dyn Fn(Call) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;

/// The methods of one service, by name.
pub(super) struct Methods {
    service: &'static str,
    encodings: &'static [CompressionEncoding],
    routes: BTreeMap<&'static str, Route>,
    /// The Rust types of each method's request and response.
    #[cfg(test)]
    types: BTreeMap<&'static str, [&'static str; 2]>,
}

impl Methods {
    /// An empty table for the service with this full name. Requests may be compressed with any of
    /// `encodings`.
    pub(super) fn new(service: &'static str, encodings: &'static [CompressionEncoding]) -> Self {
        Methods {
            service,
            encodings,
            routes: BTreeMap::new(),
            #[cfg(test)]
            types: BTreeMap::new(),
        }
    }

    /// Adds a unary method.
    pub(super) fn unary<Q, R>(self, name: &'static str, method: Method<Q, R>) -> Self
    where
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        let route = move |call: Call| {
            let adapter = call.adapter.clone();
            call.unary_encoded(Handler::new(move |request: Request<Bytes>| async move {
                let request = decode(request)?;
                Ok(method(&adapter, request).await?.map(encode))
            }))
        };
        self.route::<Q, R>(name, Box::new(route))
    }

    /// Adds a unary method on a hot path. It has its own copy of tonic's machinery, so that its response is
    /// encoded straight into tonic's buffer.
    pub(super) fn hot_unary<Q, R>(self, name: &'static str, method: Method<Q, R>) -> Self
    where
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        let route = move |call: Call| {
            async move {
call.grpc(ProstCodec::<R, Q>::default()).unary(call.handler(method), call.request).await
}
.boxed()
        };
        self.route::<Q, R>(name, Box::new(route))
    }

    /// Adds a method whose request is a stream.
    pub(super) fn client_streaming<Q, R>(self, name: &'static str, method: Method<Streaming<Q>, R>) -> Self
    where
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        let route = move |call: Call| {
            async move {
                call.grpc(ProstCodec::<R, Q>::default())
                    .client_streaming(call.handler(method), call.request)
                    .await
            }
            .boxed()
        };
        self.route::<Streaming<Q>, R>(name, Box::new(route))
    }

    /// Adds a method whose response is a stream.
    pub(super) fn server_streaming<Q, R>(self, name: &'static str, method: Method<Q, BoxStream<R>>) -> Self
    where
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        let route = move |call: Call| {
            let adapter = call.adapter.clone();
            call.server_streaming_encoded(Handler::new(move |request: Request<Bytes>| async move {
                let request = decode(request)?;
                Ok(method(&adapter, request).await?.map(encode_each))
            }))
        };
        self.route::<Q, Streaming<R>>(name, Box::new(route))
    }

    /// Adds a method whose request and response are streams. It encodes its responses in place.
    pub(super) fn streaming<Q, R, S>(self, name: &'static str, method: Method<Streaming<Q>, S>) -> Self
    where
        S: Stream<Item = Result<R, Status>> + Send + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        let route = move |call: Call| {
            async move {
                call.grpc(ProstCodec::<R, Q>::default()).streaming(call.handler(method), call.request).await
            }
            .boxed()
        };
        self.route::<Streaming<Q>, Streaming<R>>(name, Box::new(route))
    }

    #[cfg_attr(
        not(test),
        allow(clippy::extra_unused_type_parameters, reason = "only the test reads the types")
    )]
    fn route<Q, R>(mut self, name: &'static str, route: Route) -> Self {
        #[cfg(test)]
        self.types.insert(name, [std::any::type_name::<Q>(), std::any::type_name::<R>()]);
        self.routes.insert(name, route);
        self
    }

    /// Serves the methods. Any other method of the service is `UNIMPLEMENTED`.
    pub(super) fn into_router(self, adapter: Arc<Adapter>) -> Router {
        let Methods { service, encodings, routes, .. } = self;
        let routes = Arc::new(routes);
        let prefix = format!("/{service}/");
        let path = format!("{prefix}{{*rest}}");

        let dispatch = move |request: extract::Request| {
            let route = request.uri().path().strip_prefix(&prefix).and_then(|name| routes.get(name));
            match route {
                Some(route) => route(Call { adapter, encodings, request: request.map(Body::new) }),
                None => async { Status::unimplemented("").into_http() }.boxed(),
            }
        };
        Router::new().route(&path, any(dispatch))
    }
}

/// A request whose body has not been read yet.
struct Call {
    adapter: Arc<Adapter>,
    encodings: &'static [CompressionEncoding],
    request: http::Request<Body>,
}

impl Call {
    fn grpc<C: Codec>(&self, codec: C) -> Grpc<C> {
        let grpc = Grpc::new(codec).max_decoding_message_size(self.adapter.service.limits().frame_bytes);
        self.encodings.iter().fold(grpc, |grpc, encoding| grpc.accept_compressed(*encoding))
    }

    fn handler<Q: Send + 'static, R: 'static>(&self, method: Method<Q, R>) -> Handler<Q, R> {
        let adapter = self.adapter.clone();
        Handler::new(move |request| async move { method(&adapter, request).await })
    }

    fn unary_encoded(self, handler: Handler<Bytes, Bytes>) -> BoxFuture<'static, http::Response<Body>> {
        async move { self.grpc(RawCodec).unary(handler, self.request).await }.boxed()
    }

    fn server_streaming_encoded<S>(
        self,
        handler: Handler<Bytes, S>,
    ) -> BoxFuture<'static, http::Response<Body>>
    where
        S: Stream<Item = Result<Bytes, Status>> + Send + 'static,
    {
        async move { self.grpc(RawCodec).server_streaming(handler, self.request).await }.boxed()
    }
}

fn decode<Q: Message + Default>(request: Request<Bytes>) -> Result<Request<Q>, Status> {
    let (metadata, extensions, message) = request.into_parts();
    Ok(Request::from_parts(metadata, extensions, RawCodec::parse(message)?))
}

fn encode<R: Message>(message: R) -> Bytes {
    message.encode_to_vec().into()
}

fn encode_each<R: Message + 'static>(messages: BoxStream<R>) -> BoxStream<Bytes> {
    Box::pin(messages.map_ok(encode))
}

type Respond<Q, R> = Box<dyn FnOnce(Request<Q>) -> BoxFuture<'static, Reply<R>> + Send>;

/// Answers one request, in the form that tonic expects.
struct Handler<Q, R>(Option<Respond<Q, R>>);

impl<Q, R> Handler<Q, R> {
    fn new<F>(respond: impl FnOnce(Request<Q>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Reply<R>> + Send + 'static,
    {
        Handler(Some(Box::new(move |request| respond(request).boxed())))
    }
}

impl<Q, R: 'static> Service<Request<Q>> for Handler<Q, R> {
    type Response = Response<R>;
    type Error = Status;
    type Future = BoxFuture<'static, Reply<R>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        match self.0.take() {
            Some(respond) => respond(request),
            None => async { Err(Status::internal("the request has already been answered")) }.boxed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use embergrid_client::wire::DESCRIPTORS;
    use prost_types::FileDescriptorSet;

    use super::{
        super::{admin, grid, inference},
        *,
    };

    fn assert_message(rust_type: &str, proto_type: &str, is_stream: bool) {
        let mut words = rust_type.split(|letter: char| !letter.is_alphanumeric());
        assert!(
            words.any(|word| proto_type.ends_with(&format!(".{word}"))),
            "{rust_type} is no {proto_type}"
        );
        assert_eq!(rust_type.contains("Stream"), is_stream, "{rust_type}");
    }

    #[test]
    fn the_tables_have_exactly_the_methods_of_the_descriptors() {
        let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap().file;
        for table in [admin::methods(), grid::methods(), inference::methods()] {
            let (package, name) = table.service.rsplit_once('.').unwrap();
            let mut services =
                files.iter().filter(|file| file.package() == package).flat_map(|file| &file.service);
            let service = services.find(|service| service.name() == name).unwrap();
            let mut described: Vec<_> = service.method.iter().map(|method| method.name()).collect();
            described.sort_unstable();
            assert_eq!(table.routes.into_keys().collect::<Vec<_>>(), described);
            for method in &service.method {
                let [request, response] = table.types[method.name()];
                assert_message(request, method.input_type(), method.client_streaming());
                assert_message(response, method.output_type(), method.server_streaming());
            }
        }
    }
}
