//! The slowest end-to-end tests: they wait for a node's timers, restart every node in turn, or fill a node's memory.
//! `cargo test` leaves them out, and `.ci/run` runs them:
//!
//! `cargo test --test slow`

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[cfg(target_os = "linux")]
mod flood;
mod health;
mod lost_log;
mod memory;
mod restart;
mod slow_reader;
mod stale;
mod stalled_body;

// The helpers of the other targets, of which these tests use only a part.
#[path = "../cluster/background.rs"]
mod background;
#[path = "../cluster/cards.rs"]
mod cards;
#[expect(dead_code)]
#[path = "../cluster/node.rs"]
mod node;
#[expect(dead_code)]
#[path = "../cluster/nodes.rs"]
mod nodes;
#[path = "../cluster/old_directory.rs"]
mod old_directory;
#[expect(dead_code)]
#[path = "../cluster/payments.rs"]
mod payments;
#[path = "../ports/mod.rs"]
mod ports;
#[expect(dead_code)]
#[path = "../cli/process.rs"]
mod process;
#[expect(dead_code)]
#[path = "../cluster/requests.rs"]
mod requests;
#[cfg(target_os = "linux")]
#[expect(dead_code)]
#[path = "../cli/small_node.rs"]
mod small_node;
