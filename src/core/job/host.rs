//! The interface between jobs and the node that runs them.
//!
//! A *job* works through the stored rows of a map, for example to score or backfill them. Its stages do no
//! I/O and read no clock. They ask a [`Host`] for all of that, so the same code runs on a real node and in
//! the simulator.

use std::{pin::Pin, sync::Arc};

use embergrid_catalog::{JobPart, ScanProgress};
use embergrid_types::{Backoff, CatalogVersion, Error, Key, MapId, Now, PartitionId, Result, SchemaId};
use serde::{Deserialize, Serialize};

use super::{EventPage, EventQuery, Scratch};
use crate::{
    archive::{ArchiveReader, Selection},
    binding::{Compiled, Scores},
    partition::{Barrier, JobWork, MapView, WorkReply},
    store::{Reader, Record},
};

/// The boxed future that the asynchronous methods of a [`Host`] return.
pub type HostFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// The effects of reading stored rows, which a query may have too. Each call is one attempt: the caller
/// retries it after a transient error.
pub trait ReadHost: Send + Sync {
    /// Reads the monotonic clock and cluster time.
    fn now(&self) -> Now;

    /// Waits for the next delay of a backoff.
    fn sleep(&self, backoff: &mut Backoff) -> HostFuture<'_, ()>;

    /// Asks the primary of a partition, on whichever node, for a barrier: it answers when the barrier's
    /// condition holds and all earlier entries are committed.
    fn barrier(&self, partition: PartitionId, map: MapId, barrier: Barrier) -> HostFuture<'_, WorkReply>;

    /// Fetches one page of the events of a partition's rows from its primary, on whichever node.
    fn pull_events(&self, partition: PartitionId, query: EventQuery) -> HostFuture<'_, EventPage>;

    /// Reads a prefix of the `wanted` rows, in their order, from whichever nodes have them. It returns as
    /// many as fit into a bounded amount of memory, and at least one. A row that does not exist is `None`.
    fn read_rows<'a>(&'a self, wanted: &'a [WantedRow]) -> HostFuture<'a, Vec<Option<Record>>>;

    /// Waits until the archive of a map has everything that was committed before the call, and opens it.
    fn read_archive<'a>(
        &'a self,
        _map: &'a Arc<MapView>,
        _selection: Selection,
    ) -> HostFuture<'a, ArchiveReader> {
        Box::pin(async { Err(Error::internal("this host has no archives")) })
    }

    /// Returns a new temporary file, for the events that exceed the job's memory budget.
    fn scratch(&self) -> Box<dyn Scratch>;

    /// Reports to the catalog why the job makes no progress.
    fn report_stall(&self, _error: &Error) -> HostFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Reports how far a scan of an archive has come, or with `None` that it has ended.
    fn report_scan(&self, _progress: Option<ScanProgress>) {}
}

/// The other effects that a job can have.
pub trait Host: ReadHost {
    /// Returns the reader of a partition whose primary is on this node.
    fn reader(&self, partition: PartitionId) -> Result<Reader>;

    /// Hands work to a partition whose primary is on this node. The work is sent at once, before the result
    /// is polled. `map` is the map's definition as the job knows it.
    fn submit(&self, partition: PartitionId, map: Arc<MapView>, work: JobWork) -> HostFuture<'_, WorkReply>;

    /// Whether clients have lately sent requests whose latency matters.
    fn has_live_requests(&self) -> bool {
        false
    }

    /// The number of rows that the model of a binding, which ties it to a map, can score without occupying a
    /// thread for long.
    fn rows_per_batch(&self, binding: &Compiled) -> Result<usize>;

    /// Runs the model of a binding on rows of its map. Returns each row with its scores or its error,
    /// possibly in another order.
    fn score(
        &self,
        map: &MapView,
        binding: &Arc<Compiled>,
        rows: &[Record],
    ) -> Result<Vec<(Record, Result<Scores>)>>;

    /// Runs the stage of a backtest, which compares two models on stored rows, and returns the report for
    /// `home`, the partition whose primary runs it. A backtest measures the CPU time of real models, so only
    /// a node implements this.
    fn backtest<'a>(&'a self, _pass: &'a super::Pass, _home: PartitionId) -> HostFuture<'a, JobPart> {
        Box::pin(async { Err(Error::internal("this host runs no backtests")) })
    }

    /// Whether every node has finished a purge: has deleted what it had logged before this catalog version.
    /// The error is transient, and names the nodes that need an operator.
    fn has_purged(&self, purge: CatalogVersion) -> HostFuture<'_, bool>;

    /// Reports a finished partition to the catalog.
    fn report(&self, part: JobPart);

    /// Logs a warning about the job.
    fn warn(&self, _message: &str) {}

    /// Counts rows on which the `where` condition of a feature has failed.
    fn count_window_errors(&self, _feature: &str, _rows: u64) {}
}

/// A row of another map that a backfill needs for a *static lookup*: one whose values old rows may copy as
/// they are now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WantedRow {
    /// The map that is looked up.
    pub map: MapId,
    /// The row's key.
    pub key: Key,
    /// The columns that the lookup copies. The others may be left out of the row.
    pub columns: Vec<usize>,
    /// The schema in which `columns` are indices; `None` for a plain map.
    pub schema: Option<SchemaId>,
}
