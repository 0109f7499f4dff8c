//! The calls of jobs to the primaries of other partitions: barriers, events, the rows of static lookups, and the pages of backtests.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::unknown_map;
use crate::runtime::{Grid, comparison::TestPage};
use embergrid_base::types::{Key, MapId, PartitionId, Result};
use embergrid_core::{
    job::{EventPage, EventQuery},
    partition::{Barrier, JobWork, WorkReply},
    store::{Record, TableReader},
    worker::Primaries,
};
use embergrid_net::{Call, Lane, Net};

/// The timeout of one call. Its work has low priority at the other node.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The bytes at which an answer with rows is full.
const ANSWER_BYTES: usize = 1 << 20;

/// A call of a job, which its own node answers without the network.
pub(in crate::runtime) trait JobCall: Call {
    /// Answers at the node that leads the partition.
    fn run(self, grid: &Grid) -> impl Future<Output = Result<Self::Answer>> + Send;
}

/// Asks whichever node leads the partition.
pub(super) async fn ask<C: JobCall>(grid: &Grid, partition: PartitionId, call: C) -> Result<C::Answer> {
    match grid.primary_of(partition).ok_or_else(|| Primaries::elsewhere(partition, None))? {
        node if node == grid.me() => call.run(grid).await,
        node => grid.call_node(node, &call, CALL_TIMEOUT).await,
    }
}

/// Asks for one page of a partition's events.
#[derive(Serialize, Deserialize)]
pub(super) struct PullEvents {
    pub(super) partition: PartitionId,
    pub(super) query: EventQuery,
}

impl Call for PullEvents {
    const NAME: &'static str = "job.pull_events";
    const LANE: Lane = Lane::Bulk;
    type Answer = EventPage;
}

/// Waits for a barrier of a partition.
#[derive(Serialize, Deserialize)]
pub(super) struct AwaitBarrier {
    pub(super) partition: PartitionId,
    pub(super) map: MapId,
    pub(super) barrier: Barrier,
}

impl Call for AwaitBarrier {
    const NAME: &'static str = "job.await_barrier";
    const LANE: Lane = Lane::Bulk;
    type Answer = WorkReply;
}

/// Asks for rows of partitions that the node leads.
#[derive(Serialize, Deserialize)]
struct ReadRows(Vec<(MapId, Key)>);

impl Call for ReadRows {
    const NAME: &'static str = "job.read_rows";
    const LANE: Lane = Lane::Bulk;
    /// The first rows, in order; at least one.
    type Answer = Vec<Option<Record>>;
}

/// Registers the handlers of the calls. They do not keep the node alive.
pub(in crate::runtime) fn answer(grid: &Grid, net: &Net) {
    serve::<TestPage>(grid, net);
    serve::<PullEvents>(grid, net);
    serve::<AwaitBarrier>(grid, net);
    serve::<ReadRows>(grid, net);
}

fn serve<C: JobCall>(grid: &Grid, net: &Net) {
    let weak = grid.downgrade();
    net.answer(move |_, call: C| {
        let grid = weak.upgrade();
        async move { call.run(&grid?).await }
    });
}

impl JobCall for PullEvents {
    async fn run(self, grid: &Grid) -> Result<EventPage> {
        let (map, node) =
            (grid.view().maps.get(&self.query.map).cloned().ok_or_else(unknown_map)?, grid.clone());
        let page =
            move || self.query.page(&map, node.read_table(map.map.id, self.partition, TableReader::rows)?);
        grid.inner.shared.in_background(page).await?
    }
}

impl JobCall for AwaitBarrier {
    async fn run(self, grid: &Grid) -> Result<WorkReply> {
        grid.submit_work(self.map, self.partition, JobWork::Barrier(self.barrier)).await
    }
}

impl JobCall for ReadRows {
    async fn run(self, grid: &Grid) -> Result<Vec<Option<Record>>> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for (map, key) in &self.0 {
            let row = grid.read(grid.partition_of(key), *map, key)?;
            bytes += row.as_ref().map_or(0, Record::size);
            rows.push(row);
            if bytes >= ANSWER_BYTES {
                break;
            }
        }
        Ok(rows)
    }
}

/// The rows under these keys, in their order, with one call for each node.
pub(super) async fn read_rows(grid: &Grid, wanted: &[(MapId, Key)]) -> Result<Vec<Option<Record>>> {
    let (mut found, mut open) = (vec![None; wanted.len()], (0..wanted.len()).collect::<Vec<_>>());
    let partition = |index: usize| grid.partition_of(&wanted[index].1);
    while let Some(first) = open.first().copied().map(partition) {
        let node = grid.primary_of(first);
        let asked = Vec::from_iter(open.extract_if(.., |index| grid.primary_of(partition(*index)) == node));
        let read = ReadRows(asked.iter().map(|index| wanted[*index].clone()).collect());
        let rows = ask(grid, first, read).await?;
        open.extend(asked.iter().skip(rows.len()));
        asked.into_iter().zip(rows).for_each(|(index, row)| found[index] = row);
    }
    Ok(found)
}
