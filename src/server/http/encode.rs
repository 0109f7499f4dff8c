//! JSON responses, whole or streamed. The form of a row is in [`embergrid_service::row_json`].
//!
//! A response with many rows is not built as one value. Its rows are serialized as they come, into [`Page`]s.
//! The object around them, the *envelope*, is serialized with an empty array as its last member. Its closing
//! `]}` is cut off, the pages are appended, and it is closed again.

use std::future::ready;

use axum::{
    body::Body,
    http::{HeaderValue, header::CONTENT_TYPE},
    response::Response,
};
use embergrid_service::{Caller, stream};
use embergrid_types::{Error, Result};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, once},
};
use schemars::JsonSchema;
use serde::Serialize;

/// The initial capacity of a response, in bytes: enough for a typical row.
const ANSWER_BYTES: usize = 1 << 10;
/// The end of an object whose last member is an array.
const CLOSE: &[u8] = b"]}";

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

    /// The text of `envelope` with these elements in its last member, an empty array, which is left open.
    fn open(&self, envelope: &impl Serialize) -> Result<Vec<u8>> {
        let mut text = Vec::with_capacity(ANSWER_BYTES + self.bytes());
        write(&mut text, envelope)?;
        debug_assert!(text.ends_with(b"[]}"));
        text.truncate(text.len() - CLOSE.len());
        // Skip the comma before the first element.
        text.extend_from_slice(self.0.get(1..).unwrap_or_default());
        Ok(text)
    }

    /// A response of `envelope` with these elements in its last member, an empty array.
    pub(super) fn respond(&self, envelope: &impl Serialize) -> Result<Response> {
        let mut text = self.open(envelope)?;
        text.extend_from_slice(CLOSE);
        Ok(response(text.into()))
    }
}

/// Rows. If the request fails after the first ones, the transfer breaks off.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Rows<T> {
    rows: Vec<T>,
}

/// Streams [`Rows`] from non-empty pages. An error in the first page becomes the response. A later one aborts
/// the transfer, so that a partial result is not mistaken for a complete one.
pub(super) async fn stream_rows(pages: BoxStream<'static, Result<Page>>, caller: Caller) -> Result<Response> {
    let mut pages = stream::until(pages, caller.ended()).fuse();
    let first = pages.try_next().await?.unwrap_or_default();
    stream_array(&Rows::<()> { rows: Vec::new() }, &first, pages.boxed())
}

/// Streams `envelope` with the pages in its last member, an empty array.
pub(super) fn stream_array(
    envelope: &impl Serialize,
    first: &Page,
    rest: BoxStream<'static, Result<Page>>,
) -> Result<Response> {
    Ok(stream_after(first.open(envelope)?, rest))
}

fn stream_after(head: Vec<u8>, rest: BoxStream<'static, Result<Page>>) -> Response {
    let text = once(ready(Ok(head))).chain(rest.map_ok(|page| page.0)).chain(once(ready(Ok(CLOSE.to_vec()))));
    response(Body::from_stream(text))
}
