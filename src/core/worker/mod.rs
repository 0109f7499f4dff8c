//! PURE: the workers of a node, which own its replicas and dispatch the messages for them.
//!
//! Three state machines decide; threads, sockets, timers and models belong to their driver (a node's runtime,
//! or the simulator's scheduler):
//!
//! - [`Worker`]: owns a share of the partitions. It feeds their cores, starts and drops replicas as the
//!   placement says, serves subscriptions, and replicates their entries over one link to each other worker;
//! - [`Supervision`](supervision::Supervision): connects the node's failure detector with its workers and its
//!   peers;
//! - [`Proposals`]: batches the configuration changes that the node's primaries propose.
//!
//! One tick of a worker:
//!
//! 1. [`Worker::handle`], once for each message, then [`Worker::exchange`]; scores that are there at once are
//!    handed back before the tick ends; so are the receipts for [`Worker::take_writes`];
//! 2. [`Worker::flush`]: caches are evicted on full nodes, and the cores that took part append what they have
//!    to send;
//! 3. [`Worker::send`]: one message for each link, and for each node one with its frames and one with its
//!    remaining exchanges;
//! 4. [`Worker::serve_feeds`]: subscribers hear of what was committed, as far as the tick's step budget goes.
//!
//! Architecture invariants:
//! - A replica lives exactly as long as the placement names it on this node, under one join id. Its rows
//!   outlive it while the node is a former holder.
//! - A placement reaches the workers before any lease that was granted by it.
//! - Nothing here waits: what is lost on its way is repeated by the cores.

mod deadlines;
mod durable;
mod effect;
mod eviction;
mod exchanges;
mod feeds;
mod frames;
mod full_caches;
mod full_nodes;
mod input;
mod link;
mod machine;
mod memory;
mod per_unit;
mod placement;
mod primaries;
mod proposals;
mod recent;
pub mod supervision;
#[cfg(test)]
mod tests;
mod timekeeper;
mod unit;

pub use durable::LogRead;
pub use effect::{Effect, Forward};
pub use exchanges::Envelope;
pub use frames::{PeerMessage, Traffic};
pub use input::Input;
pub use link::{LinkMessage, LinkSummary, WorkerId};
pub use machine::{Setup, Worker};
pub use memory::{MemoryGauge, Sample};
pub use primaries::Primaries;
pub use proposals::{BatchId, Outcome, Proposals, Proposed, Refused, Settled};
pub use recent::RecentWrites;
pub use timekeeper::{ClockStatus, Offset, Reading};
