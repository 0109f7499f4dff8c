//! The size of a map: its rows, or some of them, counted at the primaries.

use serde::{Deserialize, Serialize};

use super::{
    Caller, Service,
    gather::{self, PartitionRequest, Parts, gather},
    pipeline::no_map,
    scan::{Order, PartitionScan},
    turn::Turns,
};
use embergrid_base::types::{BindingId, Error, MapId, PartitionId, Result, Timestamp, shown_name};
use embergrid_core::{
    catalog::{Action, Map},
    expr::StepBudget,
    filter::RowFilter,
    store::Record,
};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;

/// Counts rows of a map.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Count {
    map: MapId,
    /// Only the rows that have no score of this binding.
    without_score: Option<BindingId>,
    /// Only the rows that satisfy this SQL condition.
    condition: Option<String>,
    /// The value of `now()` in it, at every node.
    now: Timestamp,
}

impl Count {
    fn all(grid: &Grid, map: MapId) -> Self {
        Count { map, without_score: None, condition: None, now: grid.cluster_time() }
    }
}

impl PartitionRequest for Count {
    const NAME: &'static str = "server.size";
    type Part = u64;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<u64> {
        let view = grid.view();
        let map = view.maps.get(&self.map).ok_or_else(|| no_map(grid, self.map));
        let condition = self.condition.as_deref();
        let mut filter = match map.and_then(|map| RowFilter::compile_at(&map.map, condition, self.now)) {
            Ok(filter) => filter,
            Err(error) => {
                return partitions.into_iter().map(|partition| (partition, Err(error.clone()))).collect();
            }
        };
        if self.without_score.is_none() && self.condition.is_none() {
            let size = |partition| (partition, grid.size_of(self.map, partition));
            return partitions.into_iter().map(size).collect();
        }
        let mut parts = Vec::with_capacity(partitions.len());
        let mut turns = Turns::begin().await;
        for partition in partitions {
            parts.push((partition, scan(grid, &mut filter, partition, self.without_score, &mut turns).await));
        }
        parts
    }
}

/// The number of rows that a map has in the cluster. Each partition counts once, or the result is an error.
pub(super) async fn size(grid: &Grid, map: MapId) -> Result<u64> {
    count(grid, Count::all(grid, map)).await
}

impl Service {
    /// The number of rows of a map that satisfy a SQL condition, or of all. Each partition counts once, or the call fails.
    pub async fn count(&self, caller: &Caller, map: &Map, condition: Option<&str>) -> Result<u64> {
        caller.check("Grid/Size", Action::Read(&map.name))?;
        let all = Count::all(&self.grid, map.id);
        count(&self.grid, Count { condition: condition.map(str::to_owned), ..all }).await
    }

    /// The number of rows of a map that have no score of one of its bindings; 0 if that has no model.
    pub async fn count_unscored(&self, caller: &Caller, map: &Map, binding: &str) -> Result<u64> {
        caller.check("Grid/Size", Action::Read(&map.name))?;
        let found = self.grid.catalog().bindings_of(map.id).find(|one| one.name == binding).cloned();
        let missing =
            || Error::not_found(format!("the map `{}` has no binding `{}`", map.name, shown_name(binding)));
        let found = found.ok_or_else(missing)?;
        if found.spec.model.is_none() {
            return Ok(0);
        }
        let without_score = Some(found.id);
        count(&self.grid, Count { without_score, ..Count::all(&self.grid, map.id) }).await
    }
}

async fn count(grid: &Grid, count: Count) -> Result<u64> {
    let mut total = 0;
    gather(grid, &count, grid.partitions(), |_, rows| total += rows).await?;
    Ok(total)
}

/// Counts for other nodes from now on.
pub(super) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<Count>(grid, net);
}

async fn scan(
    grid: &Grid,
    filter: &mut RowFilter,
    partition: PartitionId,
    without_score: Option<BindingId>,
    turns: &mut Turns,
) -> Result<u64> {
    let is_scored = |record: &Record| {
        record.lineage().any(|from| Some(from.binding) == without_score && !from.is_refused())
    };
    let mut scan = PartitionScan::begin(partition, Order::Any);
    let mut rows = 0;
    while scan.next_shard(grid, filter.map())? {
        // The shard may hold rows of a schema that is newer than the filter.
        if let Some(current) = grid.newest_view().maps.get(&filter.map()) {
            filter.upgrade(&current.map)?;
        }
        while let Some(record) = scan.next_record() {
            let steps = StepBudget::for_row();
            rows += u64::from(filter.matches(record, &steps)? && !is_scored(record));
            turns.spend(steps.spent()).await;
        }
    }
    Ok(rows)
}
