//! A subscriber of a map, in all its partitions: a stream from each primary, resumed from its token when that breaks.

use embergrid_base::types::{Epoch, Generation, Incarnation, MapId, NodeId, PartitionId, Position, Seq};
use embergrid_core::feed::{Start, SubscriberId, Token, TokenKey};

use super::oracle::History;
use super::oracle::feeds::{About, Follower};
use super::target::Item;

/// Events that it takes before it has to be asked.
pub(crate) const CREDITS: u32 = 4;
const CLUSTER: u64 = 9;
/// Stands in a token for the position of a partition whose snapshot is unfinished.
const IN_SNAPSHOT: Position = Position { generation: Generation(u32::MAX), epoch: Epoch(0), seq: Seq(0) };

/// One stream. What is sent on it arrives in order, or not at all.
#[derive(Clone, Copy)]
pub(crate) struct Link {
    pub(crate) id: SubscriberId,
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The last message arrives then.
    pub(crate) arrives_us: u64,
}

/// One subscriber.
pub(crate) struct Subscriber {
    pub(crate) about: About,
    pub(crate) followers: Vec<Follower>,
    pub(crate) links: Vec<Option<Link>>,
    /// By partition: the node whose stream broke last.
    pub(crate) left: Vec<Option<NodeId>>,
    /// Where it takes the primaries to be.
    pub(crate) places: Vec<NodeId>,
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

    /// The subscription of a sink, which begins at a [`partial_token`](Self::partial_token) or with a snapshot.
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
            links: vec![None; partitions],
            left: vec![None; partitions],
            places: vec![NodeId(1); partitions],
            inbox: None,
            is_closed: false,
        }
    }

    pub(crate) fn link(&mut self, partition: PartitionId) -> &mut Option<Link> {
        &mut self.links[usize::from(partition.0)]
    }

    pub(crate) fn follower(&mut self, partition: PartitionId) -> &mut Follower {
        &mut self.followers[usize::from(partition.0)]
    }

    /// The token after all that it was told, also during a snapshot.
    pub(crate) fn partial_token(&self, map: MapId) -> String {
        let positions =
            self.followers.iter().map(|follower| follower.place().unwrap_or(IN_SNAPSHOT)).collect();
        Token { cluster: CLUSTER, map, filter: 0, positions }.encode(&key())
    }

    /// Keeps items for its sink, if it has one.
    pub(crate) fn keep(&mut self, partition: PartitionId, items: impl FnOnce() -> Vec<Item>) {
        if let Some(inbox) = &mut self.inbox {
            inbox.extend(items().into_iter().map(|item| (partition, item)));
        }
    }

    /// Where a partition goes on: at the place in the token, if there is one.
    pub(crate) fn resume(&mut self, partition: PartitionId, map: MapId, history: &History) -> Start {
        let places: Option<Vec<Position>> = self.followers.iter().map(Follower::place).collect();
        if let Some(positions) = places {
            let key = key();
            let text = Token { cluster: CLUSTER, map, filter: 0, positions }.encode(&key);
            let token = Token::decode(&text, &key).expect("a token reads what it wrote");
            return Start::After(token.positions[usize::from(partition.0)]);
        }
        self.follower(partition).resume(history)
    }
}

fn key() -> TokenKey {
    TokenKey::derive(CLUSTER, b"secret")
}
