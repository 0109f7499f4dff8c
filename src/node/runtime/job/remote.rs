//! The reads of a replay from the primaries of other partitions: events, and the rows of static lookups.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::work::Target;
use crate::runtime::{Grid, RetryBudget};
use embergrid_base::types::{Key, MapId, NodeId, PartitionId, Result};
use embergrid_core::{
    partition::{EventPage, EventQuery},
    store::Record,
    worker::Primaries,
};
use embergrid_net::{Call, Lane, Net};

/// The timeout of one call. Its work has low priority at the other node.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A read is retried for so many microseconds, which outlasts a failover. Then the replay starts over.
const RETRY_FOR_US: u64 = 60_000_000;
/// The bytes at which an answer with rows is full.
const ANSWER_BYTES: usize = 1 << 20;

/// Asks for one page of a partition's events.
#[derive(Serialize, Deserialize)]
struct PullEvents {
    partition: PartitionId,
    query: EventQuery,
    cursor: u64,
}

impl Call for PullEvents {
    const NAME: &'static str = "job.pull_events";
    const LANE: Lane = Lane::Bulk;
    type Answer = EventPage;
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
    net.answer(move |_, pull: PullEvents| {
        let grid = weak.upgrade();
        async move { pull.run(&grid?).await }
    });
    let weak = grid.downgrade();
    net.answer(move |_, read: ReadRows| std::future::ready(weak.upgrade().and_then(|grid| read.run(&grid))));
}

impl PullEvents {
    async fn run(self, grid: &Grid) -> Result<EventPage> {
        let target = Target::new(grid, self.query.map, self.partition)?;
        let page = move || self.query.page(&target.map, &target.rows()?, self.cursor);
        grid.inner.shared.in_background(page).await?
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

/// One page of a partition's events, from whichever node leads it.
pub(super) async fn pull_events(
    grid: &Grid,
    partition: PartitionId,
    query: EventQuery,
    cursor: u64,
) -> Result<EventPage> {
    let mut budget = RetryBudget::until(grid.mono_us() + RETRY_FOR_US);
    loop {
        let pull = PullEvents { partition, query: query.clone(), cursor };
        let page = match primary(grid, partition)? {
            node if node == grid.me() => pull.run(grid).await,
            node => grid.call_node(node, &pull, CALL_TIMEOUT).await,
        };
        match page {
            Ok(page) => return Ok(page),
            Err(error) => {
                tokio::time::sleep(budget.next_pause(error, grid.mono_us(), fastrand::u64(..))?).await
            }
        }
    }
}

/// The rows under these keys, in their order, with one call for each node.
pub(super) async fn read_rows(grid: &Grid, wanted: &[(MapId, Key)]) -> Result<Vec<Option<Record>>> {
    let mut budget = RetryBudget::until(grid.mono_us() + RETRY_FOR_US);
    let (mut found, mut open) = (vec![None; wanted.len()], (0..wanted.len()).collect::<Vec<_>>());
    while !open.is_empty() {
        let mut by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for index in std::mem::take(&mut open) {
            by_node.entry(primary(grid, grid.partition_of(&wanted[index].1))?).or_default().push(index);
        }
        for (node, indexes) in by_node {
            let read = ReadRows(indexes.iter().map(|index| wanted[*index].clone()).collect());
            let rows = if node == grid.me() {
                read.run(grid)
            } else {
                grid.call_node(node, &read, CALL_TIMEOUT).await
            };
            open.extend(indexes.iter().skip(rows.as_ref().map_or(0, Vec::len)));
            match rows {
                Ok(rows) => indexes.into_iter().zip(rows).for_each(|(index, row)| found[index] = row),
                Err(error) => {
                    tokio::time::sleep(budget.next_pause(error, grid.mono_us(), fastrand::u64(..))?).await
                }
            }
        }
    }
    Ok(found)
}

fn primary(grid: &Grid, partition: PartitionId) -> Result<NodeId> {
    grid.primary_of(partition).ok_or_else(|| Primaries::elsewhere(partition, None))
}
