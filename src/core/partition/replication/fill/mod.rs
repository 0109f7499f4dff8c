//! State transfer: fills a learner with a copy of the partition (protocol rule 17).
//!
//! The primary pins its last committed entry and replicates every later entry to the learner, as it does to
//! backups. At the same time it copies the state up to there in parts, one in flight at a time: rows,
//! sessions, the retained log, and at last a checksum to compare.
//!
//! There is no snapshot: rows are copied shard by shard, each in its version of that moment, which may be
//! newer or older than the last entry that the learner has applied. The learner takes a row only if it has
//! none under that key and has not removed one. A row that it has comes from an entry after the pinned one,
//! so it is at least as new. A row that it gets too early will be written again by the entries that it has
//! yet to apply.
//!
//! A learner that has kept an older state answers the first part with its position. If the primary's log
//! reaches back that far, in memory or on disk, nothing is copied: the entries follow, then the checksum.
//!
//! A learner with a disk that is copied gets the older log first, onto its disk: see [`shipping`].
//!
//! There is one fill for a join id and a tenure of the primary. A learner that cannot go on is proposed for
//! removal, and its successor has another join id. A new primary starts the fill from the beginning.

mod receive;
mod send;
mod shipping;
mod snapshot;

pub(crate) use receive::Receiver;
pub(super) use send::Sender;
pub(super) use shipping::Shipment;

/// About how many bytes of rows, answers or entries one part holds. While a node handles a part, its other
/// work waits.
const PART_BYTES: usize = 128 << 10;
