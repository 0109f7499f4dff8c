//! State transfer: *fills* a learner, a new replica, with a copy of the partition while writes go on
//! (protocol rule 17).
//!
//! The primary *pins* its last committed entry and replicates every later entry to the learner, as it does to
//! backups. At the same time it copies the state up to there in parts, one in flight at a time: rows,
//! sessions, the retained log, and finally a checksum to compare. `send` is the primary's side of this, and
//! `receive` the learner's.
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
//! A learner that has a disk and needs a full copy first gets the older log, onto its disk: see [`shipping`].
//!
//! A replica gets at most one fill while one primary keeps its role. A learner that cannot go on is proposed
//! for removal, and is replaced by a new replica with another join id. A new primary starts the fill from the
//! beginning.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod receive;
mod send;
mod shipping;
mod snapshot;

pub(crate) use receive::Receiver;
pub(super) use send::Sender;
pub(super) use shipping::Shipment;

/// The approximate bytes of rows, answers or entries in one part. Parts are small, because a node's other
/// work waits while it handles one.
const PART_BYTES: usize = 128 << 10;
