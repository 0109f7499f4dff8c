//! Links: one stream of entries, acknowledgements and leases for each pair of workers (protocol rules 86 to
//! 89).
//!
//! - `message`: the wire format;
//! - `sender`: the half of a link for the partitions that are led here; `primaries` connects it with their
//!   cores;
//! - `receiver`: the half for those that are led at the other end; `backups` connects it with their cores.
//!
//! Architecture invariants:
//! - A link holds no entry and no lease, only their numbers. Dropping it loses nothing: its partitions go on
//!   with frames.
//! - A message may be lost, repeated or overtaken. That costs time and nothing else.

mod backoff;
mod backups;
mod message;
mod primaries;
mod queue;
mod receiver;
mod sender;

use std::iter;

use backoff::AttachBackoff;
use embergrid_base::mutant::Mutant;
use embergrid_types::{NodeId, Now, PartitionId, Seq};
use message::StreamId;
pub use message::{LinkMessage, LinkSummary, WorkerId};
use receiver::Receiver;
use sender::Sender;
use smallvec::SmallVec;

use super::{Effect, Traffic, Worker};
use crate::{
    partition::{self, Body, Core, Frame, PrefetchStep},
    store::PREFETCH_BATCH,
};

/// The links of a worker. They are few enough to be searched one by one.
#[derive(Default)]
pub(super) struct Links {
    all: Vec<Link>,
    /// The number of streams that were begun.
    streams: u64,
}

struct Link {
    node: NodeId,
    remote: WorkerId,
    sender: Sender,
    receiver: Receiver,
    backoff: AttachBackoff,
}

impl Link {
    fn may_attach(&self, now_us: u64) -> bool {
        self.backoff.is_over(now_us) && self.sender.may_attach()
    }
}

impl Links {
    /// When a link needs a flush at the latest.
    pub(super) fn next_deadline(&self) -> u64 {
        self.all.iter().fold(u64::MAX, |due_us, link| due_us.min(link.sender.next_deadline()))
    }

    /// Drops the unused links to nodes that are no longer members.
    pub(super) fn keep_nodes(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.all.retain(|link| is_member(link.node) || link.sender.is_in_use() || link.receiver.is_in_use());
    }

    /// The kind of traffic of a frame for a node.
    pub(super) fn traffic_of(&self, node: NodeId, frame: &Frame) -> Traffic {
        let is_attached = |link: usize| self.all[link].sender.is_attached(frame.partition);
        match frame.body {
            // A backup answers no comparison that a later commit mark has overtaken.
            Body::Compare { .. } if self.position(node, frame.partition).is_some_and(is_attached) => {
                Traffic::Writes
            }
            Body::Fill { .. } => Traffic::Fill,
            _ => Traffic::Replication,
        }
    }

    /// The link to the worker that has a partition on another node.
    #[inline]
    fn position(&self, node: NodeId, partition: PartitionId) -> Option<usize> {
        self.all.iter().position(|link| link.node == node && link.remote.owns(partition))
    }
}

impl Worker {
    pub(super) fn id(&self) -> WorkerId {
        let number = self.setup.number as u16;
        let workers = self.setup.workers as u16;
        WorkerId { incarnation: self.setup.incarnation, number, workers, is_durable: self.is_durable }
    }

    pub(super) fn send_links(&mut self, mut send: impl FnMut(NodeId, Traffic, LinkMessage)) {
        let from = self.id();
        for Link { node, remote, sender, receiver, .. } in &mut self.links.all {
            let mut acknowledgement = receiver.take_acknowledgement();
            loop {
                let batch = sender.take_batch(acknowledgement.is_some());
                if batch.is_none() && acknowledgement.is_none() {
                    break;
                }
                let is_busy = (batch.is_some() && !sender.is_idle())
                    || (acknowledgement.is_some() && !receiver.is_idle());
                let traffic = if is_busy { Traffic::Writes } else { Traffic::Replication };
                let envelopes = self.router.take_for(*node, traffic);
                send(
                    *node,
                    traffic,
                    LinkMessage {
                        from,
                        to: remote.number,
                        batch,
                        acknowledgement: acknowledgement.take(),
                        envelopes,
                    },
                );
            }
        }
    }

    /// Finds or opens the link to a worker. Those to another process of its node are closed.
    pub(super) fn open_link(&mut self, node: NodeId, remote: WorkerId) -> usize {
        if let Some(link) = self.links.all.iter().position(|link| link.node == node && link.remote == remote)
        {
            return link;
        }
        let is_stale =
            |link: &Link| link.node == node && WorkerId { number: remote.number, ..link.remote } != remote;
        while let Some(stale) = self.links.all.iter().position(is_stale) {
            self.restart_stream(stale);
            self.links.all.remove(stale);
        }
        let sender = self.new_sender();
        self.links.all.push(Link {
            node,
            remote,
            sender,
            receiver: Receiver::default(),
            backoff: AttachBackoff::default(),
        });
        self.links.all.len() - 1
    }

    pub(super) fn handle_link(
        &mut self,
        now: Now,
        node: NodeId,
        message: LinkMessage,
        effects: &mut Vec<Effect>,
    ) {
        let link = self.open_link(node, message.from);
        if let Some(acknowledgement) = message.acknowledgement {
            self.take_acknowledgement(now, link, &acknowledgement, effects);
        }
        if let Some(batch) = message.batch {
            self.take_batch(now, link, batch, effects);
        }
    }

    /// Does what is due on all links at the end of a tick.
    pub(super) fn flush_links(&mut self, now: Now, effects: &mut Vec<Effect>) {
        for link in 0..self.links.all.len() {
            self.flush_sender(now, link, effects);
            self.note_logged(link);
        }
    }

    /// Takes a partition off all links, before its replica adopts another configuration.
    pub(super) fn leave_links(&mut self, partition: PartitionId) {
        for link in 0..self.links.all.len() {
            self.detach(link, partition);
            let receiver = &mut self.links.all[link].receiver;
            if receiver.detach(partition) && !Mutant::LeasesDetached.is_on() {
                receiver.refuse(partition);
            }
        }
    }

    /// Takes the entries that `next` yields through their commit. They are prefetched in groups.
    #[inline]
    fn commit_each(
        &mut self,
        link: usize,
        effects: &mut Vec<Effect>,
        mut next: impl FnMut(&mut Link) -> Option<(PartitionId, Seq)>,
        commit: impl Fn(&mut Core, Seq, &mut Vec<partition::Effect>),
    ) {
        loop {
            let entries: SmallVec<[_; PREFETCH_BATCH]> =
                iter::from_fn(|| next(&mut self.links.all[link])).take(PREFETCH_BATCH).collect();
            self.prefetch(entries.iter().map(|&(partition, seq)| (partition, PrefetchStep::Commit(seq))));
            for &(partition, seq) in &entries {
                self.with_core(partition, effects, |core, effects| commit(core, seq, effects));
            }
            if entries.len() < PREFETCH_BATCH {
                return;
            }
        }
    }

    fn new_sender(&mut self) -> Sender {
        self.links.streams += 1;
        Sender::new(
            StreamId { incarnation: self.setup.incarnation, number: self.links.streams },
            self.setup.timing,
        )
    }
}
