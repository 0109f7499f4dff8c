//! Adds up the memory of each map for the cluster's status: the bytes of its rows and window states (the
//! summaries of events behind rolling features). Each node reports only the partitions whose primary it is,
//! so that other replicas are not counted.

use std::{collections::BTreeMap, time::Duration};

use embergrid_net::{Call, Net};
use embergrid_node::runtime::Grid;
use embergrid_telemetry::MapUsage;
use embergrid_types::{MapId, NodeId, Result};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

/// Timeout for another node. A status goes on without the missing answers, because it is needed most while
/// something is wrong.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Asks for the usage of the partitions that a node leads, by map.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct MapBytes;

impl Call for MapBytes {
    const NAME: &'static str = "server.memory";
    type Answer = BTreeMap<MapId, MapUsage>;
}

/// The usage of each map, each partition counted once, as far as the nodes answer in time.
pub(crate) async fn of_maps(grid: &Grid) -> BTreeMap<MapId, MapUsage> {
    let mut asked = JoinSet::new();
    for node in grid.others() {
        asked.spawn(ask(grid.clone(), node));
    }

    let mut maps = led(grid);
    while let Some(answer) = asked.join_next().await {
        // A node whose task or call has failed is left out.
        for (map, usage) in answer.into_iter().flatten().flatten() {
            *maps.entry(map).or_default() += usage;
        }
    }
    maps
}

async fn ask(grid: Grid, node: NodeId) -> Result<BTreeMap<MapId, MapUsage>> {
    grid.call_node(node, &MapBytes, TIMEOUT).await
}

/// The usage of each map in the partitions that this node leads.
fn led(grid: &Grid) -> BTreeMap<MapId, MapUsage> {
    let view = grid.view();
    view.maps.keys().filter_map(|map| Some((*map, grid.usage(*map).ok()?))).collect()
}

/// Registers the handler for the [`MapBytes`] calls of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, MapBytes| {
        let grid = grid.upgrade();
        async move { Ok(led(&grid?)) }
    });
}
