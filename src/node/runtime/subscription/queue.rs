//! The queue of deliveries that wait for one subscriber.
//!
//! Workers push without blocking, and one task takes the inputs: either a subscription on this node, or the
//! long poll of another node. All queues of a node share a byte count, so that the slowest subscriber can be
//! ended when they take too much memory.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use embergrid_core::{
    fan_in::Input,
    feed::{Delivery, Event, Message, SubscriberId},
};
use embergrid_types::{Error, PartitionId, Position, Result};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The inputs that one subscriber has yet to take. Flow control bounds their rows: partitions send only as
/// much as the subscriber has granted in *credits*.
#[derive(Debug)]
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    reader: Reader,
    total: Arc<TotalSize>,
}

/// The task that takes the inputs of a queue.
#[derive(Debug)]
pub(super) enum Reader {
    /// A subscription on this node.
    Local(Notify),
    /// The poll of another node's session, which knows the subscriber under this id.
    Remote(Arc<ReadyList>, SubscriberId),
}

impl Reader {
    pub(super) fn local() -> Self {
        Reader::Local(Notify::new())
    }

    fn wake(&self) {
        match self {
            Reader::Local(arrived) => arrived.notify_one(),
            Reader::Remote(ready, id) => {
                ready.ids.lock().push_back(*id);
                ready.arrived.notify_one();
            }
        }
    }
}

/// The subscribers of a session whose queues are not empty, in the order in which they are served.
#[derive(Debug, Default)]
pub(super) struct ReadyList {
    ids: Mutex<VecDeque<SubscriberId>>,
    arrived: Notify,
}

impl ReadyList {
    pub(super) fn pop(&self) -> Option<SubscriberId> {
        self.ids.lock().pop_front()
    }

    /// Waits until a subscriber may have become ready. Only one task may wait at a time.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }
}

/// The size of all subscriber queues on this node.
#[derive(Debug)]
pub(super) struct TotalSize {
    bytes: AtomicUsize,
    /// Above this size, the slowest subscriber is ended.
    max_bytes: usize,
    pub(super) exceeded: Notify,
}

impl TotalSize {
    pub(super) fn new(max_bytes: usize) -> Self {
        TotalSize { bytes: AtomicUsize::new(0), max_bytes, exceeded: Notify::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.bytes() > self.max_bytes
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.bytes() > self.max_bytes / 2
    }

    fn add(&self, bytes: usize) {
        if self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > self.max_bytes {
            self.exceeded.notify_one();
        }
    }

    fn subtract(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct Waiting {
    inputs: VecDeque<Input>,
    bytes: usize,
    /// Whether one of the inputs is an [`Input::Check`].
    has_check: bool,
    /// The error that has ended the subscriber.
    end: Option<Error>,
}

impl Queue {
    pub(super) fn new(reader: Reader, total: Arc<TotalSize>) -> Self {
        Queue { waiting: Mutex::default(), reader, total }
    }

    pub(super) fn is_local(&self) -> bool {
        matches!(self.reader, Reader::Local(_))
    }

    /// Adds an input. It is dropped if the subscriber has been ended, or if it is a check and another one is
    /// waiting.
    pub(super) fn push(&self, input: Input) {
        let mut waiting = self.waiting.lock();
        if waiting.end.is_some() {
            return;
        }
        if matches!(input, Input::Check) && std::mem::replace(&mut waiting.has_check, true) {
            return;
        }

        let bytes = size(&input);
        waiting.bytes += bytes;
        self.total.add(bytes);
        waiting.inputs.push_back(input);

        // A reader comes back by itself for as long as the queue is not empty.
        let was_empty = waiting.inputs.len() == 1;
        drop(waiting);
        if was_empty {
            self.reader.wake();
        }
    }

    /// Takes the next input. Fails if the subscriber has been ended.
    pub(super) fn pop(&self) -> Result<Option<Input>> {
        let mut waiting = self.waiting()?;
        Ok(self.next(&mut waiting))
    }

    /// Passes inputs to `receive` until their size reaches `max_bytes`, and returns that size. If some are
    /// left, the reader is woken again. Fails if the subscriber has been ended.
    pub(super) fn take(&self, max_bytes: usize, mut receive: impl FnMut(Input)) -> Result<usize> {
        let mut waiting = self.waiting()?;
        let before = waiting.bytes;
        while before - waiting.bytes < max_bytes
            && let Some(input) = self.next(&mut waiting)
        {
            receive(input);
        }

        if !waiting.inputs.is_empty() {
            self.reader.wake();
        }
        Ok(before - waiting.bytes)
    }

    fn waiting(&self) -> Result<MutexGuard<'_, Waiting>> {
        let waiting = self.waiting.lock();
        match &waiting.end {
            Some(error) => Err(error.clone()),
            None => Ok(waiting),
        }
    }

    fn next(&self, waiting: &mut Waiting) -> Option<Input> {
        let input = waiting.inputs.pop_front()?;
        if matches!(input, Input::Check) {
            waiting.has_check = false;
        }

        let bytes = size(&input);
        waiting.bytes -= bytes;
        self.total.subtract(bytes);
        Some(input)
    }

    pub(super) fn bytes(&self) -> usize {
        self.waiting.lock().bytes
    }

    /// Ends the subscriber with an error, and drops all queued and future inputs. Its token does not cover
    /// them.
    pub(super) fn end(&self, error: Error) {
        let ended = Waiting { end: Some(error), ..Waiting::default() };
        let waiting = std::mem::replace(&mut *self.waiting.lock(), ended);
        self.total.subtract(waiting.bytes);
        self.reader.wake();
    }

    /// Waits until an input may have arrived in a local subscription's empty queue. Only one task may wait at
    /// a time.
    pub(super) async fn arrived(&self) {
        if let Reader::Local(arrived) = &self.reader {
            arrived.notified().await;
        }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.total.subtract(self.waiting.get_mut().bytes);
    }
}

/// The approximate size of an input in bytes.
fn size(input: &Input) -> usize {
    let contents = match input {
        Input::Delivery(
            _,
            Delivery::Message(_, Message::Snapshot { events } | Message::Changes { events, .. }),
        ) => events.iter().map(|event| size_of::<Event>() + event.row_bytes()).sum(),
        Input::Delivery(_, Delivery::Heartbeat(heartbeat)) => {
            heartbeat.bookmarks.len() * size_of::<(PartitionId, Position)>()
        }
        Input::Delivery(..) | Input::Disconnected(..) | Input::Check => 0,
    };
    size_of::<Input>() + contents
}
