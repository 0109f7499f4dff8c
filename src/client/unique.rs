//! Random ids, such as those of batches and of requests that start a job.

use std::hash::{BuildHasher, RandomState};

use tokio::time::Instant;

/// A number that no other caller draws. A random generator alone is not enough: forked processes, such as the
/// workers of a Python server, share its state. So the process id and the time are mixed in.
pub(super) fn unique_id() -> u64 {
    RandomState::new().hash_one((std::process::id(), Instant::now()))
}
