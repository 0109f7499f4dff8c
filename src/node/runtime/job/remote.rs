//! The calls of jobs to the primaries of other partitions: barriers, events, the rows of static lookups, and the pages of backtests.

use std::time::Duration;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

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
pub(in crate::runtime) trait JobCall:
    Serialize + DeserializeOwned + Send + Sync + 'static
{
    const NAME: &'static str;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Answers at the node that leads the partition.
    fn run(self, grid: &Grid, at: PartitionId) -> impl Future<Output = Result<Self::Answer>> + Send;
}

/// Asks whichever node leads the partition.
pub(super) async fn ask<C: JobCall>(grid: &Grid, partition: PartitionId, call: C) -> Result<C::Answer> {
    match grid.primary_of(partition).ok_or_else(|| Primaries::elsewhere(partition, None))? {
        node if node == grid.me() => call.run(grid, partition).await,
        node => grid.call_node(node, &Addressed(partition, call), CALL_TIMEOUT).await,
    }
}

/// A call on its way to the primary of a partition.
#[derive(Serialize, Deserialize)]
struct Addressed<C>(PartitionId, C);

impl<C: JobCall> Call for Addressed<C> {
    const NAME: &'static str = C::NAME;
    const LANE: Lane = Lane::Bulk;
    type Answer = C::Answer;
}

/// Asks for rows of partitions that the node leads.
#[derive(Serialize, Deserialize)]
struct ReadRows(Vec<(MapId, Key)>);

/// Registers the handlers of the calls. They do not keep the node alive.
pub(in crate::runtime) fn answer(grid: &Grid, net: &Net) {
    serve::<TestPage>(grid, net);
    serve::<EventQuery>(grid, net);
    serve::<(MapId, Barrier)>(grid, net);
    serve::<ReadRows>(grid, net);
}

fn serve<C: JobCall>(grid: &Grid, net: &Net) {
    let weak = grid.downgrade();
    net.answer(move |_, Addressed(at, call): Addressed<C>| {
        let grid = weak.upgrade();
        async move { call.run(&grid?, at).await }
    });
}

impl JobCall for EventQuery {
    const NAME: &'static str = "job.pull_events";
    type Answer = EventPage;

    async fn run(self, grid: &Grid, at: PartitionId) -> Result<EventPage> {
        let (map, node) = (grid.view().maps.get(&self.map).cloned().ok_or_else(unknown_map)?, grid.clone());
        let page = move || self.page(&map, node.read_table(map.map.id, at, TableReader::rows)?);
        grid.inner.shared.in_background(page).await?
    }
}

impl JobCall for (MapId, Barrier) {
    const NAME: &'static str = "job.await_barrier";
    type Answer = WorkReply;

    async fn run(self, grid: &Grid, at: PartitionId) -> Result<WorkReply> {
        grid.submit_work(self.0, at, JobWork::Barrier(self.1)).await
    }
}

impl JobCall for ReadRows {
    const NAME: &'static str = "job.read_rows";
    /// The first rows, in order; at least one.
    type Answer = Vec<Option<Record>>;

    async fn run(self, grid: &Grid, _: PartitionId) -> Result<Vec<Option<Record>>> {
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
