//! Subscriptions over all partitions: a snapshot of the rows, then every change, read from the primaries.
//!
//! - [`open`]: opens a subscription, and validates its resume token;
//! - [`queue`]: the queue of a subscriber, and the registry of this node's subscribers;
//! - [`loans`]: extra flow control credits for large rows;
//! - [`parts`]: the progress and the source of a subscription in each partition;
//! - [`remote`]: the calls by which nodes read each other's feeds;
//! - [`pump`]: reads the feeds of one other node for one subscription;
//! - [`remote_subscribers`]: serves this node's feeds to subscribers on other nodes.
//!
//! If the source of a part ends (the primary has moved, or its node is down), the part is reopened at the
//! current primary, after the last delivered position. The subscriber notices only a pause.

mod loans;
mod open;
mod parts;
mod pump;
mod queue;
mod remote;
mod remote_subscribers;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::sync::watch;

pub(super) use self::{queue::Subscribers, remote::answer, remote_subscribers::expire_remote_subscribers};

use self::{
    loans::Loans,
    parts::{Part, Source},
    pump::Pump,
    queue::{Item, Queue},
    remote::{FeedSpec, Opening},
};
use super::{fan_out::FanOut, shared::Shared};
use embergrid_base::types::{Epoch, Error, Generation, NodeId, PartitionId, Position, Result, Seq};
use embergrid_core::{
    catalog::Catalog,
    feed::{self, Event, EventKinds, Start, SubscriberId, Token, TokenKey},
    filter::RowFilter,
    worker::Input,
};

/// Stands in a token for the position of a partition whose snapshot is unfinished. No log reaches it.
const IN_SNAPSHOT: Position = Position { generation: Generation(u32::MAX), epoch: Epoch(0), seq: Seq(0) };

/// The next item of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Rows of the snapshot, or changes.
    Events {
        /// The partition they belong to.
        partition: PartitionId,
        /// The events, in order, with those that report a [failure](Event::failure) of the condition.
        events: Vec<Event>,
        /// The partition's position after them; `None` for rows of the snapshot.
        upto: Option<Position>,
    },
    /// The snapshot is complete in every partition.
    SnapshotEnd,
    /// No matching change has occurred, but there is a newer token.
    Bookmark,
    /// Changes of this partition were missed, or its snapshot was interrupted. A new snapshot of it follows.
    Overrun {
        /// The affected partition.
        partition: PartitionId,
    },
}

/// The parameters of a subscription.
struct Target {
    filter: RowFilter,
    condition: Option<String>,
    kinds: EventKinds,
    filter_hash: u64,
    start: Vec<Start>,
}

/// A continuous query: rows, then every change, of all partitions. Ends when dropped.
pub struct Subscription {
    id: SubscriberId,
    shared: Arc<Shared>,
    queue: Arc<Queue>,
    filter: RowFilter,
    condition: Option<String>,
    kinds: EventKinds,
    credits: u32,
    loans: Loans,
    token: Token,
    /// The token has advanced since the last notice.
    has_moved: bool,
    /// The subscriber has a token to resume from, or was notified of one.
    is_resumable: bool,
    overruns: u64,
    key: TokenKey,
    /// By partition.
    parts: Vec<Part>,
    /// Schedules the opening of parts, and their reopening after a source has ended.
    fan_out: FanOut,
    pumps: HashMap<NodeId, Pump>,
    /// Tells the pumps when their nodes are down.
    catalog: watch::Receiver<Arc<Catalog>>,
}

impl Subscription {
    fn open(
        shared: &Arc<Shared>,
        catalog: watch::Receiver<Arc<Catalog>>,
        target: Target,
        credits: u32,
    ) -> Subscription {
        let (id, queue) = shared.subscribers.add();
        let position = |start: &Start| match start {
            Start::After(position) => *position,
            Start::Snapshot | Start::Now => Position::default(),
        };
        let token = Token {
            cluster: shared.cluster,
            map: target.filter.map(),
            filter: target.filter_hash,
            positions: target.start.iter().map(position).collect(),
        };
        let mut subscription = Subscription {
            id,
            shared: shared.clone(),
            queue,
            filter: target.filter,
            condition: target.condition,
            kinds: target.kinds,
            credits,
            loans: Loans::default(),
            token,
            has_moved: false,
            is_resumable: target.start.iter().all(|start| matches!(start, Start::After(_))),
            overruns: 0,
            key: shared.token_key.clone(),
            // There is no retry limit: the subscriber decides how long to wait for a partition.
            fan_out: FanOut::new((0..target.start.len() as u16).map(PartitionId), Duration::MAX),
            parts: target.start.into_iter().map(Part::new).collect(),
            pumps: HashMap::new(),
            catalog,
        };
        // An error here recurs in `next`.
        let _ = subscription.open_parts();
        subscription
    }

