//! Schedules the passes of jobs over the partitions that this node leads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::task::{AbortHandle, JoinError, JoinSet};

use super::{
    pass::pass,
    replay::replay,
    reports::{Reports, Round},
};
use crate::runtime::Grid;
use embergrid_base::types::{NodeId, PartitionId, Result};
use embergrid_core::catalog::{Catalog, Job, JobStage, JobState};

/// The delay before a failed pass is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// A round of a job in one partition or, for a replay, in all that this node leads.
type Part = (Round, Option<PartitionId>);

/// Runs jobs until the node shuts down.
pub(in crate::runtime) async fn run(grid: Grid) {
    let mut catalog = grid.inner.catalog.clone();
    let reports = Arc::new(Reports::default());
    let mut driver = Driver::new(grid.clone(), reports.clone());
    let reporting = reports.keep_reporting(&grid);
    let driving = async {
        loop {
            let latest = catalog.borrow_and_update().clone();
            driver.follow(&latest);
            tokio::select! {
                changed = catalog.changed() => if changed.is_err() { return },
                Some(ended) = driver.passes.join_next_with_id(), if !driver.passes.is_empty() => driver.ended(ended),
                () = tokio::time::sleep(RETRY_AFTER), if !driver.backing_off.is_empty() => driver.backing_off.clear(),
            }
        }
    };
    tokio::select! {
        () = reporting => {}
        () = driving => {}
    }
}

struct Driver {
    grid: Grid,
    reports: Arc<Reports>,
    passes: JoinSet<Result<()>>,
    running: BTreeMap<Part, AbortHandle>,
    /// Parts whose pass has just failed, and that wait for a retry.
    backing_off: BTreeSet<Part>,
    max_running: usize,
}

impl Driver {
    fn new(grid: Grid, reports: Arc<Reports>) -> Self {
        // While a partition waits for its backups, the pool scores the rows of another.
        let max_running = grid.inner.shared.pool.threads() + 1;
        let (passes, running, backing_off) = (JoinSet::new(), BTreeMap::new(), BTreeSet::new());
        Driver { grid, reports, passes, running, backing_off, max_running }
    }

    /// Cancels obsolete tasks and starts pending ones.
    fn follow(&mut self, catalog: &Catalog) {
        self.reports.settle(catalog);
        let me = self.grid.me();
        let is_open = |&((job, round), partition): &Part| {
            let Ok(job) = catalog.job(job) else { return false };
            let is_open_here = |partition| job.is_open(partition) && is_at(me, catalog, partition);
            job.state == JobState::Running && job.round == round && partition.is_none_or(is_open_here)
        };
        self.running.retain(|part, pass| {
            let stays = is_open(part);
            if !stays {
                pass.abort();
            }
            stays
        });
        for job in catalog.jobs().filter(|job| job.state == JobState::Running) {
            self.begin(catalog, job);
        }
        if self.running.is_empty() {
            self.reports.hurry();
        }
    }

    /// Starts tasks for the open partitions of a job, as far as the limit allows.
    fn begin(&mut self, catalog: &Catalog, job: &Arc<Job>) {
        let (grid, reports, round) = (self.grid.clone(), self.reports.clone(), (job.id, job.round));
        let is_open = |partition: &PartitionId| {
            job.is_open(*partition) && is_at(grid.me(), catalog, *partition) && !reports.has(job, *partition)
        };
        let open: Vec<_> = (0..catalog.partition_count).map(PartitionId).filter(is_open).collect();
        if job.replay().is_some_and(|replay| replay.stage == JobStage::Replay) {
            if !open.is_empty() && self.may_begin((round, None)) {
                let task = self.passes.spawn(replay(grid, job.clone(), open, reports));
                self.running.insert((round, None), task);
            }
            return;
        }
        for partition in open {
            if self.may_begin((round, Some(partition))) {
                let (grid, job, reports) = (grid.clone(), job.clone(), reports.clone());
                let task = async move {
                    pass(grid, job.clone(), partition).await.map(|part| reports.add(&job, part))
                };
                self.running.insert((round, Some(partition)), self.passes.spawn(task));
            }
        }
    }

    fn may_begin(&self, part: Part) -> bool {
        self.running.len() < self.max_running
            && !self.running.contains_key(&part)
            && !self.backing_off.contains(&part)
    }

    fn ended(&mut self, ended: std::result::Result<(tokio::task::Id, Result<()>), JoinError>) {
        let id = ended.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
        let part = self.running.iter().find(|(_, pass)| pass.id() == id).map(|(part, _)| *part);
        // The pass was cancelled.
        let Some(part @ ((job, _), partition)) = part else { return };
        self.running.remove(&part);
        match ended {
            Ok((_, Ok(()))) => {}
            Ok((_, Err(error))) => {
                tracing::debug!(%job, ?partition, %error, "failed to process a partition of a job; retrying");
                self.backing_off.insert(part);
            }
            Err(error) => {
                tracing::error!(%job, ?partition, %error, "a job's task has panicked; retrying");
                self.backing_off.insert(part);
            }
        }
    }
}

/// Whether the node is the partition's primary in this catalog. The workers may lag behind it: a pass that
/// starts too early fails and is retried.
fn is_at(node: NodeId, catalog: &Catalog, partition: PartitionId) -> bool {
    catalog.configuration(partition).and_then(|held| held.primary_node()) == Some(node)
}
