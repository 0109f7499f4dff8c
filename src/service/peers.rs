//! Calls between nodes on behalf of their clients.

use std::time::Duration;

use super::{
    Service, audit, backup, comparison, forget, guards, job_tally, memory, pipeline, query, replication,
    revision_sweep, sample, size, trial,
};

/// Timeout for the reply of another node.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a node's part of a report, which is needed most while something is wrong.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Answers the calls of other nodes from now on.
pub(super) fn serve(Service { grid, limits, scans, traffic, audit_file, throttle, .. }: &Service) {
    let Some(net) = grid.net() else { return };
    pipeline::serve(grid, net, throttle);
    query::serve(grid, net, scans);
    size::serve(grid, net);
    comparison::serve(grid, net);
    forget::serve(grid, net);
    guards::serve(grid, net);
    job_tally::serve(grid, net);
    trial::serve(grid, net);
    backup::serve(grid, net);
    replication::serve(grid, net);
    revision_sweep::serve(grid, net);
    memory::serve(grid, net);
    sample::serve(grid, net);
    traffic.clone().serve(net);
    audit::serve(audit_file.clone(), net);
    grid.answer_deploys(limits.model_bytes);
}
