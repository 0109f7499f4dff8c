//! The queue of a subscriber, and the registry of this node's subscribers.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard, RwLock};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::remote_subscribers::RemoteSubscribers;
use embergrid_base::types::{Error, Incarnation, PartitionId, Result};
use embergrid_core::feed::{self, SubscriberId};

/// An item from the source of one part.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Item {
    /// A message of the feed.
    Message(feed::Message),
    /// The source has ended.
    End(Error),
}

/// The undelivered items of one subscriber, bounded by the credits that it has granted.
#[derive(Debug)]
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    arrived: Notify,
    total: Arc<TotalSize>,
}

/// The size of all subscriber queues on this node.
#[derive(Debug)]
struct TotalSize {
    bytes: AtomicUsize,
    /// Above this size, the slowest subscriber is cut off.
    max_bytes: usize,
    exceeded: Notify,
}

impl TotalSize {
    fn add(&self, bytes: usize) {
        if self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > self.max_bytes {
            self.exceeded.notify_one();
        }
    }

    fn subtract(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn is_exceeded(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.max_bytes
    }
}

#[derive(Debug, Default)]
struct Waiting {
    items: VecDeque<(PartitionId, Item)>,
    bytes: usize,
    is_cut_off: bool,
}

impl Queue {
    fn new(total: Arc<TotalSize>) -> Self {
        Queue { waiting: Mutex::default(), arrived: Notify::new(), total }
    }

    pub(super) fn push(&self, partition: PartitionId, item: Item) {
        self.push_all([(partition, item)]);
    }

    /// Adds items. They are dropped if the subscriber was cut off.
    pub(super) fn push_all(&self, items: impl IntoIterator<Item = (PartitionId, Item)>) {
        let mut waiting = self.waiting.lock();
        if waiting.is_cut_off {
            return;
        }
        for (partition, item) in items {
            let bytes = item.size();
            waiting.bytes += bytes;
            self.total.add(bytes);
            waiting.items.push_back((partition, item));
        }
        drop(waiting);
        self.arrived.notify_one();
    }

    /// Takes the next item. Fails if the subscriber was cut off.
    pub(super) fn pop(&self) -> Result<Option<(PartitionId, Item)>> {
        let mut waiting = self.waiting()?;
        Ok(self.next(&mut waiting))
    }

    /// Takes items from the front until their size reaches `max_bytes`.
    pub(super) fn take(&self, max_bytes: usize) -> Result<Vec<(PartitionId, Item)>> {
        let mut waiting = self.waiting()?;
        let (mut items, before) = (Vec::new(), waiting.bytes);
        while before - waiting.bytes < max_bytes
            && let Some(item) = self.next(&mut waiting)
        {
            items.push(item);
        }
        Ok(items)
    }

    fn waiting(&self) -> Result<MutexGuard<'_, Waiting>> {
        let waiting = self.waiting.lock();
        if waiting.is_cut_off { Err(too_slow()) } else { Ok(waiting) }
    }

    fn next(&self, waiting: &mut Waiting) -> Option<(PartitionId, Item)> {
        let next = waiting.items.pop_front()?;
        let bytes = next.1.size();
        waiting.bytes -= bytes;
        self.total.subtract(bytes);
        Some(next)
    }

    pub(super) fn bytes(&self) -> usize {
        self.waiting.lock().bytes
    }

    /// Drops all queued and future items.
    fn cut_off(&self) {
        let cut_off = Waiting { is_cut_off: true, ..Waiting::default() };
        let waiting = std::mem::replace(&mut *self.waiting.lock(), cut_off);
        self.total.subtract(waiting.bytes);
        self.arrived.notify_one();
    }

    /// Waits until an item may have arrived. Only one task may wait at a time.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.total.subtract(self.waiting.get_mut().bytes);
    }
}

/// The error is transient: resuming from the last token misses nothing that is still in the log.
fn too_slow() -> Error {
    Error::unavailable("the subscriber reads too slowly, and the node needs the memory")
        .hint("read faster, or subscribe to fewer rows; resume with the last token")
}

impl Item {
    /// The approximate size in bytes.
    fn size(&self) -> usize {
        let events = match self {
            Item::Message(feed::Message::Snapshot { events } | feed::Message::Changes { events, .. }) => {
                &events[..]
            }
            Item::Message(_) | Item::End(_) => &[],
        };
        let rows = events.iter().flat_map(|event| [Some(&event.row), event.old.as_ref()]).flatten();
        size_of::<Self>() + rows.map(|row| row.size() + size_of::<feed::Event>()).sum::<usize>()
    }
}

