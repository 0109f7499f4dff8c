//! The interface between jobs and the node that runs them.

use std::{pin::Pin, sync::Arc};

use embergrid_catalog::JobPart;
use embergrid_types::{Backoff, CatalogVersion, Error, Key, MapId, Now, PartitionId, Result};
use serde::{Deserialize, Serialize};

use super::{EventPage, EventQuery};
use crate::{
    binding::{Compiled, Scores},
    partition::{Barrier, JobWork, MapView, WorkReply},
    store::{Reader, Record},
};

/// A result that a host gives later.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// The effects of a job. Each call is one attempt: the pass retries it.
pub trait Host: Send + Sync {
    /// The monotonic clock and cluster time.
    fn now(&self) -> Now;
    /// Waits for the next delay of a backoff.
    fn sleep(&self, backoff: &mut Backoff) -> Pending<'_, ()>;
    /// The reader of a partition that this node leads.
    fn reader(&self, partition: PartitionId) -> Result<Reader>;
    /// Hands work to such a partition at once, before the result is polled.
    fn submit(&self, partition: PartitionId, map: Arc<MapView>, work: JobWork) -> Pending<'_, WorkReply>;
    /// Waits for a barrier of a partition, at whichever node leads it.
    fn barrier(&self, partition: PartitionId, map: MapId, barrier: Barrier) -> Pending<'_, WorkReply>;

    /// One page of a partition's events, from whichever node leads it.
    fn pull_events(&self, partition: PartitionId, query: EventQuery) -> Pending<'_, EventPage>;
    /// The first of these rows, in their order, from whichever nodes have them. It returns as many as fit
    /// into a bounded amount of memory, and at least one.
    fn read_rows<'a>(&'a self, wanted: &'a [WantedRow]) -> Pending<'a, Vec<Option<Record>>>;
    /// The number of rows that the model of a binding can score without occupying a thread for long.
    fn rows_per_batch(&self, binding: &Compiled) -> Result<usize>;
    /// Runs the model of a binding on rows of its map. The results may have another order.
    fn score(
        &self,
        map: &MapView,
        binding: &Arc<Compiled>,
        rows: &[Record],
    ) -> Result<Vec<(Record, Result<Scores>)>>;
    /// Runs the stage of a backtest for its home partition. It measures the CPU time of real models, so only
    /// a node can.
    fn backtest<'a>(&'a self, _pass: &'a super::Pass, _home: PartitionId) -> Pending<'a, JobPart> {
        Box::pin(async { Err(Error::internal("this host runs no backtests")) })
    }
    /// Whether every node has finished a purge. The error, which is transient, names those that need an
    /// operator.
    fn has_purged(&self, purge: CatalogVersion) -> Pending<'_, bool>;
    /// Reports a finished partition to the catalog.
    fn report(&self, part: JobPart);
    /// Reports to the catalog why the job makes no progress.
    fn report_stall(&self, _error: &Error) -> Pending<'_, ()> {
        Box::pin(async { Ok(()) })
    }
    /// Logs a warning about the job.
    fn warn(&self, _message: &str) {}
    /// Counts rows on which the `where` of a feature has failed.
    fn count_window_errors(&self, _feature: &str, _rows: u64) {}
}

/// A row that a static lookup reads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WantedRow {
    /// The map that is looked up.
    pub map: MapId,
    /// The row's key.
    pub key: Key,
    /// The columns that the lookup copies. The others may be left out of the row.
    pub columns: Vec<usize>,
}
