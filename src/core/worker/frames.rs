//! Frame coalescing: the frames of one tick for another node are sent in one message, where they fit.

use std::vec::Drain;

use smallvec::SmallVec;

use crate::partition::{Body, Frame};
use embergrid_base::types::NodeId;

/// Bytes of frames after which a message is full, about.
const MESSAGE_BYTES: usize = 4 << 20;

/// A kind of traffic. Each has a connection of its own, so that a copy never delays a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// Entries, acknowledgements and leases.
    Replication,
    /// Parts of the copies that fill learners: large, and in no hurry.
    Fill,
}

/// Frames on their way out, by destination. The buffers keep their capacity from tick to tick.
#[derive(Default)]
pub(super) struct Frames {
    /// Few enough to be searched one by one.
    nodes: SmallVec<[ToNode; 4]>,
}

struct ToNode {
    node: NodeId,
    replication: Vec<Frame>,
    fills: Vec<Frame>,
}

impl Frames {
    pub(super) fn push(&mut self, node: NodeId, frame: Frame) {
        let at = self.nodes.iter().position(|to| to.node == node).unwrap_or_else(|| {
            self.nodes.push(ToNode { node, replication: Vec::new(), fills: Vec::new() });
            self.nodes.len() - 1
        });
        let to = &mut self.nodes[at];
        match frame.body {
            Body::Fill { .. } => to.fills.push(frame),
            _ => to.replication.push(frame),
        }
    }

    /// Hands out one message after the other.
    pub(super) fn send(&mut self, mut send: impl FnMut(NodeId, Traffic, Drain<'_, Frame>)) {
        for ToNode { node, replication, fills } in &mut self.nodes {
            for (traffic, frames) in [(Traffic::Replication, replication), (Traffic::Fill, fills)] {
                while !frames.is_empty() {
                    let count = fitting(frames);
                    send(*node, traffic, frames.drain(..count));
                }
            }
        }
    }
}

/// The number of leading frames that fit into one message: at least one.
fn fitting(frames: &[Frame]) -> usize {
    let mut bytes = 0;
    let fits = frames.iter().take_while(|frame| {
        let fits = bytes < MESSAGE_BYTES;
        bytes += frame.payload();
        fits
    });
    fits.count()
}
