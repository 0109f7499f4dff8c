//! The definition of an HTTP route: method and path, the grant (permission) that it needs, its handler and
//! its description.
//!
//! The table of routes builds these with the methods of [`Route`]. The router, the OpenAPI document and the
//! reference page are all made from them.

use axum::{extract::Request, http::Method, response::Response, routing::MethodFilter};
use embergrid_api::admin::{Access, Effect};
use embergrid_types::Result;
use futures_util::{FutureExt, future::BoxFuture};
use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::{
    Service,
    admin::AdminRoute,
    batch::{BatchReply, RowAnswer},
    call::Call,
    parameter::{BIG_INTEGERS_AS_TEXT, Parameter},
};
use crate::authentication::Authenticator;

pub(super) const JSON: &str = "application/json";
pub(super) const BINARY: &str = "application/octet-stream";

/// The JSON schema of a type.
pub(super) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The media type and the schema of a body.
pub(super) type Content = (&'static str, SchemaFn);

/// One method of one path.
pub(crate) struct Route {
    /// Method and resource, as `GET row`; or the name of an administrative call.
    pub(super) name: &'static str,
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    pub(super) handler: Handler,
    /// The description, for the reference.
    pub(crate) says: &'static str,
    /// The names of its query parameters.
    pub(super) parameters: Vec<&'static str>,
    pub(super) request: Option<Content>,
    /// Whether it writes rows, and so takes an idempotency key.
    pub(super) is_keyed: bool,
    /// By status, errors left out.
    pub(super) responses: Vec<(u16, Content)>,
}

type Answer = Box<dyn Fn(Call) -> BoxFuture<'static, Result<Response>> + Send + Sync>;

pub(super) enum Handler {
    /// Open to all clients, without a token.
    Open(fn(&Service) -> Response),
    /// Open to all clients too, for a handler that reads the request.
    Anonymous(fn(&Authenticator, Request) -> BoxFuture<'_, Result<Response>>),
    /// Called after the caller's grant has been checked.
    Guarded(Need, Answer),
}

/// The grant that a route takes, on the map or model that its path names.
#[derive(Clone, Copy)]
pub(super) enum Need {
    Connect,
    Describe,
    Read,
    Write,
    Update,
    Define,
    DescribeModel,
    Predict,
    Deploy,
    Monitor,
    /// The grants of an administrative call.
    Admin(&'static AdminRoute),
    /// `read` on the map that the statement names. The service checks it.
    Select,
    /// The grants of each resource's kind, which the service checks.
    ByKind,
}

impl Route {
    /// A route that needs no token.
    pub(super) fn open(name: &'static str, path: &'static str, answer: fn(&Service) -> Response) -> Self {
        Route::with(name, path, Handler::Open(answer))
    }

    /// A route that needs a grant. Its name begins with its method.
    pub(super) fn new<F>(name: &'static str, path: &'static str, need: Need, answer: fn(Call) -> F) -> Self
    where
        F: Future<Output = Result<Response>> + Send + 'static,
    {
        Route::with(name, path, Handler::Guarded(need, Box::new(move |call| answer(call).boxed())))
    }

    pub(super) fn with(name: &'static str, path: &'static str, handler: Handler) -> Self {
        // Every route that can return values of rows takes the parameter `big_integers_as_text`.
        let is_about_rows = path.starts_with("/v1/")
            && matches!(
                handler,
                Handler::Guarded(Need::Read | Need::Write | Need::Update | Need::Select | Need::Predict, _)
            );

        Route {
            name,
            method: name.split(' ').next().unwrap_or_default(),
            path,
            handler,
            says: "",
            parameters: Vec::from_iter(is_about_rows.then_some(BIG_INTEGERS_AS_TEXT.name)),
            request: None,
            is_keyed: false,
            responses: Vec::new(),
        }
    }

    /// Sets the description for users.
    pub(super) fn says(self, says: &'static str) -> Self {
        Route { says, ..self }
    }

    pub(super) fn query(mut self, parameters: &[&Parameter]) -> Self {
        self.parameters.splice(..0, parameters.iter().map(|parameter| parameter.name));
        self
    }

    /// Lets the route take an idempotency key.
    pub(super) fn keyed(self) -> Self {
        Route { is_keyed: true, ..self }
    }

    /// Whether it changes nothing, so that an idempotency key makes no difference.
    pub(super) fn is_read(&self) -> bool {
        if self.method == "GET" || self.path.starts_with("/v2/") {
            return true;
        }
        match self.handler {
            Handler::Guarded(Need::Admin(route), _) => route.endpoint.info.effect == Effect::Read,
            Handler::Guarded(Need::Read | Need::Select | Need::Predict, _) => true,
            _ => false,
        }
    }

    /// Declares that the request body is a `T` as JSON.
    pub(super) fn takes<T: JsonSchema>(self) -> Self {
        self.takes_as::<T>(JSON)
    }

    pub(super) fn takes_as<T: JsonSchema>(mut self, media_type: &'static str) -> Self {
        self.request = Some((media_type, SchemaGenerator::subschema_for::<T>));
        self
    }

    /// Declares that the response with this status is a `T` as JSON.
    pub(super) fn gives<T: JsonSchema>(self, status: u16) -> Self {
        self.gives_as::<T>(status, JSON)
    }

    pub(super) fn gives_as<T: JsonSchema>(self, status: u16, media_type: &'static str) -> Self {
        self.responds(status, (media_type, SchemaGenerator::subschema_for::<T>))
    }

    /// Declares the response to a batch of writes, each of which is answered by a `T`.
    pub(super) fn gives_each<T: JsonSchema>(self) -> Self {
        self.gives::<BatchReply<RowAnswer<T>>>(200).gives::<BatchReply<RowAnswer<T>>>(207)
    }

    pub(super) fn responds(mut self, status: u16, content: Content) -> Self {
        self.responses.push((status, content));
        self
    }

    pub(super) fn method_filter(&self) -> MethodFilter {
        let filter = self.method.parse().ok().and_then(|method: Method| method.try_into().ok());
        filter.expect("the name of a route begins with its method")
    }

    /// The grant that it needs, in words; none if it is open to everybody.
    pub(crate) fn grant(&self) -> Option<String> {
        let Handler::Guarded(need, _) = self.handler else { return None };
        let grant = match need {
            Need::Connect => "any",
            Need::ByKind => return Some(Access::ByKind.to_string()),
            Need::Admin(route) => return Some(route.endpoint.info.access.to_string()),
            Need::Describe => "read, write, label, rules or admin",
            Need::Read | Need::Select => "read",
            Need::Write => "write",
            Need::Update => "read and write",
            Need::Define => "admin",
            Need::DescribeModel => "predict, deploy or monitor",
            Need::Predict => "predict or deploy",
            Need::Deploy => "deploy",
            Need::Monitor => "monitor",
        };
        Some(grant.to_owned())
    }
}