    /// Waits for the next notice. An error ends the subscription. Cancel-safe.
    pub async fn next(&mut self) -> Result<Notice> {
        loop {
            // A subscriber without a snapshot needs a first token, even if the queue is never empty.
            if !self.is_resumable && self.has_moved && self.is_complete() {
                return Ok(self.bookmark());
            }
            while let Some((partition, item)) = self.queue.pop()? {
                let notice = match item {
                    Item::Message(message) => self.take(partition, message)?,
                    Item::End(error) => self.source_ended(partition, error)?,
                };
                if let Some(notice) = notice {
                    return Ok(notice);
                }
            }
            // One bookmark covers the new positions of all partitions.
            if self.has_moved && self.is_complete() {
                return Ok(self.bookmark());
            }
            self.open_parts()?;
            let due_us = self.fan_out.next_due_us();
            tokio::select! {
                () = self.queue.arrived() => {}
                () = self.shared.clock.sleep_until(due_us.unwrap_or_default()), if due_us.is_some() => {}
            }
        }
    }

    /// The token that resumes after the last notice; `None` until the snapshot is complete. It encodes and
    /// signs the positions of all partitions, so call this only when the token is needed.
    pub fn token(&self) -> Option<String> {
        self.is_complete().then(|| self.token.encode(&self.key))
    }

    /// A token that exists during a snapshot too, for [`Grid::resubscribe`](super::Grid::resubscribe). Partitions whose
    /// snapshot is unfinished begin it again; the others resume after the last notice.
    pub fn partial_token(&self) -> String {
        let mut token = self.token.clone();
        self.in_snapshot().for_each(|partition| token.positions[usize::from(partition.0)] = IN_SNAPSHOT);
        token.encode(&self.key)
    }

    /// The partitions that have no position yet, because their snapshot is unfinished.
    pub fn in_snapshot(&self) -> impl Iterator<Item = PartitionId> {
        (0..).zip(&self.parts).filter(|(_, part)| !part.is_filled()).map(|(at, _)| PartitionId(at))
    }

    /// The last entry of a partition that the notices so far cover; none while its snapshot is unfinished.
    pub fn reached(&self, partition: PartitionId) -> Option<Seq> {
        let at = usize::from(partition.0);
        self.parts[at].is_filled().then(|| self.token.positions[at].seq)
    }

    /// The number of times that a partition has missed changes. Unlike [`Notice::Overrun`], it leaves out the restarts of
    /// unfinished snapshots.
    pub fn overruns(&self) -> u64 {
        self.overruns
    }

    /// The [cost](Event::cost) of the events that one partition may send before they are read.
    pub fn window(&self) -> u32 {
        self.credits
    }

    fn bookmark(&mut self) -> Notice {
        (self.has_moved, self.is_resumable) = (false, true);
        Notice::Bookmark
    }

    fn is_complete(&self) -> bool {
        self.parts.iter().all(Part::is_filled)
    }

    /// Opens the parts that have no source and are due.
    fn open_parts(&mut self) -> Result<()> {
        let assigned = self.fan_out.assign(&self.shared.primaries.load(), self.shared.clock.mono_us())?;
        for (node, partitions) in assigned {
            partitions.into_iter().for_each(|partition| self.open_part(partition, node));
        }
        Ok(())
    }

