//! A subscriber of a map. It runs a real `FanIn` on one of the nodes, and resumes at another if that node
//! ends.

use std::collections::{BTreeMap, VecDeque};

use embergrid_core::{
    fan_in::{FanIn, Notice},
    feed::{EventKinds, Message, Start, SubscriberId, Token, TokenKey},
};
use embergrid_types::{Epoch, Generation, Incarnation, MapId, NodeId, PartitionId, Position, Seq, Timestamp};

use super::{
    oracle::{
        Oracles, Verdict,
        feeds::{About, Follower},
    },
    process,
    target::Item,
};

/// Events that it takes before it has to be asked.
pub(crate) const CREDITS: u32 = 4;
const CLUSTER: u64 = 9;
/// Stands in a token for the position of a partition whose snapshot is unfinished.
const IN_SNAPSHOT: Position = Position { generation: Generation(u32::MAX), epoch: Epoch(0), seq: Seq(0) };

/// The connection of a subscription to one node. Its messages arrive in order in each direction, until it
/// breaks.
pub(crate) struct Session {
    /// The subscriber's name at that node.
    pub(crate) id: SubscriberId,
    pub(crate) incarnation: Incarnation,
    /// The requests that are on their way, and the time at which the last one arrives.
    pub(crate) requests: VecDeque<process::Message>,
    pub(crate) requested_us: u64,
    /// The time at which the last delivery arrives.
    pub(crate) delivered_us: u64,
}

/// A subscription on one node.
pub(crate) struct Subscription {
    /// Tells it from the subscriber's earlier ones.
    pub(crate) number: u64,
    pub(crate) host: NodeId,
    pub(crate) fan_in: FanIn,
    pub(crate) sessions: BTreeMap<NodeId, Session>,
    /// The time of the next attempt to open parts, if one is scheduled.
    pub(crate) retry_at_us: Option<u64>,
    /// The overruns that the subscriber has been told of.
    overruns: u64,
}

/// One subscriber.
pub(crate) struct Subscriber {
    pub(crate) about: About,
    pub(crate) followers: Vec<Follower>,
    /// None while it looks for a node, and after its sink has stopped.
    pub(crate) subscription: Option<Subscription>,
    /// By partition: the node at which it was opened last.
    pub(crate) sources: Vec<Option<NodeId>>,
    /// For a sink: what it has not read yet.
    pub(crate) inbox: Option<Vec<(PartitionId, Item)>>,
    /// Its sink has stopped.
    pub(crate) is_closed: bool,
}

impl Subscriber {
    /// One that begins with the rows as they are.
    pub(crate) fn new(about: About, partitions: u16) -> Self {
        Self::beginning(about, partitions, Follower::default)
    }

    /// One that begins with the next change.
    pub(crate) fn from_now(about: About, partitions: u16) -> Self {
        Self::beginning(about, partitions, Follower::from_now)
    }

    /// The subscription of a sink, which begins at a [`partial_token`](Self::partial_token) or with a
    /// snapshot.
    pub(crate) fn of_sink(about: About, partitions: u16, token: Option<&str>) -> Self {
        let mut subscriber = Subscriber { inbox: Some(Vec::new()), ..Self::new(about, partitions) };
        let positions = token.into_iter().flat_map(|token| Token::decode(token, &key()).unwrap().positions);
        for (follower, position) in subscriber.followers.iter_mut().zip(positions) {
            if position != IN_SNAPSHOT {
                *follower = Follower::at(position);
            }
        }
        subscriber
    }

    fn beginning(about: About, partitions: u16, follower: fn() -> Follower) -> Self {
        let partitions = usize::from(partitions);
        Subscriber {
            about,
            followers: (0..partitions).map(|_| follower()).collect(),
            subscription: None,
            sources: vec![None; partitions],
            inbox: None,
            is_closed: false,
        }
    }

    /// The token after all that it was told, also during a snapshot.
    pub(crate) fn partial_token(&self, map: MapId) -> String {
        let positions =
            self.followers.iter().map(|follower| follower.place().unwrap_or(IN_SNAPSHOT)).collect();
        Token { cluster: CLUSTER, map, filter: 0, positions }.encode(&key())
    }

    /// Subscribes at a node, after all that it has been told.
    pub(crate) fn subscribe(&mut self, number: u64, host: NodeId, now: Timestamp, oracles: &Oracles) {
        let mut starts = Vec::new();
        for (partition, follower) in (0..).map(PartitionId).zip(&mut self.followers) {
            let start = follower.resume(oracles.of(partition), now);
            if start == Start::Snapshot
                && let Some(inbox) = &mut self.inbox
            {
                inbox.push((partition, Item::SnapshotBegin));
            }
            starts.push(start);
        }

        let fan_in = FanIn::new(starts, EventKinds::ALL, now);
        let sessions = BTreeMap::new();
        self.subscription =
            Some(Subscription { number, host, fan_in, sessions, retry_at_us: None, overruns: 0 });
    }

    /// Has the oracle judge the notices of the subscription, and then its positions. Returns the number of
    /// partitions that were reported as unavailable.
    pub(crate) fn read(&mut self, oracles: &Oracles) -> Result<u64, String> {
        let mut unavailable = 0;
        while let Some(subscription) = &mut self.subscription
            && let Some(notice) = subscription.fan_in.next_notice()
        {
            match notice {
                Notice::Events { partition, events, upto: None } => {
                    self.take(partition, &Message::Snapshot { events }, oracles)?;
                }
                Notice::Events { partition, events, upto: Some(upto) } => {
                    let place = self.followers[usize::from(partition.0)].place();
                    let after =
                        place.ok_or_else(|| format!("changes of partition {partition} out of turn"))?;
                    self.take(partition, &Message::Changes { after, upto, events }, oracles)?;
                }
                Notice::Overrun { partition } => {
                    let overruns = subscription.fan_in.overruns();
                    let has_missed_changes =
                        std::mem::replace(&mut subscription.overruns, overruns) < overruns;
                    self.followers[usize::from(partition.0)].begin();
                    let item = if has_missed_changes { Item::Overrun } else { Item::SnapshotBegin };
                    self.inbox.iter_mut().for_each(|inbox| inbox.push((partition, item.clone())));
                }
                Notice::Unavailable { .. } => unavailable += 1,
                Notice::SnapshotEnd | Notice::Bookmark => {}
            }
        }

        // A position that has moved without a notice claims that the subscriber has missed nothing up to
        // there.
        for partition in (0..).map(PartitionId).take(self.followers.len()) {
            let position = self.subscription.as_ref().and_then(|open| open.fan_in.position(partition));
            let follower = &self.followers[usize::from(partition.0)];
            let Some(upto) = position.filter(|position| follower.place() != Some(*position)) else {
                continue;
            };
            let message = match follower.is_in_snapshot() {
                true => Message::SnapshotEnd { at: upto },
                false => {
                    Message::Changes { after: follower.place().unwrap_or(upto), upto, events: Vec::new() }
                }
            };
            self.take(partition, &message, oracles)?;
        }
        Ok(unavailable)
    }

    fn take(&mut self, partition: PartitionId, message: &Message, oracles: &Oracles) -> Verdict {
        let follower = &mut self.followers[usize::from(partition.0)];
        let said = follower.take(message, &self.about, oracles.of(partition));
        said.map_err(|broken| format!("partition {partition}: {broken}"))?;
        if let Some(inbox) = &mut self.inbox {
            inbox.extend(Item::all_of(message).into_iter().map(|item| (partition, item)));
        }
        Ok(())
    }
}

fn key() -> TokenKey {
    TokenKey::derive(CLUSTER, b"secret")
}
