//! Subscriptions over all partitions: a snapshot of the rows, then every change, read from the primaries.
//!
//! Each primary has a *feed* of its partition's changes. A *part* is one partition of a subscription, and
//! *credits* are its flow control. A *token* holds the position of every part, from which a subscriber can
//! resume.
//!
//! [`FanIn`] decides which parts are opened where and when. This module carries its requests and deliveries:
//!
//! - [`open`]: opens a subscription, and validates its resume token;
//! - [`queue`]: the deliveries that wait for one subscriber;
//! - [`subscribers`]: the registry of this node's subscribers;
//! - [`isolation`]: detects that this node is cut off;
//! - [`remote`]: the calls by which nodes read each other's feeds;
//! - [`remote_feeds`]: reads the feeds of another node, for all subscriptions of this one;
//! - [`remote_subscribers`]: serves this node's feeds to subscribers on other nodes.

mod isolation;
mod open;
mod queue;
mod remote;
mod remote_feeds;
mod remote_subscribers;
mod subscribers;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::Catalog;
use embergrid_core::{
    fan_in::{FanIn, Notice, Request},
    feed,
    feed::{EventKinds, Start, SubscriberId, Token},
    filter::RowFilter,
    worker::Input,
};
use embergrid_types::{Epoch, Generation, NodeId, PartitionId, Position, Result, Seq};
use tokio::sync::watch;

use self::{
    queue::{Queue, Reader},
    remote::{Command, FeedSpec},
    remote_feeds::RemoteFeeds,
};
pub(super) use self::{remote::answer, subscribers::Subscribers};
use super::{Grid, shared::Shared};

/// Stands in a token for the position of a partition whose snapshot is unfinished. No log reaches it.
const IN_SNAPSHOT: Position = Position { generation: Generation(u32::MAX), epoch: Epoch(0), seq: Seq(0) };

/// The periodic work for subscriptions. Call it once a second: that is the interval of heartbeats.
pub(super) fn tick(grid: &Grid) {
    let shared = &grid.inner.shared;
    remote_subscribers::expire_sessions(shared);
    if shared.subscribers.len() > 0 {
        shared.broadcast(|| Input::Heartbeat);
    }

    shared.subscribers.isolation.observe(grid);
    shared.subscribers.check_local();
}

/// The parameters of a subscriber, as the feeds of this node need them.
#[derive(Debug)]
struct LocalSpec {
    id: SubscriberId,
    filter: RowFilter,
    kinds: EventKinds,
    /// The initial credits of each part.
    credits: u32,
    snapshot_credits: u32,
}

impl LocalSpec {
    fn new(id: SubscriberId, filter: RowFilter, spec: &FeedSpec) -> Self {
        let FeedSpec { kinds, credits, snapshot_credits, .. } = *spec;
        LocalSpec { id, filter, kinds, credits, snapshot_credits }
    }

    /// Passes a request to the feed of a partition on this node.
    fn send(&self, shared: &Shared, partition: PartitionId, request: Request) {
        let LocalSpec { id, kinds, credits, snapshot_credits, .. } = *self;
        let input = match request {
            Request::Open { attempt, start } => {
                let filter = self.filter.clone();
                feed::Input::Subscribe { id, attempt, filter, kinds, start, credits, snapshot_credits }
            }
            Request::Credit(credits) => feed::Input::Credit { id, credits },
        };
        shared.post(partition, Input::Feed(partition, input));
    }
}

/// Removes a subscriber from the registry, and from all feeds of this node.
fn unsubscribe(shared: &Shared, id: SubscriberId) {
    shared.subscribers.remove(id);
    for worker in 0..shared.status.len() {
        shared.post_to(worker, Input::Unsubscribe(id));
    }
}

/// A continuous query: rows, then every change, of all partitions. Ends when dropped.
pub struct Subscription {
    shared: Arc<Shared>,
    catalog: watch::Receiver<Arc<Catalog>>,
    fan_in: FanIn,
    queue: Arc<Queue>,
    local: LocalSpec,
    remote: Arc<FeedSpec>,
    /// The other nodes at which it has opened parts.
    nodes: BTreeMap<NodeId, RemoteFeeds>,
    /// Identifies the condition in tokens.
    condition_hash: u64,
}

impl Subscription {
    fn open(grid: &Grid, filter: RowFilter, spec: FeedSpec, starts: Vec<Start>) -> Subscription {
        let shared = grid.inner.shared.clone();
        let (id, queue) = shared.subscribers.add(Reader::local());
        let fan_in = FanIn::new(starts, spec.kinds, shared.now().wall);
        let mut subscription = Subscription {
            shared,
            catalog: grid.follow(),
            fan_in,
            queue,
            condition_hash: open::condition_hash(&filter),
            local: LocalSpec::new(id, filter, &spec),
            remote: Arc::new(spec),
            nodes: BTreeMap::new(),
        };
        subscription.send_requests();
        subscription
    }

