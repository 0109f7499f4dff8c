//! The registry of this node's subscribers. It routes the deliveries of the change feeds to each subscriber's
//! queue, and ends the slowest subscribers when the queues together exceed their memory limit.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use embergrid_core::{fan_in::Input, feed::SubscriberId};
use embergrid_types::{Error, Incarnation, NodeId};
use parking_lot::{Mutex, RwLock};

use super::{
    isolation::Isolation,
    queue::{Queue, Reader, TotalSize},
    remote_feeds::RemoteFeeds,
    remote_subscribers::Session,
};

/// The subscribers of this node, and those of other nodes that read its feeds.
#[derive(Debug)]
pub(in crate::runtime) struct Subscribers {
    queues: RwLock<HashMap<SubscriberId, Arc<Queue>>>,
    next: AtomicU64,
    total: Arc<TotalSize>,
    /// The other nodes whose feeds this one has read.
    pub(super) remote_feeds: Mutex<HashMap<NodeId, RemoteFeeds>>,
    /// The other nodes that read this one's feeds.
    pub(super) sessions: Mutex<HashMap<NodeId, Session>>,
    pub(super) isolation: Isolation,
}

impl Subscribers {
    /// Creates an empty registry whose queues may hold `max_bytes` in total.
    pub(in crate::runtime) fn new(incarnation: Incarnation, max_bytes: usize) -> Self {
        Subscribers {
            queues: RwLock::default(),
            next: AtomicU64::new(incarnation.0 << 32),
            total: Arc::new(TotalSize::new(max_bytes)),
            remote_feeds: Mutex::default(),
            sessions: Mutex::default(),
            isolation: Isolation::default(),
        }
    }

    pub(super) fn add(&self, reader: Reader) -> (SubscriberId, Arc<Queue>) {
        let id = SubscriberId(self.unique_number());
        let queue = Arc::new(Queue::new(reader, self.total.clone()));
        self.queues.write().insert(id, queue.clone());
        (id, queue)
    }

    /// Allocates a number for a subscriber or a session. The high 32 bits are the node's incarnation, which
    /// rises with every start, so the numbers also ascend across restarts.
    pub(super) fn unique_number(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn remove(&self, id: SubscriberId) {
        self.queues.write().remove(&id);
    }

    /// The size of all queues.
    pub(in crate::runtime) fn queued_bytes(&self) -> usize {
        self.total.bytes()
    }

    /// Whether the queues hold more than half of their limit.
    pub(super) fn is_half_full(&self) -> bool {
        self.total.is_half_full()
    }

    /// Moves inputs into the queues of their subscribers.
    pub(in crate::runtime) fn deliver(&self, inputs: &mut Vec<(SubscriberId, Input)>) {
        if inputs.is_empty() {
            return;
        }
        let queues = self.queues.read();
        for (id, input) in inputs.drain(..) {
            if let Some(queue) = queues.get(&id) {
                queue.push(input);
            }
        }
    }

    /// Asks each subscription of this node to check for partitions that have gone silent.
    pub(super) fn check_local(&self) {
        for queue in self.queues.read().values().filter(|queue| queue.is_local()) {
            queue.push(Input::Check);
        }
    }

    /// Waits until the queues have grown beyond the limit. Only one task may wait at a time.
    pub(in crate::runtime) async fn limit_exceeded(&self) {
        self.total.exceeded.notified().await;
    }

    /// Ends the subscribers with the largest queues until the total is within the limit.
    pub(in crate::runtime) fn bound_bytes(&self) {
        while self.total.is_exceeded() {
            let queues = self.queues.read();
            let slowest = queues.values().max_by_key(|queue| queue.bytes());
            let Some(slowest) = slowest.filter(|queue| queue.bytes() > 0) else { return };

            // The error is transient: resuming from the last token misses nothing that is still in the log.
            slowest.end(
                Error::unavailable("the subscriber reads too slowly, and the node needs the memory")
                    .hint("read faster, or subscribe to fewer rows; resume with the last token"),
            );
        }
    }

    /// The number of subscribers.
    pub(in crate::runtime) fn len(&self) -> usize {
        self.queues.read().len()
    }
}

#[cfg(test)]
mod tests {
    use embergrid_core::{
        feed::{Delivery, Event, EventKind, Message},
        store::{Parts, Record},
    };
    use embergrid_types::{Class, Key, NodeId, PartitionId, RowVersion};
    use futures_util::FutureExt;

    use super::*;

    const BYTES: usize = 1 << 20;

    /// Rows of 1 MiB each. They share their memory, but are counted separately.
    fn rows(count: usize) -> Input {
        let row = Record::new(&Parts {
            key: Key::from(1).packed(),
            value: &vec![7; BYTES],
            row_version: RowVersion(1),
            expires_at: None,
            unscored: false,
            source_tag: None,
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
        let message = Message::Snapshot { events: vec![event; count] };
        Input::Delivery(NodeId(1), Delivery::Message(PartitionId(0), message))
    }

    #[test]
    fn the_slowest_subscriber_is_cut_off_when_too_much_waits_for_all() {
        let subscribers = Subscribers::new(Incarnation(1), 128 * BYTES);
        let queues = [(); 3].map(|()| subscribers.add(Reader::local()).1);
        let max = 128;
        for (queue, share) in queues.iter().zip([2, 3, 4]) {
            assert!(subscribers.limit_exceeded().now_or_never().is_none());
            queue.push(rows(max / share));
        }
        assert!(subscribers.limit_exceeded().now_or_never().is_some());
        subscribers.bound_bytes();
        let [slowest, slow, other] = queues;
        assert_eq!(slowest.pop().unwrap_err().class, Class::Unavailable);
        slowest.push(rows(max));
        subscribers.bound_bytes();
        assert!(slow.pop().unwrap().is_some() && other.pop().unwrap().is_some(), "the others go on");
        assert_eq!(subscribers.queued_bytes(), 0);
    }

    #[test]
    fn a_subscriber_that_does_not_read_is_checked_only_once() {
        let subscribers = Subscribers::new(Incarnation(1), BYTES);
        let (_, queue) = subscribers.add(Reader::local());
        for _ in 0..2 {
            subscribers.check_local();
            subscribers.check_local();
            assert!(matches!(queue.pop(), Ok(Some(Input::Check))));
            assert!(matches!(queue.pop(), Ok(None)));
        }
    }
}
