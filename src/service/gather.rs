//! Scatter-gather: a request that the primary of every partition answers for its part.

use std::{future::Future, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::task::JoinSet;

use super::peers::CALL_TIMEOUT;
use embergrid_base::types::{CatalogVersion, Error, NodeId, PartitionId, Result};
use embergrid_net::{Call, Net};
use embergrid_node::runtime::{FanOut, Grid};

/// Time limit for the retries of one partition; then the request fails.
pub(super) const RETRY_FOR: Duration = Duration::from_secs(5);

/// A request about partitions, answered by the nodes that lead them.
pub(super) trait PartitionRequest:
    Clone + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// The name of the call between nodes: unique among all calls.
    const NAME: &'static str;

    /// The answer for one partition.
    type Part: Serialize + DeserializeOwned + Send + 'static;

    /// Answers for the partitions that this node leads. An error belongs to its partition alone.
    fn answer(
        &self,
        grid: &Grid,
        partitions: Vec<PartitionId>,
    ) -> impl Future<Output = Parts<Self::Part>> + Send;
}

/// An answer for each partition asked for.
pub(super) type Parts<T> = Vec<(PartitionId, Result<T>)>;

/// A request on its way to another node.
#[derive(Debug, Serialize, Deserialize)]
struct NodeRequest<R> {
    /// The catalog version that the sender knows.
    catalog: CatalogVersion,
    request: R,
    partitions: Vec<PartitionId>,
}

impl<R: PartitionRequest> Call for NodeRequest<R> {
    const NAME: &'static str = R::NAME;
    type Answer = Parts<R::Part>;
}

/// Asks the primary of each partition and gives its part to `take`, once and as it arrives. Partitions answer at different
/// moments.
pub(super) async fn gather<R: PartitionRequest>(
    grid: &Grid,
    request: &R,
    partitions: impl IntoIterator<Item = PartitionId>,
    mut take: impl FnMut(PartitionId, R::Part),
) -> Result<()> {
    let mut fan_out = FanOut::new(partitions, RETRY_FOR);
    let mut asked = JoinSet::new();
    loop {
        for (node, partitions) in fan_out.assign(&grid.primaries(), grid.mono_us())? {
            asked.spawn(ask(grid.clone(), node, request.clone(), partitions));
        }
        let due_us = fan_out.next_due_us();
        tokio::select! {
            Some(parts) = asked.join_next() => {
                let parts = parts.map_err(|error| Error::internal(format!("`{}` failed: {error}", R::NAME)))?;
                for (partition, part) in parts {
                    match part {
                        Ok(part) => take(partition, part),
                        Err(error) => fan_out.retry(partition, error, grid.mono_us(), fastrand::u64(..))?,
                    }
                }
            }
            () = grid.sleep_until(due_us.unwrap_or_default()), if due_us.is_some() => {}
            else => return Ok(()),
        }
    }
}

async fn ask<R: PartitionRequest>(
    grid: Grid,
    node: NodeId,
    request: R,
    partitions: Vec<PartitionId>,
) -> Parts<R::Part> {
    if node == grid.me() {
        return request.answer(&grid, partitions).await;
    }
    let sent = NodeRequest { catalog: grid.view().version, request, partitions };
    match grid.call_node(node, &sent, CALL_TIMEOUT).await {
        Ok(parts) => parts,
        Err(error) => sent.partitions.into_iter().map(|partition| (partition, Err(error.clone()))).collect(),
    }
}

/// Answers such requests of other nodes from now on.
pub(super) fn serve<R: PartitionRequest>(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, received: NodeRequest<R>| {
        let grid = grid.upgrade();
        async move {
            let grid = grid?;
            grid.adopt(received.catalog).await?;
            Ok(received.request.answer(&grid, received.partitions).await)
        }
    });
}
