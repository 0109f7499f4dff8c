//! PURE: the stages of jobs (protocol rule 90).
//!
//! A stage is an `async fn` that reads rows, computes, and submits its results to the primary. It reaches the
//! world only through a [`Host`], and does a bounded amount of work between two polls. A node polls it on the
//! score pool, and the simulator in its event loop. Every stage is idempotent, so a [`Pass`] may be dropped
//! at any time.

mod erase;
mod host;
mod pace;
mod pass;
mod rebuild;
pub(crate) mod replay;
pub(crate) mod score;
pub(crate) mod seed;
#[cfg(test)]
pub(crate) mod tests;
mod update;
mod verify;

pub use self::{
    host::{Host, Pending, WantedRow},
    pass::Pass,
    replay::events::{EventPage, EventQuery},
};
