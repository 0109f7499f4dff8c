//! One *part* of a subscription, which covers one partition: how far the subscriber has got there, and the
//! node that the part is read from.
//!
//! A part is opened again whenever the partition's primary moves or the connection breaks. Messages of an
//! earlier attempt may then still be on their way. So attempts are numbered, and a part counts as open only
//! when its node has confirmed the latest one.

use embergrid_types::{NodeId, Position};

use super::Request;
use crate::feed::Start;

/// One partition of a subscription.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) progress: Progress,
    /// The first position that the part has had.
    pub(super) first_position: Option<Position>,
    /// The flow control credits that messages have used, and that have not been returned to the feed yet.
    /// Borrowed credits do not count.
    pub(super) used_credits: u32,
    /// The node that the part is read from, and whether that node has confirmed the latest attempt.
    source: Holder,
    /// The number of the latest attempt to open it.
    attempt: u32,
}

/// The events of a part that the subscriber has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// No events yet, so there is no position to resume from. The part opens with this start.
    Beginning(Start),
    /// Some rows of a snapshot, but not all.
    InSnapshot,
    /// All changes up to this position.
    At(Position),
}

/// The node that a part is read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holder {
    Closed,
    /// The node has yet to confirm the latest attempt. Its messages until then belong to earlier ones.
    Opening(NodeId),
    Open(NodeId),
}

impl Part {
    pub(super) fn new(start: Start) -> Self {
        let progress = Progress::Beginning(start);
        let mut part =
            Part { progress, first_position: None, used_credits: 0, source: Holder::Closed, attempt: 0 };
        if let Start::After(position) = start {
            part.set_progress(Progress::At(position));
        }
        part
    }

    /// Sets the progress, and remembers the first position that the part reaches.
    pub(super) fn set_progress(&mut self, progress: Progress) {
        self.progress = progress;
        self.first_position = self.first_position.or(self.position());
    }

    /// The position to resume from, if there is one.
    pub(super) fn position(&self) -> Option<Position> {
        match self.progress {
            Progress::At(position) => Some(position),
            Progress::Beginning(_) | Progress::InSnapshot => None,
        }
    }

    /// The node at which it is open or being opened.
    pub(super) fn node(&self) -> Option<NodeId> {
        match self.source {
            Holder::Opening(node) | Holder::Open(node) => Some(node),
            Holder::Closed => None,
        }
    }

    pub(super) fn is_open_at(&self, node: NodeId) -> bool {
        self.source == Holder::Open(node)
    }

    /// Begins an attempt to open it at a node, and returns the request for that node.
    pub(super) fn open(&mut self, node: NodeId) -> Request {
        self.source = Holder::Opening(node);
        self.attempt = self.attempt.wrapping_add(1);
        self.used_credits = 0;

        let start = match self.progress {
            Progress::Beginning(start) => start,
            Progress::InSnapshot => Start::Snapshot,
            Progress::At(position) => Start::After(position),
        };
        Request::Open { attempt: self.attempt, start }
    }

    /// Takes a node's confirmation of an attempt. Returns false if that is not the latest one.
    pub(super) fn confirm(&mut self, node: NodeId, attempt: u32) -> bool {
        let is_latest = self.source == Holder::Opening(node) && self.attempt == attempt;
        if is_latest {
            self.source = Holder::Open(node);
        }
        is_latest
    }

    /// Ends the present attempt, and returns its node; `None` if it was closed already.
    pub(super) fn close(&mut self) -> Option<NodeId> {
        let node = self.node();
        self.source = Holder::Closed;
        node
    }
}
