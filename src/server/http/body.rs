//! Reads the body of an HTTP request into memory.
//!
//! Its size is limited as it arrives, and again as it is decompressed, because a short body can inflate to a
//! very long one.

use std::sync::Arc;

use axum::{
    body::Body,
    http::{HeaderMap, header::CONTENT_ENCODING},
};
use bytes::Bytes;
use embergrid_node::budget::Reservation;
use embergrid_types::{Error, Result};
use futures_util::TryStreamExt;
use schemars::JsonSchema;

use crate::inflate::inflate;

/// Bytes, without an encoding.
#[derive(JsonSchema)]
#[schemars(with = "String", inline, extend("format" = "binary"))]
pub(super) enum Binary {}

/// The size limit of a body, and the setting that defines it.
#[derive(Clone, Copy)]
pub(super) struct BodyLimit {
    pub(super) bytes: usize,
    pub(super) setting: &'static str,
}

impl BodyLimit {
    fn check(self, bytes: usize) -> Result<()> {
        if bytes <= self.bytes {
            return Ok(());
        }
        Err(Error::invalid(format!("the body has more than the {} bytes allowed", self.bytes))
            .hint(format!("send less at a time; the limit is `{}`", self.setting)))
    }
}

/// Reads a whole body and undoes its `content-encoding`.
pub(super) async fn read(
    headers: &HeaderMap,
    body: Body,
    limit: BodyLimit,
    memory: &Arc<Reservation>,
) -> Result<Bytes> {
    let mut pieces = body.into_data_stream();
    let mut body = Vec::new();
    let broken = |error| Error::invalid(format!("the body did not arrive: {error}"));
    while let Some(piece) = pieces.try_next().await.map_err(broken)? {
        limit.check(body.len() + piece.len())?;
        body.extend_from_slice(&piece);
    }

    let encoding = headers.get(CONTENT_ENCODING).map(|encoding| encoding.as_bytes().to_ascii_lowercase());
    let Some(encoding) = encoding.filter(|encoding| encoding != b"identity") else { return Ok(body.into()) };
    let body = inflate(&encoding, body.into(), limit.bytes, memory.clone()).await?;
    limit.check(body.len())?;
    Ok(body.into())
}
