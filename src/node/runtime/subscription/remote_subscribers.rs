//! Serves this node's change feeds to subscribers on other nodes.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use super::{
    queue::{Item, Queue},
    remote::{ANSWER_BYTES, Change, HOLD, Opening},
};
use crate::runtime::{grid::Grid, shared::Shared};
use embergrid_base::types::{Error, NodeId, PartitionId, Result};
use embergrid_core::{
    catalog::Catalog,
    feed::{self, SubscriberId},
    filter::RowFilter,
    worker::Input,
};

/// A remote subscriber expires after this long without a poll.
const EXPIRY_US: u64 = 10_000_000;
/// The maximum number of remote subscribers, over all nodes.
const MAX_REMOTE_SUBSCRIBERS: usize = 65_536;

/// The remote subscribers, by their node and the id that it assigned.
pub(super) type RemoteSubscribers = HashMap<(NodeId, u64), RemoteSubscriber>;

/// The local state of one subscriber on another node.
#[derive(Debug)]
pub(super) struct RemoteSubscriber {
    id: SubscriberId,
    filter: RowFilter,
    queue: Arc<Queue>,
    parts: BTreeSet<PartitionId>,
    polled_us: u64,
}

/// Handles a [`Change`]: opens parts, grants credits, or closes the subscriber.
pub(super) fn change(node: &Grid, from: NodeId, change: Change) -> Result<()> {
    let shared = &node.inner.shared;
    let key = (from, change.spec.subscriber);
    let mut remote = shared.subscribers.remote.lock();
    if change.is_over {
        if let Some(reader) = remote.remove(&key) {
            end(shared, &reader);
        }
        return Ok(());
    }
    if !remote.contains_key(&key) {
        if remote.len() >= MAX_REMOTE_SUBSCRIBERS {
            return Err(Error::overloaded("other nodes have too many subscriptions here"));
        }
        let filter = filter(&node.catalog(), &change)?;
        let (id, queue) = shared.subscribers.add();
        let polled_us = shared.clock.mono_us();
        remote.insert(key, RemoteSubscriber { id, filter, queue, parts: BTreeSet::new(), polled_us });
    }
    let Some(reader) = remote.get_mut(&key) else { return Ok(()) };
    let (id, count) = (reader.id, shared.readers.len());
    let mut inputs = Vec::new();
    for Opening { partition, start, credits } in change.opens {
        if usize::from(partition.0) >= count {
            return Err(Error::invalid(format!("there is no partition {partition}")));
        }
        reader.parts.insert(partition);
        let filter = reader.filter.clone();
        inputs.push((
            partition,
            feed::Input::Subscribe { id, filter, kinds: change.spec.kinds, start, credits },
        ));
    }
    let known = change.credits.into_iter().filter(|(partition, _)| reader.parts.contains(partition));
    inputs.extend(known.map(|(partition, credits)| (partition, feed::Input::Credit { id, credits })));
    // Unlock first: a worker may deliver to subscribers on this thread.
    drop(remote);
    for (partition, input) in inputs {
        shared.post(partition, Input::Feed(partition, input));
    }
    Ok(())
}

fn filter(catalog: &Catalog, change: &Change) -> Result<RowFilter> {
    let map = catalog.map_by_id(change.spec.map).ok_or_else(|| {
        Error::unavailable(format!("this node does not know the map {} (yet)", change.spec.map))
    })?;
    RowFilter::compile(map, change.spec.condition.as_deref())
}

/// Handles a long poll: returns the queued items, waiting up to [`HOLD`] for the first.
pub(super) async fn poll(node: Grid, from: NodeId, subscriber: u64) -> Result<Vec<(PartitionId, Item)>> {
    let queue = {
        let shared = &node.inner.shared;
        let mut remote = shared.subscribers.remote.lock();
        let reader = remote.get_mut(&(from, subscriber)).ok_or_else(|| {
            Error::unavailable("this node does not know the subscription; it may have expired")
        })?;
        reader.polled_us = shared.clock.mono_us();
        reader.queue.clone()
    };
    // A pending poll must not keep a stopping node alive.
    drop(node);
    let until = tokio::time::sleep(HOLD);
    tokio::pin!(until);
    loop {
        let items = queue.take(ANSWER_BYTES)?;
        if !items.is_empty() {
            return Ok(items);
        }
        tokio::select! {
            () = queue.arrived() => {}
            () = &mut until => return Ok(Vec::new()),
        }
    }
}

/// Closes the remote subscribers that have stopped polling.
pub(in crate::runtime) fn expire_remote_subscribers(shared: &Arc<Shared>) {
    let now_us = shared.clock.mono_us();
    let gone: Vec<RemoteSubscriber> = {
        let mut remote = shared.subscribers.remote.lock();
        let is_gone = |reader: &RemoteSubscriber| now_us.saturating_sub(reader.polled_us) > EXPIRY_US;
        remote.extract_if(|_, reader| is_gone(reader)).map(|(_, reader)| reader).collect()
    };
    gone.iter().for_each(|reader| end(shared, reader));
}

fn end(shared: &Arc<Shared>, reader: &RemoteSubscriber) {
    shared.subscribers.remove(reader.id);
    for partition in &reader.parts {
        let cancel = feed::Input::Cancel { id: reader.id };
        shared.post(*partition, Input::Feed(*partition, cancel));
    }
}
