//! The calls of jobs to the primaries of other partitions: for *barriers* (conditions that a job waits for),
//! stored events, the rows from which *lookups* copy columns, and the pages of backtests.
//!
//! Each kind of call implements [`JobCall`]. [`ask`] runs it directly if this node leads the partition, and
//! sends it over the network otherwise.

use std::time::Duration;

use embergrid_base::row::{Editor, RowRef};
use embergrid_core::{
    archive::{PageQuery, Release},
    job::{EventPage, EventQuery, WantedRow},
    partition::{Barrier, JobWork, WorkReply},
    store::{Record, TableReader},
    worker::Primaries,
};
use embergrid_net::{Call, Lane, Net};
use embergrid_types::{MapId, PartitionId, Result};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::unknown_map;
use crate::runtime::{Grid, comparison::TestPage};

/// The timeout of one call. Its work has low priority at the other node.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The bytes at which an answer with rows is full.
const ANSWER_BYTES: usize = 1 << 20;
/// Shorter rows are sent whole, which saves a copy.
const SHORT_ROW_BYTES: usize = 1 << 10;

/// A call of a job to the primary of a partition. If that is on the same node, it bypasses the network.
pub(in crate::runtime) trait JobCall:
    Serialize + DeserializeOwned + Send + Sync + 'static
{
    const NAME: &'static str;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Answers at the node that leads the partition.
    fn run(self, grid: &Grid, at: PartitionId) -> impl Future<Output = Result<Self::Answer>> + Send;
}

/// Asks whichever node leads the partition.
pub(in crate::runtime) async fn ask<C: JobCall>(
    grid: &Grid,
    partition: PartitionId,
    call: C,
) -> Result<C::Answer> {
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
struct ReadRows(Vec<WantedRow>);

/// Registers the handlers of the calls. They do not keep the node alive.
pub(in crate::runtime) fn answer(grid: &Grid, net: &Net) {
    serve::<TestPage>(grid, net);
    serve::<EventQuery>(grid, net);
    serve::<(MapId, Barrier)>(grid, net);
    serve::<ReadRows>(grid, net);
    serve::<PageQuery>(grid, net);
    serve::<Release>(grid, net);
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
        let map = grid.view().maps.get(&self.map).cloned().ok_or_else(unknown_map)?;
        let node = grid.clone();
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
        let mut rows = Vec::new();
        let mut bytes = 0;
        for wanted in &self.0 {
            let row = grid.read(grid.partition_of(&wanted.key), wanted.map, &wanted.key)?;
            let row = row.map(|row| project(grid, wanted, row)).transpose()?;
            bytes += row.as_ref().map_or(0, Record::size);
            rows.push(row);
            if bytes >= ANSWER_BYTES {
                break;
            }
        }
        Ok(rows)
    }
}

/// Leaves the columns that a lookup does not copy out of a long row.
fn project(grid: &Grid, wanted: &WantedRow, row: Record) -> Result<Record> {
    if row.size() <= SHORT_ROW_BYTES {
        return Ok(row);
    }

    let view = grid.newest_view();
    let map = view.maps.get(&wanted.map).ok_or_else(unknown_map)?;
    // A lookup copies nothing from a map without columns.
    let Some(schema) = map.map.schema() else { return Ok(Record::of(row.key(), &[])) };

    // Under another schema, the indices may name other columns.
    if wanted.schema != Some(schema.id()) {
        return Ok(row);
    }

    let columns = wanted.columns.iter().copied().filter(|column| *column < schema.columns().len());
    let mut projected = Editor::blank(schema);
    projected.copy(RowRef::trusted(schema, row.value())?, columns)?;
    Ok(Record::of(row.key(), &projected.finish()?))
}

/// Reads a prefix of the wanted rows, in their order, with one call for each node. The prefix ends at the
/// first row that did not fit into its node's answer.
pub(super) async fn read_rows(grid: &Grid, wanted: &[WantedRow]) -> Result<Vec<Option<Record>>> {
    let mut found = vec![None; wanted.len()];
    let mut open: Vec<usize> = (0..wanted.len()).collect();
    let partition = |index: usize| grid.partition_of(&wanted[index].key);

    while let Some(first) = open.first().copied().map(partition) {
        let node = grid.primary_of(first);
        let indexes: Vec<_> =
            open.extract_if(.., |index| grid.primary_of(partition(*index)) == node).collect();
        let read = ReadRows(indexes.iter().map(|index| wanted[*index].clone()).collect());
        let rows = ask(grid, first, read).await?;

        let first_unanswered = indexes.get(rows.len()).copied();
        for (index, row) in indexes.into_iter().zip(rows) {
            found[index] = row;
        }
        if let Some(end) = first_unanswered {
            found.truncate(end);
            open.retain(|index| *index < end);
        }
    }
    Ok(found)
}
