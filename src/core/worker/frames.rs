//! The messages between nodes. The frames of one tick for another node are sent in one message, where they
//! fit.

use std::{mem, vec::Drain};

use embergrid_types::{JoinId, NodeId, Now, PartitionId};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{Effect, Envelope, LinkMessage, Worker, WorkerId};
use crate::partition::{Body, Frame, Input};

/// Bytes of frames after which a message is full, about.
const MESSAGE_BYTES: usize = 4 << 20;

/// A kind of traffic. Each has a connection of its own, so that a copy never delays a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// The steady flow of writes, which should take the cheapest way: the entries and acknowledgements of
    /// links, and the messages between partitions.
    Writes,
    /// Frames, the heartbeats of idle links, and repeats between partitions. They must arrive even while
    /// [`Traffic::Writes`] stalls.
    Replication,
    /// Parts of the copies that fill learners: large, and in no hurry.
    Fill,
}

impl Traffic {
    const ALL: [Traffic; 3] = [Traffic::Writes, Traffic::Replication, Traffic::Fill];
}

/// A message from a worker to another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// Frames from this worker, each for the worker of its partition.
    Frames(WorkerId, Vec<Frame>),
    /// For the one worker that it names.
    Link(Box<LinkMessage>),
    /// Messages between partitions that no link has taken along, each for the worker of its receiver.
    Exchanges(Vec<Envelope>),
}

impl PeerMessage {
    /// Splits a message among the `workers` of the receiving node. `deliver` gets the number of a worker, and
    /// its part.
    pub fn route(mut self, workers: usize, mut deliver: impl FnMut(usize, PeerMessage)) {
        if let PeerMessage::Link(link) = &mut self
            && !link.envelopes.is_empty()
        {
            PeerMessage::Exchanges(mem::take(&mut link.envelopes)).split(workers, &mut deliver);
        }
        self.split(workers, &mut deliver);
    }

    /// The messages between partitions that it carries.
    pub fn envelopes(&self) -> &[Envelope] {
        match self {
            PeerMessage::Frames(..) => &[],
            PeerMessage::Link(link) => &link.envelopes,
            PeerMessage::Exchanges(envelopes) => envelopes,
        }
    }

    fn split(self, workers: usize, deliver: &mut impl FnMut(usize, PeerMessage)) {
        match self {
            PeerMessage::Link(link) if usize::from(link.to) >= workers => {}
            PeerMessage::Link(ref link) => deliver(link.to.into(), self),
            _ if workers == 1 => deliver(0, self),
            PeerMessage::Frames(from, frames) => by_worker(frames, workers, |frame| frame.partition)
                .for_each(|(worker, frames)| deliver(worker, PeerMessage::Frames(from, frames))),
            PeerMessage::Exchanges(envelopes) => by_worker(envelopes, workers, |envelope| envelope.to)
                .for_each(|(worker, envelopes)| deliver(worker, PeerMessage::Exchanges(envelopes))),
        }
    }
}

/// The items of each worker that has any.
fn by_worker<T: Clone>(
    items: Vec<T>,
    workers: usize,
    partition: fn(&T) -> PartitionId,
) -> impl Iterator<Item = (usize, Vec<T>)> {
    let mut parts = vec![Vec::new(); workers];
    items.into_iter().for_each(|item| parts[usize::from(partition(&item).0) % workers].push(item));
    parts.into_iter().enumerate().filter(|(_, part)| !part.is_empty())
}

impl Worker {
    /// Hands out the messages of a tick. Those between partitions may be for this node. Keep those of one
    /// kind of traffic in order. The caller may drop messages when its queues are full; the cores retransmit.
    pub fn send(&mut self, mut send: impl FnMut(NodeId, Traffic, PeerMessage)) {
        // Batches first: a frame that overtakes the entries of its partition has them sent again.
        self.send_links(|to, traffic, message| send(to, traffic, PeerMessage::Link(Box::new(message))));
        self.router.send(&mut send);
        let from = self.id();
        self.frames
            .send(|to, traffic, frames| send(to, traffic, PeerMessage::Frames(from, frames.collect())));
    }

    pub(super) fn receive(
        &mut self,
        now: Now,
        node: NodeId,
        message: PeerMessage,
        effects: &mut Vec<Effect>,
    ) {
        let (remote, frames) = match message {
            PeerMessage::Link(message) => return self.handle_link(now, node, *message, effects),
            PeerMessage::Frames(remote, frames) => (remote, frames),
            PeerMessage::Exchanges(envelopes) => {
                return self.receive_exchanges(now, node, envelopes, effects);
            }
        };
        if frames.iter().any(|frame| matches!(frame.body, Body::Prepared { .. } | Body::Lease { .. })) {
            self.open_link(node, remote);
        }
        frames.into_iter().for_each(|frame| self.handle_frame(now, frame, effects));
    }

    pub(super) fn handle_frame(&mut self, now: Now, frame: Frame, effects: &mut Vec<Effect>) {
        match frame.to {
            JoinId::NOBODY => self.answer_survey(&frame),
            _ => self.tell(now, frame.partition, Input::Frame(frame), effects),
        }
    }
}

/// Frames on their way out, by destination. The buffers keep their capacity from tick to tick.
#[derive(Default)]
pub(super) struct Frames {
    /// Few enough to be searched one by one.
    nodes: SmallVec<[ToNode; 4]>,
}

struct ToNode {
    node: NodeId,
    by_traffic: [Vec<Frame>; Traffic::ALL.len()],
}

impl Frames {
    pub(super) fn push(&mut self, node: NodeId, frame: Frame) {
        self.push_as(Traffic::Replication, node, frame);
    }

    pub(super) fn push_as(&mut self, traffic: Traffic, node: NodeId, frame: Frame) {
        let at = self.nodes.iter().position(|to| to.node == node).unwrap_or_else(|| {
            self.nodes.push(ToNode { node, by_traffic: Default::default() });
            self.nodes.len() - 1
        });
        self.nodes[at].by_traffic[traffic as usize].push(frame);
    }

    /// Hands out one message after the other.
    pub(super) fn send(&mut self, mut send: impl FnMut(NodeId, Traffic, Drain<'_, Frame>)) {
        for ToNode { node, by_traffic } in &mut self.nodes {
            for (traffic, frames) in Traffic::ALL.into_iter().zip(by_traffic) {
                while !frames.is_empty() {
                    let count = fitting(frames.iter().map(Frame::payload));
                    send(*node, traffic, frames.drain(..count));
                }
            }
        }
    }
}

/// The number of leading items of these sizes that fit into one message: at least one.
pub(super) fn fitting(sizes: impl Iterator<Item = usize>) -> usize {
    let mut bytes = 0;
    let fits = sizes.take_while(|size| {
        let fits = bytes < MESSAGE_BYTES;
        bytes += size;
        fits
    });
    fits.count()
}
