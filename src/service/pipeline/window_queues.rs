//! Limits how many windows of batch requests are in flight for a map with a slow model.
//!
//! A window is the part of a bulk request that is submitted at once, and the deadlines of its writes run from
//! then. If many requests began their windows together, those would miss their deadlines in the queue of the
//! scoring threads. So a window first takes a permit, of which a map has one for each thread.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use embergrid_types::MapId;
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// The longest time for which a window holds its permit. A window that waits for a silent node must not hold
/// up those for other partitions.
const MAX_HOLD: Duration = Duration::from_secs(1);

/// A FIFO queue for each map that has windows in flight. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct WindowQueues(Arc<Mutex<HashMap<MapId, Weak<Semaphore>>>>);

impl WindowQueues {
    /// Waits until fewer than `threads` windows of the map are in flight.
    pub(super) async fn take(&self, map: MapId, threads: usize) -> Option<OwnedSemaphorePermit> {
        self.queue(map, threads).acquire_owned().await.ok()
    }

    fn queue(&self, map: MapId, threads: usize) -> Arc<Semaphore> {
        let mut queues = self.0.lock();
        queues.retain(|_, queue| queue.strong_count() > 0);
        queues.get(&map).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::new(Semaphore::new(threads));
            queues.insert(map, Arc::downgrade(&queue));
            queue
        })
    }
}

/// Runs a window, and releases its permit when it is done or has taken too long.
pub(super) async fn with_permit<T>(
    permit: Option<OwnedSemaphorePermit>,
    window: impl Future<Output = T>,
) -> T {
    let mut window = pin!(window);
    if permit.is_some()
        && let Ok(output) = timeout(MAX_HOLD, &mut window).await
    {
        return output;
    }

    drop(permit);
    window.await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_window_waits_only_for_those_of_its_map() {
        let queues = WindowQueues::default();
        let take = |map| queues.take(MapId(map), 1).now_or_never();
        let first = take(1).unwrap();
        assert!(take(1).is_none() && take(2).is_some());
        drop(first);
        assert!(take(1).is_some());
    }

    #[tokio::test]
    async fn a_window_that_hangs_gives_up_its_permit() {
        let queues = WindowQueues::default();
        let first = queues.take(MapId(1), 1).await;
        // This window ends only once another has begun.
        assert!(with_permit(first, queues.take(MapId(1), 1)).await.is_some());
    }
}
