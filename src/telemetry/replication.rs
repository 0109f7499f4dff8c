//! Metrics of replication.

use std::fmt;

use super::{
    family::Family,
    series::{Counter, FINE_DURATION, Histogram},
};

/// The metric families of replication.
#[derive(Debug)]
pub(super) struct Replication {
    pub(super) control_commits: Family<Histogram>,
    pub(super) differences: Family<Counter>,
    pub(super) fills: Family<Counter>,
    pub(super) link_timeouts: Family<Counter>,
}

impl Replication {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        Replication {
            control_commits: Family::new(
                "embergrid_control_commit_seconds",
                "From the proposal of a change of configurations by this node to its outcome.",
                &[],
                || Histogram::new(FINE_DURATION),
            ),
            differences: Family::new(
                "embergrid_replica_differences_total",
                "Times that replicas of a partition were found to hold different rows, with too few replicas \
                 to determine which are correct.",
                &[],
                Counter::default,
            ),
            link_timeouts: Family::new(
                "embergrid_link_timeouts_total",
                "Times that replication to another node stalled. If this keeps rising \
                 while all nodes are up, TCP between them or a disk is slow.",
                &[],
                Counter::default,
            ),
            fills: Family::new(
                "embergrid_fills_total",
                "Replicas that this node began to receive: as a whole `copy`, or by `catch_up` from the log.",
                &["kind"],
                Counter::default,
            ),
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.control_commits.write(out)?;
        self.differences.write(out)?;
        self.link_timeouts.write(out)?;
        self.fills.write(out)
    }
}
