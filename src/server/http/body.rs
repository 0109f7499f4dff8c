//! Request bodies: bounded as they arrive, and again as they are decompressed.

use std::io::Read;

use axum::{
    body::Body,
    http::{HeaderMap, header::CONTENT_ENCODING},
};
use bytes::Bytes;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use futures_util::TryStreamExt;

use crate::server::offload::offload;
use embergrid_base::types::{Error, Result};
use embergrid_node::runtime::{ReceiveBudget, ReceiveShare};

/// The highest compression ratio of DEFLATE.
const MAX_RATIO: usize = 1_032;

/// The longest body, and the setting that says so.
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
    budget: &ReceiveBudget,
) -> Result<Bytes> {
    let (mut pieces, mut body) = (body.into_data_stream(), Vec::new());
    let broken = |error| Error::invalid(format!("the body did not arrive: {error}"));
    while let Some(piece) = pieces.try_next().await.map_err(broken)? {
        limit.check(body.len() + piece.len())?;
        body.extend_from_slice(&piece);
    }
    let Some(encoding) = headers.get(CONTENT_ENCODING) else { return Ok(body.into()) };
    let (encoding, share) = (encoding.as_bytes().to_ascii_lowercase(), budget.share());
    offload(body.len().saturating_mul(MAX_RATIO), move || match &encoding[..] {
        b"identity" => Ok(body.into()),
        b"gzip" => inflate(MultiGzDecoder::new(&body[..]), limit, share),
        b"deflate" => inflate(ZlibDecoder::new(&body[..]), limit, share),
        _ => Err(Error::invalid("the `content-encoding` is unknown").hint("send `gzip`, `deflate` or none")),
    })
    .await
}

fn inflate(decoder: impl Read, limit: BodyLimit, share: ReceiveShare) -> Result<Bytes> {
    let mut bytes = Vec::new();
    let read = decoder.take(limit.bytes as u64 + 1).read_to_end(&mut bytes);
    limit
        .check(read.map_err(|error| Error::invalid(format!("the body cannot be decompressed: {error}")))?)?;
    share.take(bytes.len())?;
    Ok(charged(bytes, share))
}

/// Bytes that hold their share of the budget until they are dropped.
fn charged(bytes: Vec<u8>, share: ReceiveShare) -> Bytes {
    struct Charged {
        bytes: Vec<u8>,
        _share: ReceiveShare,
    }
    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Bytes::from_owner(Charged { bytes, _share: share })
}
