//! The trial of rolling features before they are added. One that fails on a row refuses the write of that row.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    access::Caller,
    admin::APPLY,
    gather::{self, PartitionRequest, Parts, gather},
    scan::{Order, PartitionScan},
    turn::Turns,
};
use embergrid_base::{
    row::{RowRef, Schema, rolling_file::Rolling},
    types::{Error, Key, KeyKind, MapId, PartitionId, Result, Timestamp},
};
use embergrid_core::{
    catalog::{Action, Map},
    expr::{Source, StepBudget},
    rolling::Plan,
    store::Record,
};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;

/// The rows of each partition that are tried.
const TRIED_ROWS: usize = 64;

/// Computes the events of some stored rows, and stores nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Trial {
    map: MapId,
    key: Option<KeyKind>,
    /// The schema that the map is to get.
    schema: Arc<Schema>,
    /// The new features alone.
    rolling: Rolling,
}

/// Refuses a definition whose histories may grow too long, or that adds features which fail on the map's rows.
pub(super) async fn check(grid: &Grid, caller: &Caller, before: Option<&Map>, map: &Map) -> Result<()> {
    let (Some(schema), Some(rolling)) = (map.schema(), &map.rolling) else { return Ok(()) };
    Plan::compile(schema, map.key_kind, rolling)?.check_history_bytes()?;
    let added = map.features_added(before);
    if added.is_empty() {
        return Ok(());
    }
    // The outcome of the trial and of the backfill tells about the rows.
    caller.check(APPLY, Action::Read(&map.name))?;
    let features = rolling.active().filter(|feature| added.contains(&feature.name)).cloned().collect();
    let rolling = Rolling { features, ..rolling.clone() };
    let trial = Trial { map: map.id, key: map.key_kind, schema: schema.clone(), rolling };
    gather(grid, &trial, grid.partitions(), |_, ()| ()).await
}

/// Tries features for other nodes from now on.
pub(super) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<Trial>(grid, net);
}

impl PartitionRequest for Trial {
    const NAME: &'static str = "server.trial";
    type Part = ();

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<()> {
        let plan = Plan::compile(&self.schema, self.key, &self.rolling);
        let (mut parts, mut turns) = (Vec::new(), Turns::begin().await);
        for partition in partitions {
            let tried = match &plan {
                Ok(plan) => self.try_rows(grid, plan, partition, &mut turns).await,
                Err(error) => Err(error.clone()),
            };
            parts.push((partition, tried));
        }
        parts
    }
}

impl Trial {
    async fn try_rows(
        &self,
        grid: &Grid,
        plan: &Plan,
        partition: PartitionId,
        turns: &mut Turns,
    ) -> Result<()> {
        let (mut scan, mut left) = (PartitionScan::begin(partition, Order::Any), TRIED_ROWS);
        while left > 0 && scan.next_shard(grid, self.map)? {
            while left > 0
                && let Some(record) = scan.next_record()
            {
                let steps = StepBudget::for_row();
                try_row(plan, record, &steps)?;
                left -= 1;
                turns.spend(steps.spent()).await;
            }
        }
        Ok(())
    }
}

fn try_row(plan: &Plan, record: &Record, steps: &StepBudget) -> Result<()> {
    let (key, row) = (Key::from_packed(record.key())?, RowRef::trusted(&plan.schema, record.value())?);
    match plan.event(&Source::row(row, key.payload(), steps), Timestamp(0), false) {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::invalid(format!(
            "nothing was changed, as a stored row fails: {}",
            error.message
        ))
        .hint("writes of such rows would be refused: correct the feature, or skip them with its `where`")),
    }
}
