//! The calls of jobs to the primaries of other partitions: barriers, events, the rows of static lookups, and the pages of backtests.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::unknown_map;
use crate::runtime::{
    Grid,
    comparison::{Page, TestPage},
};
use embergrid_base::types::{Key, MapId, NodeId, PartitionId, Result};
use embergrid_core::{
    job::{EventPage, EventQuery},
    partition::{Barrier, JobWork, Mark, WorkReply},
    store::{Record, TableReader},
    worker::Primaries,
};
use embergrid_net::{Call, Lane, Net};

/// The timeout of one call. Its work has low priority at the other node.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The bytes at which an answer with rows is full.
const ANSWER_BYTES: usize = 1 << 20;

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
    type Answer = Mark;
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
    let weak = grid.downgrade();
    net.answer(move |_, test: TestPage| {
        let grid = weak.upgrade();
        async move { test.run(&grid?).await }
    });
    let weak = grid.downgrade();
    net.answer(move |_, pull: PullEvents| {
        let grid = weak.upgrade();
        async move { pull.run(&grid?).await }
    });
    let weak = grid.downgrade();
    net.answer(move |_, barrier: AwaitBarrier| {
        let grid = weak.upgrade();
        async move { barrier.run(&grid?).await }
    });
    let weak = grid.downgrade();
    net.answer(move |_, read: ReadRows| std::future::ready(weak.upgrade().and_then(|grid| read.run(&grid))));
}

impl PullEvents {
    /// Asks whichever node leads the partition.
    pub(super) async fn send(self, grid: &Grid) -> Result<EventPage> {
        match primary(grid, self.partition)? {
            node if node == grid.me() => self.run(grid).await,
            node => grid.call_node(node, &self, CALL_TIMEOUT).await,
        }
    }

    async fn run(self, grid: &Grid) -> Result<EventPage> {
        let (map, node) =
            (grid.view().maps.get(&self.query.map).cloned().ok_or_else(unknown_map)?, grid.clone());
        let page =
            move || self.query.page(&map, node.read_table(map.map.id, self.partition, TableReader::rows)?);
        grid.inner.shared.in_background(page).await?
    }
}

impl TestPage {
    /// Asks whichever node leads the partition.
    pub(super) async fn send(self, grid: &Grid) -> Result<Page> {
        match primary(grid, self.partition)? {
            node if node == grid.me() => self.run(grid).await,
            node => grid.call_node(node, &self, CALL_TIMEOUT).await,
        }
    }
}

impl AwaitBarrier {
    /// Asks whichever node leads the partition.
    pub(super) async fn send(self, grid: &Grid) -> Result<WorkReply> {
        Ok(WorkReply::Reached(match primary(grid, self.partition)? {
            node if node == grid.me() => self.run(grid).await?,
            node => grid.call_node(node, &self, CALL_TIMEOUT).await?,
        }))
    }

    async fn run(self, grid: &Grid) -> Result<Mark> {
        match grid.submit_work(self.map, self.partition, JobWork::Barrier(self.barrier)).await? {
            WorkReply::Reached(version) => Ok(version),
            other => Err(other.unexpected()),
        }
    }
}

impl ReadRows {
    fn run(&self, grid: &Grid) -> Result<Vec<Option<Record>>> {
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
    while !open.is_empty() {
        let mut by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for index in std::mem::take(&mut open) {
            by_node.entry(primary(grid, grid.partition_of(&wanted[index].1))?).or_default().push(index);
        }
        for (node, indexes) in by_node {
            let read = ReadRows(indexes.iter().map(|index| wanted[*index].clone()).collect());
            let rows = match node == grid.me() {
                true => read.run(grid)?,
                false => grid.call_node(node, &read, CALL_TIMEOUT).await?,
            };
            open.extend(indexes.iter().skip(rows.len()));
            indexes.into_iter().zip(rows).for_each(|(index, row)| found[index] = row);
        }
    }
    Ok(found)
}

fn primary(grid: &Grid, partition: PartitionId) -> Result<NodeId> {
    grid.primary_of(partition).ok_or_else(|| Primaries::elsewhere(partition, None))
}
