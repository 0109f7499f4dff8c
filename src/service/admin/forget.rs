//! Forgets entities: drops their window states, and keeps their rows.
//!
//! An entity is the subject of events, such as a card, and its window state is the stored summary from which
//! its rolling features are read. A caller forgets one entity, or all that have been idle for some time. The
//! request goes to the primaries, which drop the states through their partitions' logs, so that all replicas
//! follow.
//!
//! Besides its own entity, a map may keep window states of others, such as the merchant of a payment. Each of
//! these is defined by a *section* of the map.

use std::collections::BTreeMap;

use embergrid_base::row::parse_entity;
use embergrid_catalog::Action;
use embergrid_core::{
    partition::{JobWork, MapView, WorkReply},
    store::Record,
};
use embergrid_definitions::rolling::WindowState;
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::{Error, Key, KeyRef, MapId, PartitionId, Result, Timestamp, shown_name};
use futures_util::{FutureExt, StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;

use crate::{
    access::Caller,
    peers::{
        gather::{self, PartitionRequest, Parts, gather},
        scan::PartitionScan,
    },
    service::Service,
};

/// The most entities that one log entry forgets.
const BATCH: usize = 256;
/// The partitions of a node that wait for such an entry at the same time.
const PARALLEL: usize = 16;

/// The request to the primaries. Each partition answers with the number of entities that it has forgotten.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Forget {
    map: MapId,
    entities: Entities,
}

/// The ids of the window states of one kind of entity, such as merchants: the map's own, and those of its
/// sections.
type WindowStateIds = Vec<MapId>;

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Entities {
    /// One entity, given by the key of its window states.
    One(WindowStateIds, Key),
    /// All entities of these kinds that have no event after this time.
    IdleSince(Vec<WindowStateIds>, Timestamp),
}

impl Service {
    /// Drops the window states of the entity `value`, in the rolling features and in all sections whose
    /// `entity` is `name`. The default name is that of the affinity column. Returns 1 if it had any, else 0.
    pub async fn forget_entity(
        &self,
        caller: &Caller,
        map: &MapView,
        name: Option<&str>,
        value: &str,
    ) -> Result<u64> {
        caller.check("Grid/Forget", Action::Update(&map.map.name))?;
        let name = name.unwrap_or(window_states_by_entity(map)?.0);
        let ids = window_states_of(map, name)?;
        let key = parse_entity_key(map, name, value)?;
        let partition = self.grid.partition_of(&key);
        forget(&self.grid, map.map.id, Entities::One(ids, key), [partition]).await
    }

    /// Forgets the entities of all kinds whose newest event is at least `idle_ms` old. Returns their number.
    pub async fn forget_idle(&self, caller: &Caller, map: &MapView, idle_ms: u64) -> Result<u64> {
        let mut act = caller.begin("Grid/Forget", Action::Update(&map.map.name), &map.map.name)?;
        act.add_details([format!("idle for {idle_ms} ms")]);
        let work = async {
            let since = Timestamp(self.grid.cluster_time().known()?.0.saturating_sub_unsigned(idle_ms));
            let kinds = window_states_by_entity(map)?.1.into_values().collect();
            forget(&self.grid, map.map.id, Entities::IdleSince(kinds, since), self.grid.partitions()).await
        };
        act.perform(work.boxed(), |count| vec![format!("{count} entities")]).await
    }
}

/// The window states of the entity with this name.
pub(crate) fn window_states_of(map: &MapView, name: &str) -> Result<WindowStateIds> {
    let mut kinds = window_states_by_entity(map)?.1;
    kinds.remove(name).ok_or_else(|| {
        let names: Vec<_> = kinds.into_keys().collect();
        let message =
            format!("the map `{}` has no windows of the entity `{}`", map.map.name, shown_name(name));
        Error::invalid(message).hint(format!("its entities are `{}`", names.join("`, `")))
    })
}

/// The key of the window states of one value of an entity, which must have its type.
pub(crate) fn parse_entity_key(map: &MapView, name: &str, value: &str) -> Result<Key> {
    Ok(Key::new(KeyRef::Bytes(&parse_entity(name, map.entity_type(name), value)?), None)?)
}

/// The name of a map's own entity, and its window states by the name of their entity. Retired sections count:
/// they may still have some.
pub(crate) fn window_states_by_entity(view: &MapView) -> Result<(&str, BTreeMap<&str, WindowStateIds>)> {
    let map = &view.map;
    let schema = if map.rolling.is_some() { map.schema() } else { None };
    let Some(own) = schema.and_then(|schema| schema.columns().get(schema.affinity()?)) else {
        return Err(Error::invalid(format!(
            "the map `{}` has no rolling features, and so no window states",
            map.name
        )));
    };

    let mut kinds = BTreeMap::from([(own.name.as_str(), vec![map.id])]);
    for section in view.enricher.iter().flat_map(|enricher| &enricher.sections) {
        if let Some(windows) = section.windows() {
            kinds.entry(section.name.as_str()).or_default().push(windows.id);
        }
    }
    Ok((own.name.as_str(), kinds))
}

async fn forget(
    grid: &Grid,
    map: MapId,
    entities: Entities,
    partitions: impl IntoIterator<Item = PartitionId>,
) -> Result<u64> {
    let mut total = 0;
    gather(grid, &Forget { map, entities }, partitions, |_, count| total += count).await?;
    Ok(total)
}

/// Registers the handler for the [`Forget`] requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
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
        match &self.entities {
            Entities::One(ids, key) => {
                let work =
                    JobWork::Forget { ids: ids.clone(), entities: vec![key.clone()], idle_since: None };
                Ok(u64::from(grid.submit_work(self.map, partition, work).await? != WorkReply::Forgotten(0)))
            }
            Entities::IdleSince(kinds, since) => {
                let mut count = 0;
                for ids in kinds {
                    for scanned in ids {
                        count += self.idle_in(grid, partition, *scanned, ids, *since).await?;
                    }
                }
                Ok(count)
            }
        }
    }

    /// Forgets the entities that have a window state under `scanned`, and are idle under all `ids`. The scans
    /// of the other ids no longer find them, so each is counted once.
    async fn idle_in(
        &self,
        grid: &Grid,
        partition: PartitionId,
        scanned: MapId,
        ids: &[MapId],
        since: Timestamp,
    ) -> Result<u64> {
        let is_idle = |window_state: &Record| WindowState(window_state.value()).newest() <= Some(since.0);
        let mut count = 0;
        let mut scan = PartitionScan::new(scanned.window_states(), partition);
        while let Some(window_states) = scan.next_shard(grid)? {
            let idle = window_states
                .into_iter()
                .filter(is_idle)
                .map(|window_state| Ok(Key::from_packed(window_state.key())?));
            let mut idle = idle.collect::<Result<Vec<_>>>()?;

            // Keep only the entities that are idle under the other ids too. The partition checks this again,
            // but does not say how many it has spared, so the count would be too high.
            for other in ids.iter().filter(|id| **id != scanned) {
                for key in std::mem::take(&mut idle) {
                    if grid.read(partition, other.window_states(), &key)?.as_ref().is_none_or(is_idle) {
                        idle.push(key);
                    }
                }
            }

            for batch in idle.chunks(BATCH) {
                let work =
                    JobWork::Forget { ids: ids.to_vec(), entities: batch.to_vec(), idle_since: Some(since) };
                if grid.submit_work(self.map, partition, work).await? != WorkReply::Forgotten(0) {
                    count += batch.len() as u64;
                }
            }
            yield_now().await;
        }
        Ok(count)
    }
}
