//! Reads the idempotency key of a request: the client's name for a write, under which a retry gets the first
//! answer instead of writing again. It comes in the same headers in HTTP and in gRPC.

use axum::http::{HeaderMap, HeaderValue};
use embergrid_service::{Caller, IdempotencyKey};
use embergrid_types::Result;

/// The key of a request, if it has one.
pub(crate) fn key(caller: &Caller, headers: &HeaderMap) -> Result<Option<IdempotencyKey>> {
    IdempotencyKey::parse(caller, |name| headers.get_all(name).iter().map(HeaderValue::as_bytes))
}
