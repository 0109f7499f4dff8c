//! The slowest end-to-end tests: they wait for a node's timers, restart every node in turn, or fill a node's
//! memory. `cargo test` leaves them out, and `.ci/run` runs them:
//!
//! `cargo test --test slow`

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod feedback;
#[cfg(target_os = "linux")]
mod flood;
mod health;
mod joins;
#[cfg(target_os = "linux")]
mod lookups;
mod lost_log;
mod memory;
mod restart;
mod restore;
mod retrieval;
mod slow_reader;
mod stale;
mod stalled_body;
mod subscriptions;
mod verify;

#[path = "../support/mod.rs"]
mod support;

#[cfg(target_os = "linux")]
use support::small_node;
use support::{background, cards, job_end, node, nodes, old_directory, payments, process, requests, stumps};
