//! The streams for one-way messages to one peer, and their send buffers.
//!
//! A sender never waits: it writes its message straight to the stream, and leaves what the stream does not
//! take in a backlog. The backlogs have a common limit, beyond which whole messages are dropped. A message is
//! never cut short, and those of one stream keep their order.

use std::{
    io,
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll, Waker, ready},
};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use quinn::SendStream;
use tokio::io::AsyncWrite;

/// The result of [`Outbox::push`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pushed {
    /// The message is sent unless the connection is lost first.
    Queued,
    /// Dropped: the outbox is full.
    Full,
    /// Dropped: there is no connection.
    Closed,
}

/// Write-through buffers for the streams of one connection. Any thread writes to a stream without waiting.
/// The bytes that flow control holds back form the stream's backlog, which the connection's task flushes.
#[derive(Debug)]
pub(super) struct Outbox<S = SendStream> {
    /// The limit of `backlog_bytes`. Concurrent senders may exceed it by one message for each stream.
    limit: usize,
    backlog_bytes: AtomicUsize,
    /// `None` while there is no connection.
    writers: Box<[Mutex<Option<Writer<S>>>]>,
}

#[derive(Debug)]
struct Writer<S> {
    stream: S,
    backlog: BytesMut,
    /// The task that calls [`Outbox::poll_flush`].
    flusher: Waker,
}

impl<S: AsyncWrite + Unpin> Outbox<S> {
    /// A closed outbox.
    pub(super) fn new(streams: usize, limit: usize) -> Self {
        Outbox {
            limit,
            backlog_bytes: AtomicUsize::new(0),
            writers: (0..streams).map(|_| Mutex::new(None)).collect(),
        }
    }

    /// Accepts messages from now on.
    pub(super) fn open(&self, streams: Vec<S>) {
        for (writer, stream) in self.writers.iter().zip(streams) {
            *writer.lock() =
                Some(Writer { stream, backlog: BytesMut::new(), flusher: Waker::noop().clone() });
        }
    }

    /// Drops the streams and their backlogs.
    pub(super) fn close(&self) {
        for writer in &self.writers {
            *writer.lock() = None;
        }
        self.backlog_bytes.store(0, Relaxed);
    }

    /// Writes a framed message to a stream, or appends it to the stream's backlog.
    pub(super) fn push(&self, stream: usize, mut message: &[u8]) -> Pushed {
        let mut writer = self.writers[stream].lock();
        let Some(Writer { stream, backlog, flusher }) = &mut *writer else { return Pushed::Closed };
        if self.backlog_bytes.load(Relaxed) + message.len() > self.limit {
            return Pushed::Full;
        }

        // A message must not overtake the backlog, so it is written directly only if there is none.
        if backlog.is_empty() {
            // After an error the flusher tries again, and reports it.
            if let Poll::Ready(Ok(written)) =
                Pin::new(stream).poll_write(&mut Context::from_waker(flusher), message)
            {
                message.advance(written);
            }
            if message.is_empty() {
                return Pushed::Queued;
            }
            flusher.wake_by_ref();
        }

        backlog.extend_from_slice(message);
        self.backlog_bytes.fetch_add(message.len(), Relaxed);
        Pushed::Queued
    }

    /// Writes the backlogs. A blocked stream does not block the others. Resolves only with an error.
    pub(super) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Error> {
        for writer in &self.writers {
            if let Some(writer) = writer.lock().as_mut()
                && let Poll::Ready(error) = self.poll_backlog(writer, cx)
            {
                return Poll::Ready(error);
            }
        }
        Poll::Pending
    }

    fn poll_backlog(&self, writer: &mut Writer<S>, cx: &mut Context<'_>) -> Poll<io::Error> {
        writer.flusher.clone_from(cx.waker());
        while !writer.backlog.is_empty() {
            match ready!(Pin::new(&mut writer.stream).poll_write(cx, &writer.backlog)) {
                Ok(written) => {
                    writer.backlog.advance(written);
                    self.backlog_bytes.fetch_sub(written, Relaxed);
                }
                Err(error) => return Poll::Ready(error),
            }
        }

        // Releases the memory.
        writer.backlog = BytesMut::new();

        // TLS keeps the records that its socket has not taken, so the stream itself needs a flush too.
        match ready!(Pin::new(&mut writer.stream).poll_flush(cx)) {
            Ok(()) => Poll::Pending,
            Err(error) => Poll::Ready(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, DuplexStream, duplex};

    use super::*;

    /// Opens two streams with a window of four bytes, and returns their other ends.
    fn open(outbox: &Outbox<DuplexStream>) -> Vec<DuplexStream> {
        let (near, far) = (0..2).map(|_| duplex(4)).unzip();
        outbox.open(near);
        far
    }

    async fn read(stream: &mut DuplexStream) -> Vec<u8> {
        let mut bytes = Vec::new();
        stream.read_buf(&mut bytes).await.unwrap();
        bytes
    }

    fn flush(outbox: &Outbox<DuplexStream>) -> Poll<io::Error> {
        outbox.poll_flush(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn a_message_needs_no_flush_unless_its_stream_has_a_backlog() {
        let outbox = Outbox::new(2, 100);
        let mut far = open(&outbox);
        outbox.push(0, b"123456");
        outbox.push(1, b"ab");
        assert_eq!(read(&mut far[1]).await, b"ab");
        assert_eq!(read(&mut far[0]).await, b"1234");
        outbox.push(0, b"7");
        assert!(flush(&outbox).is_pending());
        assert_eq!(read(&mut far[0]).await, b"567");
    }

    #[tokio::test]
    async fn the_limit_counts_bytes_until_they_are_written() {
        let outbox = Outbox::new(2, 7);
        let mut far = open(&outbox);
        assert_eq!(outbox.push(0, b"1234567"), Pushed::Queued);
        assert_eq!(outbox.push(1, b"abcde"), Pushed::Full);
        read(&mut far[0]).await;
        assert!(flush(&outbox).is_pending());
        assert_eq!(outbox.push(1, b"abcde"), Pushed::Queued);
    }

    #[tokio::test]
    async fn a_broken_stream_is_reported_and_the_next_one_starts_empty() {
        let outbox = Outbox::new(2, 3);
        drop(open(&outbox));
        assert_eq!(outbox.push(0, b"old"), Pushed::Queued);
        assert!(flush(&outbox).is_ready());
        outbox.close();
        assert_eq!(outbox.push(0, b"1"), Pushed::Closed);
        let mut far = open(&outbox);
        assert_eq!(outbox.push(0, b"new"), Pushed::Queued);
        assert_eq!(read(&mut far[0]).await, b"new");
    }
}
