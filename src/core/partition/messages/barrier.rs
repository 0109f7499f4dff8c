//! The conditions for which a job can wait at a primary, and the point at which one was reached (protocol
//! rule 90).

use embergrid_types::{JobId, MapId, RowVersion};
use serde::{Deserialize, Serialize};

/// The point at which a primary has reached a barrier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The seq of the last entry before it.
    pub version: RowVersion,
    /// The last operation that has had to wait. Its number is valid in this tenure only.
    pub(crate) operation: u64,
}

/// The condition of a barrier. While it does not hold, the reply is `unavailable`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Barrier {
    /// None: it only waits for the commit.
    Committed,
    /// The partition has the job's definition of the map and its bindings, and there is memory for
    /// amendments.
    Definition,
    /// The map's events up to an earlier barrier are delivered.
    Delivered(Mark),
    /// No row has expired that the windows of this map or section still count. Otherwise the reply is
    /// `invalid`.
    Unexpired(MapId),
    /// None. The reply has the [horizons](crate::partition::WorkReply::Horizons) of the map's windows.
    Horizons,
    /// The partition knows this update job, and has no batch of it under way.
    Idle(JobId),
    /// The partition has the job's definition of the map, and the operations on it from before an earlier
    /// barrier have ended.
    Finished(Mark),
}
