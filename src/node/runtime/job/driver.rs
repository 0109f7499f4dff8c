//! Schedules the passes of jobs over the partitions that this node leads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::task::{AbortHandle, JoinError, JoinSet};

use super::{pass::pass, reports::Reports};
use crate::runtime::Grid;
use embergrid_base::types::{JobId, NodeId, PartitionId, Result};
use embergrid_core::catalog::{Catalog, Job, JobPart};

/// The delay before a failed pass is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// A job in a partition.
type Part = (JobId, PartitionId);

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
    passes: JoinSet<Result<JobPart>>,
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

    /// Cancels obsolete passes and starts pending ones.
    fn follow(&mut self, catalog: &Catalog) {
        self.reports.settle(catalog);
        let me = self.grid.me();
        let is_open = |(job, partition): &Part| {
            catalog.job(*job).is_ok_and(|job| job.is_open(*partition)) && is_at(me, catalog, *partition)
        };
        self.running.retain(|part, pass| {
            let stays = is_open(part);
            if !stays {
                pass.abort();
            }
            stays
        });
        let mut open = catalog.jobs().filter(|job| !job.state.is_over()).flat_map(|job| {
            let partitions = (0..catalog.partition_count).map(PartitionId);
            partitions.map(move |partition| (job, partition))
        });
        while self.running.len() < self.max_running
            && let Some((job, partition)) =
                open.find(|(job, partition)| self.is_to_begin(catalog, job, *partition))
        {
            let pass = self.passes.spawn(pass(self.grid.clone(), job.clone(), partition));
            self.running.insert((job.id, partition), pass);
        }
        if self.running.is_empty() {
            self.reports.hurry();
        }
    }

    fn is_to_begin(&self, catalog: &Catalog, job: &Job, partition: PartitionId) -> bool {
        let part = (job.id, partition);
        job.is_open(partition)
            && is_at(self.grid.me(), catalog, partition)
            && !self.running.contains_key(&part)
            && !self.backing_off.contains(&part)
            && !self.reports.has(job.id, partition)
    }

    fn ended(&mut self, ended: std::result::Result<(tokio::task::Id, Result<JobPart>), JoinError>) {
        let id = ended.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
        let part = self.running.iter().find(|(_, pass)| pass.id() == id).map(|(part, _)| *part);
        // The pass was cancelled.
        let Some((job, partition)) = part else { return };
        self.running.remove(&(job, partition));
        match ended {
            Ok((_, Ok(part))) => self.reports.add(job, part),
            Ok((_, Err(error))) => {
                tracing::debug!(%job, %partition, %error, "failed to process a partition of a job; retrying");
                self.backing_off.insert((job, partition));
            }
            Err(error) => {
                tracing::error!(%job, %partition, %error, "a job's task has panicked; retrying");
                self.backing_off.insert((job, partition));
            }
        }
    }
}

/// Whether the node is the partition's primary in this catalog. The workers may lag behind it: a pass that
/// starts too early fails and is retried.
fn is_at(node: NodeId, catalog: &Catalog, partition: PartitionId) -> bool {
    catalog.configuration(partition).and_then(|held| held.primary_node()) == Some(node)
}
