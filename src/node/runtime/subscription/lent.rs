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
const GONE_US: u64 = 10_000_000;
/// The maximum number of remote subscribers, over all nodes.
const MOST: usize = 65_536;

/// The remote subscribers, by their node and the id that it assigned.
pub(super) type Lent = HashMap<(NodeId, u64), Reading>;

/// The local state of one subscriber on another node.
#[derive(Debug)]
pub(super) struct Reading {
    id: SubscriberId,
    filter: RowFilter,
    queue: Arc<Queue>,
    parts: BTreeSet<PartitionId>,
    asked_us: u64,
}

/// Handles a [`Change`]: opens parts, grants credits, or closes the subscriber.
pub(super) fn change(node: &Grid, from: NodeId, change: Change) -> Result<()> {
    let shared = &node.inner.shared;
    let key = (from, change.what.subscriber);
    let mut lent = shared.subscribers.lent.lock();
    if change.is_over {
        if let Some(reading) = lent.remove(&key) {
            end(shared, &reading);
        }
        return Ok(());
    }
    if !lent.contains_key(&key) {
        if lent.len() >= MOST {
            return Err(Error::overloaded("other nodes have too many subscriptions here"));
        }
        let filter = filter(&node.catalog(), &change)?;
        let (id, queue) = shared.subscribers.add();
        let asked_us = shared.clock.mono_us();
        lent.insert(key, Reading { id, filter, queue, parts: BTreeSet::new(), asked_us });
    }
    let Some(reading) = lent.get_mut(&key) else { return Ok(()) };
    let (id, count) = (reading.id, shared.readers.len());
    let mut inputs = Vec::new();
    for Opening { partition, start, credits } in change.opens {
        if usize::from(partition.0) >= count {
            return Err(Error::invalid(format!("there is no partition {partition}")));
        }
        reading.parts.insert(partition);
        let filter = reading.filter.clone();
        inputs.push((
            partition,
            feed::Input::Subscribe { id, filter, kinds: change.what.kinds, start, credits },
        ));
    }
    let known = change.credits.into_iter().filter(|(partition, _)| reading.parts.contains(partition));
    inputs.extend(known.map(|(partition, credits)| (partition, feed::Input::Credit { id, credits })));
    // Unlock first: a worker may deliver to subscribers on this thread.
    drop(lent);
    for (partition, input) in inputs {
        shared.post(partition, Input::Feed(partition, input));
    }
    Ok(())
}

fn filter(catalog: &Catalog, change: &Change) -> Result<RowFilter> {
    let map = catalog.map_by_id(change.what.map).ok_or_else(|| {
        Error::unavailable(format!("this node does not know the map {} (yet)", change.what.map))
    })?;
    RowFilter::compile(map, change.what.condition.as_deref())
}

/// Handles a long poll: returns the queued items, waiting up to [`HOLD`] for the first.
pub(super) async fn poll(node: Grid, from: NodeId, subscriber: u64) -> Result<Vec<(PartitionId, Item)>> {
    let queue = {
        let shared = &node.inner.shared;
        let mut lent = shared.subscribers.lent.lock();
        let reading = lent.get_mut(&(from, subscriber)).ok_or_else(|| {
            Error::unavailable("this node does not know the subscription; it may have expired")
        })?;
        reading.asked_us = shared.clock.mono_us();
        reading.queue.clone()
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
pub(in crate::runtime) fn expire_lent(shared: &Arc<Shared>) {
    let now_us = shared.clock.mono_us();
    let gone: Vec<Reading> = {
        let mut lent = shared.subscribers.lent.lock();
        let is_gone = |reading: &Reading| now_us.saturating_sub(reading.asked_us) > GONE_US;
        lent.extract_if(|_, reading| is_gone(reading)).map(|(_, reading)| reading).collect()
    };
    gone.iter().for_each(|reading| end(shared, reading));
}

fn end(shared: &Arc<Shared>, reading: &Reading) {
    shared.subscribers.remove(reading.id);
    for partition in &reading.parts {
        let cancel = feed::Input::Cancel { id: reading.id };
        shared.post(*partition, Input::Feed(*partition, cancel));
    }
}