    /// Waits until the subscription is certain to cover every later write. One that starts with a snapshot or
    /// from a token does so at once.
    ///
    /// # Errors
    /// As for [`next`](Self::next).
    pub async fn wait_until_begun(&mut self) -> Result<()> {
        while !self.fan_in.has_begun() {
            self.step().await?;
        }
        Ok(())
    }

    /// Waits for the next notice. Cancel-safe.
    ///
    /// # Errors
    /// An error ends the subscription. It is `unavailable` if the subscriber reads too slowly: the last token
    /// then resumes without a gap.
    pub async fn next(&mut self) -> Result<Notice> {
        loop {
            if let Some(notice) = self.fan_in.next_notice() {
                return Ok(notice);
            }
            self.step().await?;
        }
    }

    /// Handles one input. If there is none, waits until there may be, or until parts are due to be opened.
    async fn step(&mut self) -> Result<()> {
        if let Some(input) = self.queue.pop()? {
            self.fan_in.handle(input)?;
            self.send_requests();
            return Ok(());
        }

        match self.send_requests() {
            Some(retry_at_us) => tokio::select! {
                () = self.queue.arrived() => {}
                () = self.shared.clock.sleep_until(retry_at_us) => {}
            },
            None => self.queue.arrived().await,
        }
        Ok(())
    }

    /// The token that resumes after the last notice; `None` until the snapshot is complete. It encodes and
    /// signs the positions of all partitions, so call this only when the token is needed. A token that this
    /// has returned is not repeated by a *bookmark*, the notice that only advances the position.
    pub fn token(&mut self) -> Option<String> {
        if !self.fan_in.has_token() {
            return None;
        }
        self.fan_in.note_token();
        Some(self.partial_token())
    }

    /// A token that exists during a snapshot too, for [`Grid::resubscribe`]. Partitions whose snapshot is
    /// unfinished begin it again; the others resume after the last notice.
    pub fn partial_token(&self) -> String {
        self.encode(self.fan_in.positions())
    }

    /// The token of the positions at which the partitions have begun; `None` until the snapshot is complete.
    /// It leaves out the progress that some have made while others were unavailable.
    pub fn first_token(&self) -> Option<String> {
        self.fan_in.is_complete().then(|| self.encode(self.fan_in.first_positions()))
    }

    fn encode(&self, positions: impl Iterator<Item = Option<Position>>) -> String {
        let token = Token {
            cluster: self.shared.cluster,
            map: self.remote.map,
            filter: self.condition_hash,
            positions: positions.map(|position| position.unwrap_or(IN_SNAPSHOT)).collect(),
        };
        token.encode(&self.shared.token_key)
    }

    /// The partitions that have no position yet, because their snapshot is unfinished.
    pub fn in_snapshot(&self) -> impl Iterator<Item = PartitionId> {
        let positions = (0..).map(PartitionId).zip(self.fan_in.positions());
        positions.filter(|(_, position)| position.is_none()).map(|(partition, _)| partition)
    }

    /// The last entry of a partition that the notices so far cover; none while its snapshot is unfinished.
    pub fn reached(&self, partition: PartitionId) -> Option<Seq> {
        Some(self.fan_in.position(partition)?.seq)
    }

    /// The partitions that have been reported as [unavailable](Notice::Unavailable), and still are.
    pub fn unavailable(&self) -> impl Iterator<Item = PartitionId> {
        self.fan_in.unavailable()
    }

    /// The number of times that a partition has missed changes. Unlike [`Notice::Overrun`], it leaves out the
    /// restarts of unfinished snapshots.
    pub fn overruns(&self) -> u64 {
        self.fan_in.overruns()
    }

    /// The [cost](feed::Event::cost) of the events that one partition may send before they are read.
    pub fn window(&self) -> u32 {
        self.local.credits
    }

    /// Opens the parts that are due, and sends all requests. Returns the time at which further parts are due.
    fn send_requests(&mut self) -> Option<u64> {
        let mut retry_at_us = None;
        if self.fan_in.has_closed_parts() {
            let primaries = self.shared.primaries.load();
            retry_at_us = self.fan_in.open_parts(&primaries, self.shared.clock.mono_us(), fastrand::u64(..));
        }

        let mut remote: BTreeMap<NodeId, Vec<(PartitionId, Request)>> = BTreeMap::new();
        for (node, partition, request) in self.fan_in.take_requests() {
            if node == self.shared.me {
                self.local.send(&self.shared, partition, request);
            } else {
                remote.entry(node).or_default().push((partition, request));
            }
        }

        for (node, requests) in remote {
            // Credits alone need no description of the subscription.
            let opens = requests.iter().any(|(_, request)| matches!(request, Request::Open { .. }));
            let spec = opens.then(|| self.remote.clone());
            let feeds =
                self.nodes.entry(node).or_insert_with(|| RemoteFeeds::of(&self.shared, &self.catalog, node));
            feeds.send(self.local.id, Command::Requests { spec, requests });
        }
        retry_at_us
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        unsubscribe(&self.shared, self.local.id);
        for feeds in self.nodes.values() {
            feeds.send(self.local.id, Command::Close);
        }
    }
}
