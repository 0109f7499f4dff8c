//! Schedules the jobs of the catalog on this node.
//!
//! A job computes over stored rows, and each node works on the partitions that it leads. A *pass* runs the
//! job's current stage on one partition, or on all of them if the stage spans the node. A *sweep* makes a
//! pass over each partition that is still open, and reports the finished ones to the catalog. A pass that is
//! interrupted starts over in the next sweep.
//!
//! Passes use much CPU time, so they are polled on the score pool, at low priority.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::AssertUnwindSafe,
    sync::Arc,
    task::{Context, Poll, Wake},
    time::Duration,
};

use embergrid_api::report::job::JobState;
use embergrid_catalog::{Catalog, Job, JobChange};
use embergrid_core::job::{Pass, ReadHost};
use embergrid_types::{Error, JobId, PartitionId, Result};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore},
    time::sleep,
};

use super::{backtest_sums::BacktestSums, host::NodeHost};
use crate::runtime::Grid;

/// The most rows that are committed as one entry. That is enough for efficient scoring and replication.
const BATCH_ROWS: usize = 256;
/// The bounds of a node's memory budget, in bytes. Between them, it is a quarter of what the node has left.
const MIN_BUDGET: u64 = 16 << 20;
const MAX_BUDGET: u64 = 512 << 20;
/// The delay before interrupted passes start over.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// A job whose passes keep starting over for so many microseconds is stalled.
const STALL_US: u64 = 60_000_000;
/// Partitions that finish within this interval are reported together.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Runs jobs until the node shuts down.
pub(in crate::runtime) async fn run(grid: Grid) {
    // Each permit stands for an equal share of the memory budget of jobs.
    let shares = Semaphore::new(slots(&grid));
    // For a job whose sweep has just failed, the time since which its passes have been interrupted.
    let mut failing = BTreeMap::new();
    let mut catalogs = grid.follow();
    let mut busy = BTreeSet::new();
    let mut sweeps = stream::FuturesUnordered::new();
    let sums = Arc::<BacktestSums>::default();

    loop {
        let catalog = catalogs.borrow_and_update().clone();
        sums.drop_ended(&catalog);
        for job in catalog.jobs().filter(|job| job.state == JobState::Running) {
            // A backfill waits until a source connector has read its table into the map.
            if catalog.awaited_source(job).is_some() {
                continue;
            }

            // The workers may lag behind the catalog: a pass that starts too early is interrupted.
            let leads =
                |at| catalog.configuration(at).and_then(|held| held.primary_node()) == Some(grid.me());
            let id = job.id;
            let open: Vec<_> = grid.partitions().filter(|at| job.is_open(*at) && leads(*at)).collect();

            // One backtest at a time bounds the memory of samples.
            let is_backtest = |id: &JobId| catalog.job(*id).is_ok_and(|job| job.is_backtest());
            let is_queued = job.is_backtest() && busy.iter().any(is_backtest);
            if !open.is_empty() && !is_queued && busy.insert(id) {
                let host = NodeHost {
                    grid: grid.clone(),
                    job: job.clone(),
                    finished: Default::default(),
                    scan: Default::default(),
                    sums: sums.clone(),
                };
                let swept = sweep(Arc::new(host), open, &shares, failing.remove(&id));
                sweeps.push(swept.map(move |since_us| (id, since_us)).boxed());
            }
        }
        failing.clear();

        tokio::select! {
            changed = catalogs.changed() => if changed.is_err() { return },
            Some((job, since_us)) = sweeps.next() => {
                busy.remove(&job);
                failing.extend(since_us.map(|since_us| (job, since_us)));
            }
        }
    }
}

/// The most passes of one job at a time. While a partition waits for its backups, the pool computes for
/// another.
fn slots(grid: &Grid) -> usize {
    grid.inner.shared.pool.threads() + 1
}

