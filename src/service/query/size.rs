//! The number of rows in a map. It needs no scan: the primary of each partition keeps a counter, and the node
//! that was asked adds them up.

use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::{MapId, PartitionId, Result};
use serde::{Deserialize, Serialize};

use crate::{
    peers::gather::{self, PartitionRequest, Parts, gather},
    pipeline::no_map,
};

/// Asks a node for the number of a map's rows in each of the given partitions.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Size(MapId);

impl PartitionRequest for Size {
    const NAME: &'static str = "server.size";
    type Part = u64;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<u64> {
        let exists = grid.view().maps.contains_key(&self.0);
        let size =
            |partition| if exists { grid.size_of(self.0, partition) } else { Err(no_map(grid, self.0)) };
        partitions.into_iter().map(|partition| (partition, size(partition))).collect()
    }
}

/// The number of rows that a map has in the cluster. Each partition counts once, or the result is an error.
pub(crate) async fn size(grid: &Grid, map: MapId) -> Result<u64> {
    let mut total = 0;
    gather(grid, &Size(map), grid.partitions(), |_, rows| total += rows).await?;
    Ok(total)
}

/// Registers the handler for the requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<Size>(grid, net);
}
