//! Effects: the output of a worker.

use std::sync::Arc;

use embergrid_catalog::Map;
use embergrid_definitions::{enrich::Incident, rolling::Untimely};
use embergrid_types::{Error, NodeId, PartitionId, PlacementVersion};

use super::{LogRead, Proposed};
use crate::{
    feed,
    partition::{
        Decided, Difference, Dormant, Entry, FillKind, NewLabel, Origin, Outcome, ProcessorTask, ReasonsTask,
        Request, ScoreTask, Served, WorkReply,
    },
    store::Reader,
};

/// An action that the caller carries out for the worker. Messages for other nodes are not effects: see
/// [`Worker::send`](super::Worker::send).
pub enum Effect {
    /// Answer a request.
    Reply {
        /// The recipient of the answer.
        origin: Origin,
        /// The answer.
        answer: Result<Outcome, Error>,
    },
    /// Answer the batch of a source or a job.
    WorkReply(Origin, Result<WorkReply, Error>),
    /// Compute reasons and hand them back as [`Input::Explained`](super::Input::Explained), without fail.
    Explain(PartitionId, ReasonsTask),
    /// Compute scores and hand them back as [`Input::Scored`](super::Input::Scored), without fail while the
    /// replica [wants](crate::partition::Core::wants) them.
    Score(PartitionId, ScoreTask),
    /// Run a processor and hand its output back as [`Input::Invoked`](super::Input::Invoked), without fail.
    Invoke(PartitionId, Box<ProcessorTask>),
    /// Send a request to the partition's new primary.
    Forward(Forward),
    /// Propose a configuration change.
    Propose(Proposed),
    /// Read the partition through this reader from now on; none: this node is not its primary.
    Read(PartitionId, Option<Reader>),
    /// Pass a delivery to a subscriber.
    Feed(feed::SubscriberId, feed::Delivery),
    /// An entry is committed and applied here, whatever the replica's role. See
    /// [`Setup::reports_commits`](super::Setup::reports_commits).
    Committed(PartitionId, Arc<Entry>),
    /// Drop a replica that this node holds no longer. To free its rows takes milliseconds, and many may go at
    /// once: done in the worker's turn, it would delay heartbeats until the node is taken for dead.
    Free(Box<Dormant>),
    /// Read entries from disk, and hand them back as [`Input::LogRead`](super::Input::LogRead).
    ReadLog(LogRead),
    /// Tell the operator: replicas hold different rows, and nobody can say which are right.
    Differ(Difference),
    /// Count an event of this map that is out of order.
    Untimely(Arc<Map>, Untimely),
    /// Count an irregularity in the enrichment of this map.
    Incident(Arc<Map>, Incident),
    /// Count a decision.
    Decided(Decided),
    /// Count a label.
    Labelled(NewLabel),
    /// Compare the revisions of a binding on this row, if there is time.
    Served(Served),
    /// Count a fill of a replica on this node that begins.
    Fill(FillKind),
    /// Count a stream that was given up because its other end was silent.
    LinkTimeout,
}

/// A request that waited while its primary handed over its role (protocol rule 18). It is not resolved yet,
/// and it keeps its id: a caller that cannot send it may refuse it as one for another primary.
#[derive(Clone, Debug)]
pub struct Forward {
    /// The node of the new primary.
    pub to: NodeId,
    /// The partition.
    pub partition: PartitionId,
    /// The placement that makes it the primary: the receiver may have yet to hear of it.
    pub placement: PlacementVersion,
    /// The request as it came. Its answer goes to its origin.
    pub request: Box<Request>,
}
