//! The writer of an outbox.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};

use quinn::{Connection, SendStream, WriteError};

use super::{
    lane::Lane,
    outbox::Outbox,
    refusal::{Reason, Refusal},
};
use crate::telemetry::LaneMetrics;

/// Beacons are sent before responses.
const HIGH_PRIORITY: i32 = 1;

/// The stream of one queue, and the data that was taken from the queue and is not written yet.
struct Writing {
    stream: SendStream,
    taken: Vec<u8>,
    written: usize,
}

/// Writes the outbox to the lane's streams until the connection ends.
///
/// One task writes all streams, so that the messages of a worker's tick cause one wake-up. A stream that the peer does not read
/// does not block the others.
pub(super) async fn write_outbox(
    connection: &Connection,
    lane: Lane,
    outbox: &Outbox,
    metrics: &LaneMetrics,
) -> Refusal {
    let mut streams = Vec::new();
    for _ in 0..outbox.queues() {
        match connection.open_uni().await {
            Ok(stream) => streams.push(Writing { stream, taken: Vec::new(), written: 0 }),
            Err(error) => return error.into(),
        }
    }
    if lane == Lane::Control {
        // Fails for closed streams alone, and the first write reports those.
        streams.iter().for_each(|writing| drop(writing.stream.set_priority(HIGH_PRIORITY)));
    }
    let _closing = Closing { outbox, metrics };
    outbox.open();
    let error = poll_fn(|cx| {
        outbox.register(cx.waker());
        for (queue, writing) in streams.iter_mut().enumerate() {
            if let Poll::Ready(error) = writing.poll(cx, queue, outbox, metrics) {
                return Poll::Ready(error);
            }
        }
        Poll::Pending
    })
    .await;
    match connection.close_reason() {
        Some(reason) => reason.into(),
        None => Refusal::new(Reason::Lost, error.to_string()),
    }
}

/// Closes the outbox when dropped.
struct Closing<'a> {
    outbox: &'a Outbox,
    metrics: &'a LaneMetrics,
}

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.metrics.dropped.add(self.outbox.close());
    }
}

impl Writing {
    /// Writes until the queue is empty or the stream is blocked. Resolves only with an error.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        queue: usize,
        outbox: &Outbox,
        metrics: &LaneMetrics,
    ) -> Poll<WriteError> {
        loop {
            if self.written == self.taken.len() {
                outbox.written(self.written);
                self.written = 0;
                self.taken.clear();
                let messages = outbox.take(queue, &mut self.taken);
                if messages == 0 {
                    return Poll::Pending;
                }
                metrics.messages_sent.add(messages);
                metrics.bytes_sent.add(self.taken.len() as u64);
            }
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.taken[self.written..])) {
                Ok(bytes) => self.written += bytes,
                Err(error) => return Poll::Ready(error),
            }
        }
    }
}
