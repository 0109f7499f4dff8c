//! Forgetting entities: their histories are dropped at the primaries, through the partitions' logs. Rows stay.

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;

use super::{
    Caller, Service,
    gather::{self, PartitionRequest, Parts, gather},
    scan::{Order, PartitionScan},
};
use embergrid_base::{
    row::require_affinity,
    topology::partition_of_packed,
    types::{Error, Key, KeyRef, MapId, PartitionId, Result, Timestamp},
};
use embergrid_core::{
    catalog::{Action, Map},
    rolling::History,
};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;

/// The histories that one entry drops.
const BATCH: usize = 256;
/// The partitions of a node that wait for such an entry at the same time.
const PARALLEL: usize = 16;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Forget {
    map: MapId,
    entities: Entities,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Entities {
    /// By the key of its history.
    One(Key),
    /// All without an event after this time.
    IdleSince(Timestamp),
}

impl Service {
    /// Drops the history that rolling features keep of one entity. Returns 1 if it had one, else 0.
    pub async fn forget_entity(&self, caller: &Caller, map: &Map, entity: &str) -> Result<u64> {
        caller.check("Grid/Forget", Action::Update(&map.name))?;
        let key = Key::of_entity(entity.as_bytes())?;
        map.schema().map_or(Ok(()), |schema| require_affinity(schema, &key))?;
        let partition = partition_of_packed(key.packed(), self.grid.partition_count());
        let history = Key::new(KeyRef::Bytes(entity.as_bytes()), None)?;
        forget(&self.grid, map, Entities::One(history), [partition]).await
    }

    /// Forgets the entities whose newest event is at least `idle_ms` old. Returns their number.
    pub async fn forget_idle(&self, caller: &Caller, map: &Map, idle_ms: u64) -> Result<u64> {
        caller.check("Grid/Forget", Action::Update(&map.name))?;
        let since = Timestamp(self.grid.cluster_time().known()?.0.saturating_sub_unsigned(idle_ms));
        forget(&self.grid, map, Entities::IdleSince(since), self.grid.partitions()).await
    }
}

async fn forget(
    grid: &Grid,
    map: &Map,
    entities: Entities,
    partitions: impl IntoIterator<Item = PartitionId>,
) -> Result<u64> {
    if map.rolling.is_none() {
        return Err(Error::invalid(format!(
            "the map `{}` has no rolling features, and so no histories",
            map.name
        )));
    }
    let mut total = 0;
    gather(grid, &Forget { map: map.id, entities }, partitions, |_, count| total += count).await?;
    Ok(total)
}

/// Forgets entities for other nodes from now on.
pub(super) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<Forget>(grid, net);
}

impl PartitionRequest for Forget {
    const NAME: &'static str = "server.forget";
    type Part = u64;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<u64> {
        let part = |partition| async move { (partition, self.in_partition(grid, partition).await) };
        stream::iter(partitions).map(part).buffer_unordered(PARALLEL).collect().await
    }
}

impl Forget {
    async fn in_partition(&self, grid: &Grid, partition: PartitionId) -> Result<u64> {
        let since = match &self.entities {
            Entities::One(key) => {
                return grid
                    .forget_entities(self.map, partition, vec![key.clone()], None)
                    .await
                    .map(u64::from);
            }
            Entities::IdleSince(since) => *since,
        };
        let (mut count, mut scan) = (0, PartitionScan::begin(partition, Order::Any));
        while scan.next_shard(grid, self.map.histories())? {
            let mut idle = Vec::new();
            while let Some(history) = scan.next_record() {
                if History(history.value()).newest() <= Some(since.0) {
                    idle.push(Key::from_packed(history.key())?);
                }
            }
            for batch in idle.chunks(BATCH) {
                if grid.forget_entities(self.map, partition, batch.to_vec(), Some(since)).await? {
                    count += batch.len() as u64;
                }
            }
            yield_now().await;
        }
        Ok(count)
    }
}
