//! Calls between nodes on behalf of their clients.

use std::time::Duration;

use super::{Limits, forget, guards, job_tally, memory, pipeline, query, replication, sample, size, trial};
use super::{backup, comparison};
use embergrid_base::types::Result;
use embergrid_core::catalog::{Node, NodeState};
use embergrid_net::Call;
use embergrid_node::runtime::Grid;

/// Timeout for the reply of another node.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a node's part of a report, which is needed most while something is wrong.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks all members for their parts of a report; `own` is that of this node. Returns the parts, and a warning for each node that
/// gives none, unless it has left the cluster.
pub(super) async fn ask_members<C: Call>(
    grid: &Grid,
    call: &C,
    own: impl Future<Output = Result<C::Answer>>,
) -> (Vec<(Node, C::Answer)>, Vec<String>) {
    let answers = grid.call_members(call, REPORT_TIMEOUT, own).await;
    let (health, mut parts, mut warnings) = (grid.health(), Vec::new(), Vec::new());
    for (node, answer) in answers {
        match (answer, health.node(node.id)) {
            (Ok(part), _) => parts.push((node, part)),
            (Err(_), NodeState::Left) => {}
            (Err(_), state) if !state.is_up() => {
                warnings.push(format!("the node `{}` is left out: it is {}", node.name, state.name()))
            }
            (Err(error), _) => {
                warnings.push(format!("the node `{}` is left out: {}", node.name, error.message))
            }
        }
    }
    (parts, warnings)
}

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
    sample::serve(grid, net);
    grid.answer_deploys(limits.model_bytes);
}
