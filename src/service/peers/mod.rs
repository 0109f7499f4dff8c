//! Calls between nodes on behalf of their clients.
//!
//! [`gather`] sends a request to the primary of every partition, and [`scan`] reads the rows of a partition
//! to answer one. Each subject defines its own calls, and registers them when the
//! [service starts](crate::start).

pub mod gather;
pub(crate) mod scan;

use std::time::Duration;

/// Timeout for the reply of another node.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a node's part of a report, which is needed most while something is wrong.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