    fn open_part(&mut self, partition: PartitionId, node: NodeId) {
        let part = &mut self.parts[usize::from(partition.0)];
        let start = part.start(self.token.positions[usize::from(partition.0)]);
        if node == self.shared.me {
            part.opened(Source::Here);
            let (id, filter, credits) = (self.id, self.filter.clone(), self.credits);
            let subscribe = feed::Input::Subscribe { id, filter, kinds: self.kinds, start, credits };
            self.shared.post(partition, Input::Feed(partition, subscribe));
            return;
        }
        part.opened(Source::There(node));
        let opening = Opening { partition, start, credits: self.credits };
        let pump = self.pumps.remove(&node).filter(|pump| pump.open(opening));
        let pump = pump.unwrap_or_else(|| {
            let pump =
                Pump::start(&self.shared, self.catalog.clone(), node, self.reading(), self.queue.clone());
            // A new pump either accepts the part, or ends it with an item.
            pump.open(opening);
            pump
        });
        self.pumps.insert(node, pump);
    }

    /// Describes this subscription for a new pump. Each pump gets a new id, so that it cannot receive items
    /// that its predecessor left unread on the other node.
    fn reading(&self) -> FeedSpec {
        let (map, condition) = (self.filter.map(), self.condition.clone());
        FeedSpec { subscriber: self.shared.subscribers.number().0, map, condition, kinds: self.kinds }
    }

    /// Handles the end of a part's source. A transient error reopens the part; any other ends the
    /// subscription.
    fn source_ended(&mut self, partition: PartitionId, error: Error) -> Result<Option<Notice>> {
        self.fan_out.retry(partition, error, self.shared.clock.mono_us(), fastrand::u64(..))?;
        self.loans.cancel(partition);
        self.lend();
        let restarts = self.parts[usize::from(partition.0)].ended();
        Ok(restarts.then_some(Notice::Overrun { partition }))
    }

    fn take(&mut self, partition: PartitionId, message: feed::Message) -> Result<Option<Notice>> {
        let at = usize::from(partition.0);
        self.fan_out.served(partition);
        self.give_back(partition, message.cost());
        Ok(match message {
            feed::Message::Snapshot { events } => {
                self.parts[at].has_given();
                Some(Notice::Events { partition, events, upto: None })
            }
            feed::Message::SnapshotEnd { at: position } => {
                self.token.positions[at] = position;
                self.parts[at].filled();
                self.is_complete().then(|| {
                    (self.has_moved, self.is_resumable) = (false, true);
                    Notice::SnapshotEnd
                })
            }
            feed::Message::Changes { after, upto, events } => {
                let known = self.token.positions[at];
                if self.parts[at].is_filled() && after != known {
                    // Never hide a gap or a duplicate from the subscriber.
                    return Err(Error::internal(format!(
                        "expected the changes of partition {partition} after {known}, got those after {after}"
                    ))
                    .hint("subscribe again with the last token"));
                }
                self.parts[at].filled();
                self.token.positions[at] = upto;
                if events.is_empty() {
                    self.has_moved = true;
                    return Ok(None);
                }
                Some(Notice::Events { partition, events, upto: Some(upto) })
            }
            feed::Message::Overrun => {
                self.overruns += u64::from(self.parts[at].is_filled());
                self.parts[at].overrun();
                Some(Notice::Overrun { partition })
            }
            feed::Message::Unused { .. } => None,
            feed::Message::Blocked { credits } => {
                self.loans.request(partition, credits);
                self.lend();
                None
            }
        })
    }

    /// Returns the credits of a consumed message to its partition.
    fn give_back(&mut self, partition: PartitionId, credits: u32) {
        let own = self.loans.repay(partition, credits);
        if own > 0 {
            self.credit(partition, own);
        }
        self.lend();
    }

    /// Lends credits to partitions that lack them.
    fn lend(&mut self) {
        while let Some((partition, credits)) = self.loans.grant() {
            self.credit(partition, credits);
        }
    }

    fn credit(&self, partition: PartitionId, credits: u32) {
        match self.parts[usize::from(partition.0)].source() {
            Some(Source::Here) => {
                let credit = feed::Input::Credit { id: self.id, credits };
                self.shared.post(partition, Input::Feed(partition, credit));
            }
            Some(Source::There(node)) => {
                if let Some(pump) = self.pumps.get(&node) {
                    pump.credit(partition, credits);
                }
            }
            None => {}
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.shared.subscribers.remove(self.id);
        for (partition, part) in (0..).map(PartitionId).zip(&self.parts) {
            if part.source() == Some(Source::Here) {
                let cancel = feed::Input::Cancel { id: self.id };
                self.shared.post(partition, Input::Feed(partition, cancel));
            }
        }
    }
}
