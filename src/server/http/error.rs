//! Errors as HTTP responses: the class of an error decides the status, and the body describes it as JSON.

use axum::{
    Json,
    http::{StatusCode, header::RETRY_AFTER},
    response::{IntoResponse, Response},
};
use embergrid_types::{Class, Error, ErrorDetail};
use schemars::JsonSchema;
use serde::Serialize;

/// Seconds after which a request that met an overload may be retried.
const RETRY_AFTER_SECONDS: &str = "1";

/// An error as an HTTP response: `{"error", "class", "hint"}`.
#[derive(Debug)]
pub(crate) struct Rejection(pub(crate) Error);

/// The failure of a request, or of one row of a batch.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Error")]
pub(super) struct ErrorBody<'a> {
    class: Class,
    /// What happened, and where.
    error: &'a str,
    /// What to do.
    hint: Option<&'a str>,
    /// The position of the element for which a whole batch was rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<usize>,
    /// The number of the pending change, if the request waits for a second approver.
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<u32>,
}

pub(super) fn to_json(error: &Error) -> ErrorBody<'_> {
    let index = match error.detail.as_deref() {
        Some(ErrorDetail::Element(index)) => Some(*index),
        _ => None,
    };
    ErrorBody {
        index,
        change: error.held_change(),
        class: error.class,
        error: &error.message,
        hint: error.hint.as_deref(),
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let Rejection(error) = self;
        let code = match error.class {
            Class::Invalid => StatusCode::BAD_REQUEST,
            Class::NotFound => StatusCode::NOT_FOUND,
            Class::Conflict | Class::Queued => StatusCode::CONFLICT,
            Class::Overloaded => StatusCode::TOO_MANY_REQUESTS,
            Class::NotPrimary | Class::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Class::Deadline => StatusCode::GATEWAY_TIMEOUT,
            Class::Unauthenticated => StatusCode::UNAUTHORIZED,
            Class::Denied => StatusCode::FORBIDDEN,
            Class::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Class::Outdated => StatusCode::PRECONDITION_FAILED,
        };

        let body = Json(to_json(&error));
        match error.class {
            Class::Overloaded => (code, [(RETRY_AFTER, RETRY_AFTER_SECONDS)], body).into_response(),
            _ => (code, body).into_response(),
        }
    }
}
