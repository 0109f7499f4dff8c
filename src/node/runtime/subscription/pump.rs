//! Reads the feeds of one other node for one subscription.

use std::{collections::BTreeSet, sync::Arc, thread};

use tokio::sync::{mpsc, watch};

use super::{
    queue::{Item, Queue},
    remote::{CALL_TIMEOUT, Change, FeedSpec, Opening, Poll},
};
use crate::runtime::{call::unless_down, shared::Shared};
use embergrid_base::types::{Error, NodeId, PartitionId, Result};
use embergrid_core::catalog::Catalog;
use embergrid_net::Net;

/// A task that reads on behalf of a subscription, and ends with it.
pub(super) struct Pump {
    asked: mpsc::UnboundedSender<Asked>,
}

/// A request from the subscription to its pump.
#[derive(Debug)]
enum Asked {
    Open(Opening),
    Credit(PartitionId, u32),
}

impl Pump {
    pub(super) fn start(
        shared: &Arc<Shared>,
        catalog: watch::Receiver<Arc<Catalog>>,
        node: NodeId,
        spec: FeedSpec,
        queue: Arc<Queue>,
    ) -> Self {
        let (asked, asking) = mpsc::unbounded_channel();
        let net = shared.net.clone();
        let reading = Reading { node, spec, queue, asking, open: BTreeSet::new() };
        shared.runtime.spawn(reading.run(net, catalog));
        Pump { asked }
    }

    /// Opens a part on the other node. Returns false if the task has ended. Otherwise any failure of the part
    /// arrives as an [`Item::End`].
    pub(super) fn open(&self, opening: Opening) -> bool {
        self.asked.send(Asked::Open(opening)).is_ok()
    }

    /// Gives a part more credits.
    pub(super) fn credit(&self, partition: PartitionId, credits: u32) {
        // If the task has ended, so has the part.
        let _ = self.asked.send(Asked::Credit(partition, credits));
    }
}

/// The state of the pump's task.
struct Reading {
    node: NodeId,
    spec: FeedSpec,
    queue: Arc<Queue>,
    asking: mpsc::UnboundedReceiver<Asked>,
    open: BTreeSet<PartitionId>,
}

impl Reading {
    async fn run(mut self, net: Option<Net>, catalog: watch::Receiver<Arc<Catalog>>) {
        let node = self.node;
        let outcome = match net {
            // A poll of a killed node times out only long after its partitions have new primaries.
            Some(net) => unless_down(catalog, node, self.read(&net)).await,
            None => Err(Error::unavailable("this node has no peers")),
        };
        let Err(error) = outcome else { return };
        // Refuse new requests, and end the parts of those that are already queued.
        self.asking.close();
        while let Some(asked) = self.asking.recv().await {
            self.note(&asked);
        }
        self.end_all(&error);
    }

    /// Ends the parts that are open.
    fn end_all(&mut self, error: &Error) {
        let open = std::mem::take(&mut self.open);
        self.queue.push_all(open.into_iter().map(|partition| (partition, Item::End(error.clone()))));
    }

    /// Polls until the subscription is dropped or the other node is unreachable.
    async fn read(&mut self, net: &Net) -> Result<()> {
        let Some(first) = self.asking.recv().await else { return Ok(()) };
        self.change(net, first).await?;
        loop {
            let poll = Poll { subscriber: self.spec.subscriber };
            let polling = net.call(self.node, &poll, CALL_TIMEOUT);
            tokio::pin!(polling);
            let items = loop {
                tokio::select! {
                    items = &mut polling => break items?,
                    asked = self.asking.recv() => match asked {
                        Some(asked) => self.change(net, asked).await?,
                        None => return self.end(net).await,
                    },
                }
            };
            for (partition, item) in &items {
                if matches!(item, Item::End(_)) {
                    self.open.remove(partition);
                }
            }
            if !items.is_empty() {
                self.queue.push_all(items);
            }
        }
    }

    /// Sends `first` and all other queued requests in one call.
    async fn change(&mut self, net: &Net, first: Asked) -> Result<()> {
        let mut change =
            Change { spec: self.spec.clone(), opens: Vec::new(), credits: Vec::new(), is_over: false };
        let mut next = Some(first);
        while let Some(asked) = next {
            self.note(&asked);
            match asked {
                Asked::Open(opening) => {
                    // Opens are applied first, so the new part would get the credits of the one that has ended.
                    change.credits.retain(|(partition, _)| *partition != opening.partition);
                    change.opens.push(opening);
                }
                Asked::Credit(partition, credits) => change.credits.push((partition, credits)),
            }
            next = self.asking.try_recv().ok();
        }
        net.call(self.node, &change, CALL_TIMEOUT).await
    }

    fn note(&mut self, asked: &Asked) {
        if let Asked::Open(opening) = asked {
            self.open.insert(opening.partition);
        }
    }

    async fn end(&self, net: &Net) -> Result<()> {
        let (spec, opens, credits) = (self.spec.clone(), Vec::new(), Vec::new());
        net.call(self.node, &Change { spec, opens, credits, is_over: true }, CALL_TIMEOUT).await
    }
}

/// Ends the parts if the task panics, or the subscription would wait for them forever.
impl Drop for Reading {
    fn drop(&mut self) {
        if thread::panicking() {
            self.asking.close();
            while let Ok(asked) = self.asking.try_recv() {
                self.note(&asked);
            }
            self.end_all(&Error::unavailable("the task that reads another node's changes has failed"));
        }
    }
}