/// The subscribers of this node, and those of other nodes that read its feeds.
#[derive(Debug)]
pub(in crate::runtime) struct Subscribers {
    queues: RwLock<HashMap<SubscriberId, Arc<Queue>>>,
    next: AtomicU64,
    pub(super) remote: Mutex<RemoteSubscribers>,
    total: Arc<TotalSize>,
}

impl Subscribers {
    /// Creates an empty registry whose queues may hold `max_bytes` in total. Subscriber ids include the
    /// incarnation, so they are unique across restarts.
    pub(in crate::runtime) fn new(incarnation: Incarnation, max_bytes: usize) -> Self {
        Subscribers {
            queues: RwLock::default(),
            next: AtomicU64::new(incarnation.0 << 32),
            remote: Mutex::default(),
            total: Arc::new(TotalSize { bytes: AtomicUsize::new(0), max_bytes, exceeded: Notify::new() }),
        }
    }

    pub(super) fn add(&self) -> (SubscriberId, Arc<Queue>) {
        let id = self.number();
        let queue = Arc::new(Queue::new(self.total.clone()));
        self.queues.write().insert(id, queue.clone());
        (id, queue)
    }

    /// Allocates a unique id, for a subscriber or a pump.
    pub(super) fn number(&self) -> SubscriberId {
        SubscriberId(self.next.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn remove(&self, id: SubscriberId) {
        self.queues.write().remove(&id);
    }

    /// The size of all queues.
    pub(in crate::runtime) fn queued_bytes(&self) -> usize {
        self.total.bytes.load(Ordering::Relaxed)
    }

    /// Routes the output of the partitions' feeds to the subscribers' queues.
    pub(in crate::runtime) fn deliver(&self, effects: &mut Vec<(PartitionId, feed::Effect)>) {
        if effects.is_empty() {
            return;
        }
        let queues = self.queues.read();
        for (partition, effect) in effects.drain(..) {
            let (to, item) = match effect {
                feed::Effect::Deliver { to, message } => (to, Item::Message(message)),
                feed::Effect::End { to, error } => (to, Item::End(error)),
            };
            if let Some(queue) = queues.get(&to) {
                queue.push(partition, item);
            }
        }
    }

    /// Waits until the queues have grown beyond the limit. Only one task may wait at a time.
    pub(in crate::runtime) async fn limit_exceeded(&self) {
        self.total.exceeded.notified().await;
    }

    /// Cuts off the subscribers with the largest queues until the total is within the limit.
    pub(in crate::runtime) fn bound_bytes(&self) {
        while self.total.is_exceeded() {
            let queues = self.queues.read();
            let slowest = queues.values().max_by_key(|queue| queue.bytes());
            let Some(slowest) = slowest.filter(|queue| queue.bytes() > 0) else { return };
            slowest.cut_off();
        }
    }

    /// The number of subscribers.
    pub(in crate::runtime) fn len(&self) -> usize {
        self.queues.read().len()
    }
}

#[cfg(test)]
mod tests {
    use embergrid_base::types::{Class, Key, RowVersion};
    use embergrid_core::{
        feed::{Event, EventKind, Message},
        store::{Parts, Record},
    };
    use futures_util::FutureExt;

    use super::*;

    const BYTES: usize = 1 << 20;

    /// Rows of 1 MiB each. They share their memory, but are counted separately.
    fn rows(count: usize) -> Item {
        let row = Record::new(&Parts {
            key: Key::from(1).packed(),
            value: &vec![7; BYTES],
            row_version: RowVersion(1),
            expires_at: None,
            unscored: false,
            source_mark: None,
            lineage: Default::default(),
        });
        let event = Event {
            kind: EventKind::Snapshot,
            row,
            old: None,
            version: RowVersion(1),
            at: None,
            cause: None,
            failure: None,
        };
        Item::Message(Message::Snapshot { events: vec![event; count] })
    }

    #[test]
    fn the_slowest_subscriber_is_cut_off_when_too_much_waits_for_all() {
        let subscribers = Subscribers::new(Incarnation(1), 128 * BYTES);
        let queues = [(); 3].map(|()| subscribers.add().1);
        let max = 128;
        for (queue, share) in queues.iter().zip([2, 3, 4]) {
            assert!(subscribers.limit_exceeded().now_or_never().is_none());
            queue.push(PartitionId(0), rows(max / share));
        }
        assert!(subscribers.limit_exceeded().now_or_never().is_some());
        subscribers.bound_bytes();
        let [slowest, slow, other] = queues;
        assert_eq!(slowest.pop().unwrap_err().class, Class::Unavailable);
        slowest.push(PartitionId(0), rows(max));
        subscribers.bound_bytes();
        assert!(slow.pop().unwrap().is_some() && other.pop().unwrap().is_some(), "the others go on");
        assert_eq!(subscribers.total.bytes.load(Ordering::Relaxed), 0);
    }
}
