//! PURE: jobs, the computations that work through the stored rows of a map (protocol rule 90).
//!
//! Jobs score or update rows, backfill added features, compact rows, rebuild or verify window states (the
//! summaries of events from which rolling features are read), and erase entities. A job has one or more
//! *stages*, and each ends in all partitions before the next begins. The catalog records the current stage
//! and its finished partitions, and every node works on the partitions that it is the primary of. One attempt
//! at a stage is a [`Pass`].
//!
//! A stage is an `async fn` that reads rows, computes, and submits its results to the primary. It reaches the
//! world only through a [`Host`], and does a bounded amount of work between two polls. A node polls it on the
//! score pool, and the simulator in its event loop. Every stage is idempotent, so a pass may be dropped at
//! any time.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod compact;
mod erase;
mod host;
mod pace;
mod pass;
mod rebuild;
pub(crate) mod recall;
pub(crate) mod replay;
mod retry;
pub(crate) mod score;
pub(crate) mod seed;
mod sources;
#[cfg(test)]
pub(crate) mod tests;
mod update;
mod verify;

pub(crate) use self::pace::yield_now;
pub use self::{
    host::{Host, HostFuture, ReadHost, WantedRow},
    pace::TimeSlice,
    pass::Pass,
    replay::{
        events::{EventPage, EventQuery},
        history::{HistorySink, read_history},
        retrieval::{
            Retrieval, RetrievalPage, RetrievalQuery, RetrievalRequest, RetrievalScan, RetrievedBatch,
        },
        spill::Scratch,
    },
    sources::Sources,
};
