//! Routing in a client's session: which *link* (the connection to one node) an operation is sent over, and
//! the send queues, which hold the *tags* that identify operations.

use std::collections::VecDeque;

use super::{
    link::LinkId,
    machine::{Session, State, Unanswered},
    operation::Operation,
};
use crate::topology::partition_of_packed;

impl<O: Operation> Session<O> {
    /// The link for a key: to the primary or, if that is disconnected, to another node, which forwards.
    /// `None` while no link is open, and during the grace period: the short wait for the primary's broken
    /// stream to come back.
    pub(super) fn route(&self, key: &[u8]) -> Option<LinkId> {
        if self.links.len() == 1 {
            // With one link the key need not be hashed.
            return self.links.iter().next().filter(|(_, link)| link.is_open).map(|(at, _)| LinkId(at));
        }

        let partition = self.partition(key);
        let Some((id, primary)) = self.primary(partition).and_then(|id| Some((id, self.links.get(id.0)?)))
        else {
            return self.forwarder(partition);
        };
        match (primary.is_open, primary.grace_until_us) {
            (true, _) => Some(id),
            (false, None) => self.forwarder(partition),
            (false, Some(_)) => None,
        }
    }

    /// Whether a link has an open stream.
    pub fn is_open(&self, link: LinkId) -> bool {
        self.links.get(link.0).is_some_and(|link| link.is_open)
    }

    /// The link to the primary of a key's partition, open or not; `None` if no primary is known.
    pub(super) fn primary_of(&self, key: &[u8]) -> Option<LinkId> {
        self.primary(self.partition(key))
    }

    fn primary(&self, partition: usize) -> Option<LinkId> {
        self.primaries.get(partition).copied().flatten()
    }

    fn partition(&self, key: &[u8]) -> usize {
        let count = u16::try_from(self.primaries.len()).unwrap_or(u16::MAX);
        usize::from(partition_of_packed(key, count).0)
    }

    /// An open link to a node that forwards the operations of a partition. Partitions are spread over all
    /// nodes; nodes outside the topology come last.
    fn forwarder(&self, partition: usize) -> Option<LinkId> {
        let open = |is_listed: bool| {
            self.links
                .iter()
                .filter(move |(_, link)| link.is_open && self.is_listed(link.node) == is_listed)
                .map(|(at, _)| LinkId(at))
        };
        let listed = open(true).count();
        match listed {
            0 => open(false).next(),
            _ => open(true).nth(partition % listed),
        }
    }

    /// The send queue of a link, or that of operations without one.
    pub(super) fn queue(&mut self, link: Option<LinkId>) -> &mut VecDeque<u32> {
        match link.and_then(|link| self.links.get_mut(link.0)) {
            Some(link) => &mut link.queue,
            None => &mut self.unrouted,
        }
    }

    /// Routes operations and puts them into send queues. Numbered operations come first, by their request
    /// number, because the lowest unanswered number limits how many new ones can be given out; the others
    /// follow in the order of submission.
    pub(super) fn enqueue(&mut self, tags: &[u32]) {
        if tags.is_empty() {
            return;
        }

        for tag in tags {
            let Some(unanswered) = self.unanswered.get_mut(*tag as usize) else { continue };
            if matches!(unanswered.state, State::Delayed { .. }) {
                self.delayed -= 1;
            }
            unanswered.state = State::Queued;
            let Some(unanswered) = self.unanswered.get(*tag as usize) else { continue };
            let link = self.route(unanswered.op.key());
            self.queue(link).push_back(*tag);
        }

        let unanswered = &self.unanswered;
        let rank = |tag: &u32| unanswered.get(*tag as usize).map(Unanswered::rank);
        for queue in self.links.iter_mut().map(|(_, link)| &mut link.queue).chain([&mut self.unrouted]) {
            queue.make_contiguous().sort_by_key(rank);
        }
    }

    /// Empties all send queues.
    pub(super) fn drain_queues(&mut self) -> Vec<u32> {
        let queues = self.links.iter_mut().map(|(_, link)| &mut link.queue).chain([&mut self.unrouted]);
        queues.flat_map(|queue| queue.drain(..)).collect()
    }

    /// Removes the tags of operations that have ended from the send queues.
    pub(super) fn purge_queues(&mut self) {
        let unanswered = &self.unanswered;
        for queue in self.links.iter_mut().map(|(_, link)| &mut link.queue).chain([&mut self.unrouted]) {
            queue.retain(|tag| unanswered.contains(*tag as usize));
        }
    }
}

impl<O> Unanswered<O> {
    /// The sort key in a send queue. Operations without a request number come last.
    fn rank(&self) -> (u64, u64) {
        let number = if self.number == 0 { u64::MAX } else { self.number };
        (number, self.order)
    }
}
