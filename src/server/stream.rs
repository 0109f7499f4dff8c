//! Streaming responses, of gRPC and HTTP alike.

use std::panic::AssertUnwindSafe;

use futures_util::{
    Stream, StreamExt,
    stream::{BoxStream, unfold},
};

use super::entry::fault;
use embergrid_base::types::{Error, Result};

/// The messages of a response, until `ended` says why no more may come. An error is the last. Each is made when the
/// connection asks for it: but for that one, nothing waits for a client that does not read.
pub(super) fn until<T: Send + 'static>(
    messages: impl Stream<Item = Result<T>> + Send + 'static,
    ended: impl Future<Output = Error> + Send + 'static,
) -> BoxStream<'static, Result<T>> {
    // The client is told of a panic: a stream that just ended would pass for a complete one.
    let messages =
        AssertUnwindSafe(messages).catch_unwind().map(|next| next.unwrap_or_else(|_| Err(fault())));
    let state = Some((Box::pin(messages), Box::pin(ended)));
    Box::pin(unfold(state, |state| async move {
        let (mut messages, mut ended) = state?;
        let next = tokio::select! {
            next = messages.next() => next?,
            error = &mut ended => Err(error),
        };
        let rest = next.is_ok().then_some((messages, ended));
        Some((next, rest))
    }))
}
