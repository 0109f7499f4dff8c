//! Random ids.

use std::hash::{BuildHasher, RandomState};

use tokio::time::Instant;

/// A number that no other caller draws. The generator alone is not enough: forked processes, such as the
/// workers of a Python server, share its state.
pub(super) fn unique_id() -> u64 {
    RandomState::new().hash_one((std::process::id(), Instant::now()))
}
