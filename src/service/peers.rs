//! Calls between nodes on behalf of their clients.

use std::time::Duration;

use super::{Limits, forget, guards, job_tally, memory, pipeline, query, replication, size, trial};
use super::{backup, comparison};
use embergrid_node::runtime::Grid;

/// Timeout for the reply of another node.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Answers the calls of other nodes from now on.
pub(super) fn serve(grid: &Grid, limits: Limits, scans: &query::Scans) {
    let Some(net) = grid.net() else { return };
    pipeline::serve(grid, net);
    query::serve(grid, net, scans);
    size::serve(grid, net);
    comparison::serve(grid, net);
    forget::serve(grid, net);
    guards::serve(grid, net);
    job_tally::serve(grid, net);
    trial::serve(grid, net);
    backup::serve(grid, net);
    replication::serve(grid, net);
    memory::serve(grid, net);
    grid.answer_deploys(limits.model_bytes);
}
