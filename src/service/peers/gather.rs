//! Scatter-gather: sends a request to the primary of every partition, and collects their answers.
//!
//! A module that needs this implements [`PartitionRequest`], registers it with [`serve`] on every node, and
//! calls [`gather`]. The partitions are grouped by the node that leads them, so each node gets one call. If a
//! partition fails, for example because its primary has changed, [`FanOut`] decides whether and when it is
//! asked again.

use std::{any::Any, future::Future, time::Duration};

use embergrid_control::task_error;
use embergrid_net::{Call, Lane, Net};
use embergrid_node::runtime::{FanOut, Grid};
use embergrid_types::{CatalogVersion, NodeId, PartitionId, Result};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::task::JoinSet;

use super::CALL_TIMEOUT;

/// Time limit for the retries of one partition; then the request fails.
pub(crate) const RETRY_FOR: Duration = Duration::from_secs(5);

/// A request about partitions, answered by the nodes that lead them.
pub trait PartitionRequest: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name of the call between nodes: unique among all calls.
    const NAME: &'static str;

    /// The class of traffic of that call. The default is for small and urgent messages.
    const LANE: Lane = Lane::Control;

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
pub type Parts<T> = Vec<(PartitionId, Result<T>)>;

/// A request on its way to another node.
#[derive(Debug, Serialize, Deserialize)]
struct NodeRequest<R> {
    /// The catalog version that the sender knows. The receiver waits until it has reached that version.
    catalog: CatalogVersion,
    request: R,
    partitions: Vec<PartitionId>,
}

impl<R: PartitionRequest> Call for NodeRequest<R> {
    const NAME: &'static str = R::NAME;
    const LANE: Lane = R::LANE;
    type Answer = Parts<R::Part>;
}

/// Asks the primary of each partition and gives its part to `take`, once and as it arrives. Partitions answer
/// at different moments.
pub async fn gather<R: PartitionRequest>(
    grid: &Grid,
    request: &R,
    partitions: impl IntoIterator<Item = PartitionId>,
    mut take: impl FnMut(PartitionId, R::Part) + Send,
) -> Result<()> {
    let ask_node = |node: NodeId, partitions: Vec<PartitionId>| -> PartsFuture {
        let asking = ask(grid.clone(), node, request.clone(), partitions);
        Box::pin(async move { erase(asking.await) })
    };
    let mut take_any = |partition: PartitionId, AnyPart(part): AnyPart| {
        take(partition, *part.downcast::<R::Part>().expect("the part answers this request"));
    };
    gather_any(grid, R::NAME, FanOut::new(partitions, RETRY_FOR), &ask_node, &mut take_any).await
}

/// The type-erased answer for one partition.
struct AnyPart(Box<dyn Any + Send>);

type PartsFuture = BoxFuture<'static, Parts<AnyPart>>;

fn erase<T: Send + 'static>(parts: Parts<T>) -> Parts<AnyPart> {
    parts.into_iter().map(|(partition, part)| (partition, part.map(|part| AnyPart(Box::new(part))))).collect()
}

/// Not generic, so that all requests share one copy of the retry loop and of tokio's task machinery.
async fn gather_any(
    grid: &Grid,
    name: &str,
    mut fan_out: FanOut,
    ask_node: &(dyn Fn(NodeId, Vec<PartitionId>) -> PartsFuture + Sync),
    take: &mut (dyn FnMut(PartitionId, AnyPart) + Send),
) -> Result<()> {
    let mut asked = JoinSet::new();
    loop {
        for (node, partitions) in fan_out.assign(&grid.primaries(), grid.mono_us())? {
            asked.spawn(ask_node(node, partitions));
        }

        let due_us = fan_out.next_due_us();
        tokio::select! {
            Some(parts) = asked.join_next() => {
                let parts = parts.map_err(|error| task_error(&format!("`{name}` failed"), &error))?;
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

/// Registers the handler that answers the requests `R` of other nodes.
pub fn serve<R: PartitionRequest>(grid: &Grid, net: &Net) {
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