/// Makes one pass over each of the open partitions, until the job stops or begins a new *round*, in which its
/// partitions start over. Takes and returns the time since which all of its passes have been interrupted.
async fn sweep(
    host: Arc<NodeHost>,
    open: Vec<PartitionId>,
    shares: &Semaphore,
    since_us: Option<u64>,
) -> Option<u64> {
    let Job { id, round, .. } = &*host.job;
    let mut catalogs = host.grid.follow();
    let spans_node = host.grid.catalog().spans_node(&host.job);
    let groups = open.chunks(if spans_node { open.len() } else { 1 });
    let passes = stream::iter(Vec::from_iter(groups.map(|group| run_pass(&host, group.to_vec(), shares))));
    let passes = passes.buffer_unordered(slots(&host.grid));

    let has_stopped = |now: &Arc<Catalog>| {
        !now.job(*id).is_ok_and(|job| (job.state, job.round) == (JobState::Running, *round))
    };
    let reporting = async {
        loop {
            sleep(REPORT_EVERY).await;
            host.send_reports().await;
        }
    };
    let ends: Vec<Result<()>> = tokio::select! {
        ends = passes.collect() => ends,
        _ = catalogs.wait_for(has_stopped) => Vec::new(),
        never = reporting => never,
    };

    while !host.send_reports().await {
        sleep(REPORT_EVERY).await;
    }

    let error = ends.iter().find_map(|end| end.as_ref().err())?;
    tracing::debug!(job = %id, %error, "failed to process a partition of a job; retrying");
    sleep(RETRY_AFTER).await;
    let now_us = host.grid.mono_us();
    // The job is stalled only while all passes fail. An update never is, because it makes progress even in a
    // pass that is interrupted.
    let since_us = match since_us {
        Some(since_us) if ends.iter().all(Result::is_err) && !host.job.is_update() => since_us,
        _ => now_us,
    };
    let is_reported = now_us - since_us > STALL_US && host.report_stall(error).await.is_ok();
    if is_reported { None } else { Some(since_us) }
}

/// Runs a pass, and pauses the job if it is stuck.
async fn run_pass(host: &Arc<NodeHost>, partitions: Vec<PartitionId>, shares: &Semaphore) -> Result<()> {
    let NodeHost { grid, job, .. } = &**host;
    // The passes of all jobs share one memory budget. One that spans the node takes all of it.
    let taken = if grid.catalog().spans_node(job) { slots(grid) } else { 1 };
    let _permit = if job.stage.holds_events() { shares.acquire_many(taken as u32).await.ok() } else { None };

    // The catalog shows a stage before the partitions have switched to the definition that has begun it, so
    // wait for them.
    grid.adopt(grid.catalog().version).await?;

    let left = grid.memory().get(&grid.me()).and_then(|own| Some(own.limit?.saturating_sub(own.used)));
    let node_budget = left.map_or(MAX_BUDGET, |left| (left / 4).clamp(MIN_BUDGET, MAX_BUDGET));
    let pass = Pass {
        host: host.clone(),
        job: job.clone(),
        view: grid.view(),
        partition_count: grid.catalog().partition_count,
        max_batch_rows: BATCH_ROWS,
        budget: node_budget as usize * taken / slots(grid),
    };

    let error = match on_pool(grid, AssertUnwindSafe(pass.run(partitions)).catch_unwind()).await? {
        Ok(Err(error)) if !Pass::starts_over(&error) => error,
        Ok(end) => return end,
        Err(_) => Error::internal("its task has panicked: please report it, with the node's log"),
    };
    tracing::warn!(job = %job.id, "pausing a job that cannot continue; `embergrid job show` has the reason");
    grid.change_job(job.id, JobChange::Pause(Some(error.to_string()))).await
}

/// Runs a future with each poll as a background task of the score pool.
pub(super) async fn on_pool<T: Send + 'static>(
    grid: &Grid,
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T> {
    let mut future = Box::pin(future);
    let woken = Arc::new(Woken(Notify::new()));
    loop {
        let waker = woken.clone().into();
        let runtime = Handle::current();
        let poll = move || {
            // Timers and calls of other nodes need the runtime.
            let _entered = runtime.enter();
            (future.as_mut().poll(&mut Context::from_waker(&waker)), future)
        };
        future = match grid.inner.shared.in_background(poll).await? {
            (Poll::Ready(output), _) => return Ok(output),
            (Poll::Pending, future) => future,
        };
        woken.0.notified().await;
    }
}

/// A waker that notifies the loop in [`on_pool`].
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
