//! Barriers, by which a job synchronizes with the primary of a partition (protocol rule 90).
//!
//! Before a job reads the rows of a partition, it has to know that earlier work is visible there. So it sends
//! a [`Barrier`] with a condition. The primary answers once the condition holds and all entries up to then
//! are committed. The answer is the position at which that happened, and a later barrier can refer to it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{JobId, RowVersion};
use serde::{Deserialize, Serialize};

/// The position at which a primary has reached a barrier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BarrierPosition {
    /// The seq of the last entry before it.
    pub version: RowVersion,
    /// The number of the last operation that had to wait, for example for its scores. It means nothing to a
    /// later primary.
    pub(crate) operation: u64,
}

/// The condition of a barrier. While it does not hold, the reply is `unavailable`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Barrier {
    /// No condition: the barrier only waits for the commit.
    Committed,
    /// The partition has the same definition of the map and of its scoring as the job, and there is memory
    /// for the job's changes of rows.
    Definition,
    /// The map's events from before an earlier barrier are delivered to the partitions of their entities.
    Delivered(BarrierPosition),
    /// No condition. The reply has the [horizons](crate::partition::WorkReply::Horizons) of the map's
    /// windows: the latest event times among its expired rows.
    Horizons,
    /// The partition knows this update job, and has no batch of it under way.
    Idle(JobId),
    /// The partition has the job's definition of the map, and the operations on it from before an earlier
    /// barrier have ended.
    Finished(BarrierPosition),
}
