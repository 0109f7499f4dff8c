//! Implements [`Host`] for a real node. The logic of jobs performs no I/O itself: it reads rows, submits
//! writes, runs models and reports its progress through this trait.

use std::sync::Arc;

use embergrid_catalog::{Command, Job, JobChange, JobPart, ScanProgress};
use embergrid_core::{
    archive::{ArchiveReader, Selection},
    binding::{Compiled, Scores},
    job::{EventPage, EventQuery, Host, HostFuture, Pass, ReadHost, Scratch, WantedRow},
    partition::{Barrier, JobWork, MapView, WorkReply},
    store::{Reader, Record},
};
use embergrid_types::{Backoff, CatalogVersion, Error, MapId, Now, PartitionId, Result};
use futures_util::FutureExt;
use parking_lot::Mutex;

use super::{backtest, backtest_sums::BacktestSums, remote};
use crate::{
    runtime::{Grid, purge::PurgeCause},
    scoring::Batch,
};

/// The time for which the scoring of a batch may occupy a thread, in microseconds.
const BATCH_US: u64 = 100_000;

/// Gives one round of a job access to this node. A job begins a new round whenever its partitions start over,
/// as for its next stage.
pub(super) struct NodeHost {
    pub(super) grid: Grid,
    pub(super) job: Arc<Job>,
    /// The finished partitions that the catalog may not have yet.
    pub(super) finished: Mutex<Vec<JobPart>>,
    pub(super) scan: Mutex<Scan>,
    pub(super) sums: Arc<BacktestSums>,
}

/// The progress of the job's scan of an archive on this node. Each is `None` while there is no scan.
#[derive(Clone, Copy, Default)]
pub(super) struct Scan {
    latest: Option<ScanProgress>,
    /// The progress that the catalog has.
    reported: Option<ScanProgress>,
}

impl NodeHost {
    /// Proposes the queued reports, which is idempotent. Returns false if that must be repeated.
    pub(super) async fn send_reports(&self) -> bool {
        let job = self.job.id;
        let round = self.job.round;

        // Only users look at the progress of a scan, so a report that fails is just left to the next call.
        let Scan { latest, reported } = *self.scan.lock();
        if latest != reported {
            let command =
                Command::Job(job, JobChange::Scan(round, self.grid.me(), latest), self.grid.time_of_day());
            if self.grid.inner.control.propose(command).await.is_ok() {
                self.scan.lock().reported = latest;
            }
        }

        let finished = self.finished.lock().clone();
        let count = finished.len();

        let command = Command::Job(job, JobChange::Progress(round, finished), self.grid.time_of_day());
        if count > 0
            && let Err(error) = self.grid.inner.control.propose(command).await
        {
            tracing::warn!(%job, %error, "failed to report the progress of a job");
            // There is no point in repeating the report if the job is gone.
            return self.grid.catalog().job(job).is_err();
        }

        self.finished.lock().drain(..count);
        true
    }
}

impl ReadHost for NodeHost {
    fn now(&self) -> Now {
        self.grid.inner.shared.now()
    }

    fn sleep(&self, backoff: &mut Backoff) -> HostFuture<'_, ()> {
        tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).map(Ok).boxed()
    }

    fn barrier(&self, partition: PartitionId, map: MapId, barrier: Barrier) -> HostFuture<'_, WorkReply> {
        remote::ask(&self.grid, partition, (map, barrier)).boxed()
    }

    fn pull_events(&self, partition: PartitionId, query: EventQuery) -> HostFuture<'_, EventPage> {
        remote::ask(&self.grid, partition, query).boxed()
    }

    fn read_rows<'a>(&'a self, keys: &'a [WantedRow]) -> HostFuture<'a, Vec<Option<Record>>> {
        remote::read_rows(&self.grid, keys).boxed()
    }

    fn read_archive<'a>(
        &'a self,
        map: &'a Arc<MapView>,
        selection: Selection,
    ) -> HostFuture<'a, ArchiveReader> {
        self.grid.read_archive(map, selection).boxed()
    }

    fn scratch(&self) -> Box<dyn Scratch> {
        self.grid.scratch(None)
    }

    fn report_stall(&self, error: &Error) -> HostFuture<'_, ()> {
        self.warn("a job makes no progress; `embergrid job show` has the reason");
        self.grid.change_job(self.job.id, JobChange::Stall(error.to_string())).boxed()
    }

    fn report_scan(&self, progress: Option<ScanProgress>) {
        self.scan.lock().latest = progress;
    }
}

impl Host for NodeHost {
    fn reader(&self, partition: PartitionId) -> Result<Reader> {
        self.grid.inner.shared.tenure(partition)
    }

    fn submit(&self, partition: PartitionId, map: Arc<MapView>, work: JobWork) -> HostFuture<'_, WorkReply> {
        self.grid.inner.shared.submit_work(partition, map, work).boxed()
    }

    fn has_live_requests(&self) -> bool {
        self.grid.pacer().has_live_requests()
    }

    fn rows_per_batch(&self, binding: &Compiled) -> Result<usize> {
        Ok(self.grid.inner.shared.models.require(&binding.model.load_key)?.rows_within(BATCH_US))
    }

    fn score(
        &self,
        map: &MapView,
        binding: &Arc<Compiled>,
        rows: &[Record],
    ) -> Result<Vec<(Record, Result<Scores>)>> {
        let shared = &self.grid.inner.shared;
        let mut results = Vec::new();
        let schema =
            map.map.schema().ok_or_else(|| Error::internal("cannot score a map without a schema"))?;
        let model = shared.models.require(&binding.model.load_key)?;

        let inputs = rows.iter().map(|row| (row.clone(), row.unpack(schema)));
        let batch =
            Batch::gather(binding.clone(), model, inputs, |row, error| results.push((row, Err(error))));
        results.extend(shared.run_batch(batch, shared.clock.mono_us()));
        Ok(results)
    }

    fn backtest<'a>(&'a self, pass: &'a Pass, home: PartitionId) -> HostFuture<'a, JobPart> {
        backtest::run(&self.grid, pass, home, &self.sums).boxed()
    }

    fn has_purged(&self, purge: CatalogVersion) -> HostFuture<'_, bool> {
        Box::pin(async move {
            let holdups = self.grid.purge_holdups(purge).await;
            match holdups.iter().find(|holdup| holdup.cause != PurgeCause::Working) {
                Some(holdup) => Err(Error::unavailable(holdup.to_string())),
                None => Ok(holdups.is_empty()),
            }
        })
    }

    fn report(&self, mut part: JobPart) {
        let mut finished = self.finished.lock();
        // The catalog keeps only one rejection per job, unless another is the cause of a failure.
        if part.rejection.is_some()
            && part.failure.is_none()
            && finished.iter().any(|other| other.rejection.is_some())
        {
            part.rejection = None;
        }
        finished.push(part);
    }

    fn warn(&self, message: &str) {
        tracing::warn!(job = %self.job.id, map = %self.job.map_name, "{message}");
    }

    fn count_window_errors(&self, feature: &str, rows: u64) {
        self.grid.metrics().window_errors(&self.job.map_name, feature).add(rows);
    }
}
