//! JSON responses, whole or streamed. The form of a row is in [`embergrid_service::row_json`].

use std::future::ready;

use axum::{
    body::Body,
    http::{HeaderValue, header::CONTENT_TYPE},
    response::Response,
};
use futures_util::{Stream, StreamExt, TryStreamExt, stream::once};
use serde::Serialize;

use embergrid_base::types::{Error, Result};
use embergrid_service::{Caller, stream};

/// The initial capacity of a response, in bytes: enough for a typical row.
const ANSWER_BYTES: usize = 1 << 10;

/// A response of JSON.
pub(super) fn respond(answer: &impl Serialize) -> Result<Response> {
    let mut text = Vec::with_capacity(ANSWER_BYTES);
    write(&mut text, answer).map(|()| response(text.into()))
}

pub(super) fn response(json: Body) -> Response {
    let mut response = Response::new(json);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(super) fn write(text: &mut Vec<u8>, value: &impl Serialize) -> Result<()> {
    serde_json::to_writer(text, value)
        .map_err(|error| Error::internal(format!("failed to encode the response: {error}")))
}

/// Consecutive elements of a JSON array, each after a comma.
#[derive(Default)]
pub(super) struct Page(Vec<u8>);

impl Page {
    pub(super) fn push(&mut self, element: &impl Serialize) -> Result<()> {
        let before = self.0.len();
        self.0.push(b',');
        write(&mut self.0, element).inspect_err(|_| self.0.truncate(before))
    }

    /// Its length in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Its text at the beginning of an array.
    pub(super) fn as_first(&self) -> &[u8] {
        self.0.get(1..).unwrap_or_default()
    }
}

/// Streams `{"rows": [..]}` from non-empty pages. An error in the first page becomes the response. A later one aborts the
/// transfer, so that a partial result is not mistaken for a complete one.
pub(super) async fn stream_rows(
    pages: impl Stream<Item = Result<Page>> + Send + 'static,
    caller: Caller,
) -> Result<Response> {
    let mut pages = stream::until(pages, caller.ended()).fuse();
    let first = pages.try_next().await?.unwrap_or_default();
    Ok(stream_array(r#"{"rows":["#, &first, pages))
}

/// Streams an object whose last member is an array. `opening` is the text before its first element.
pub(super) fn stream_array(
    opening: &str,
    first: &Page,
    rest: impl Stream<Item = Result<Page>> + Send + 'static,
) -> Response {
    let head = [opening.as_bytes(), first.as_first()].concat();
    let text = once(ready(Ok(head))).chain(rest.map_ok(|page| page.0)).chain(once(ready(Ok(b"]}".to_vec()))));
    response(Body::from_stream(text))
}
