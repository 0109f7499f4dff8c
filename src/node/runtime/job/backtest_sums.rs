//! The partial results of the backtests that this node adds up. A backtest compares two revisions of a
//! binding (a model that is tied to a map) on stored rows, page by page. Its sum outlives the task that runs
//! it, so a paused backtest keeps its position.
//!
//! The sums are soft state, because a sample of scores is too large for the catalog. Without its sum, a
//! backtest starts over.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::Catalog;
use embergrid_core::comparison::{Sample, Summary};
use embergrid_types::{JobId, Key, PartitionId, RowVersion};
use parking_lot::Mutex;

use crate::runtime::comparison::{FailedStep, Page};

/// The sums of unfinished backtests.
#[derive(Default)]
pub(super) struct BacktestSums(Mutex<BTreeMap<JobId, Arc<Mutex<Sum>>>>);

/// The results of the pages of one backtest so far.
#[derive(Clone)]
pub(super) struct Sum {
    pub(super) summary: Summary,
    pub(super) sample: Sample,
    pub(super) failed_rows: BTreeMap<FailedStep, (PartitionId, RowVersion)>,
    positions: BTreeMap<PartitionId, Position>,
}

/// The progress of a backtest in one partition.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Position {
    pub(super) rows: u64,
    pub(super) after: Option<Key>,
    pub(super) is_finished: bool,
}

impl BacktestSums {
    /// Returns the sum of a job, or a new one that samples up to `capacity` rows.
    ///
    /// Any reader may pause backtests, so their sums could pile up. The samples of all other jobs together
    /// may therefore hold at most another `capacity` rows. Newer jobs are kept first, and the rest lose their
    /// sums.
    pub(super) fn open(&self, job: JobId, capacity: usize) -> Arc<Mutex<Sum>> {
        let mut sums = self.0.lock();
        let mut free_rows = capacity;
        let newest_first: Vec<_> = sums.keys().rev().copied().filter(|other| *other != job).collect();
        for other in newest_first {
            let rows = sums[&other].lock().sample.rows();
            match free_rows.checked_sub(rows) {
                Some(left) => free_rows = left,
                None => drop(sums.remove(&other)),
            }
        }

        sums.entry(job).or_insert_with(|| Arc::new(Mutex::new(Sum::new(capacity)))).clone()
    }

    pub(super) fn drop_ended(&self, catalog: &Catalog) {
        self.0.lock().retain(|id, _| catalog.job(*id).is_ok_and(|job| !job.state.is_over()));
    }
}

impl Sum {
    pub(super) fn new(capacity: usize) -> Self {
        Sum {
            summary: Default::default(),
            sample: Sample::new(capacity),
            failed_rows: Default::default(),
            positions: Default::default(),
        }
    }

    pub(super) fn position(&self, partition: PartitionId) -> Position {
        self.positions.get(&partition).cloned().unwrap_or_default()
    }

    /// Adds the page that follows `from`, unless it was added already: the task of a paused backtest may
    /// still deliver a page while its successor runs.
    pub(super) fn add(&mut self, partition: PartitionId, from: &Position, page: Page) {
        if self.position(partition) == *from {
            let rows = from.rows + page.rows;
            let is_finished = page.position.is_none();
            self.positions.insert(partition, Position { rows, after: page.position.clone(), is_finished });
            self.merge(page, |_| partition);
        }
    }

    /// Adds the results of a page. `partition_of` finds the partition of a row that has failed.
    pub(super) fn merge(&mut self, page: Page, partition_of: impl Fn(RowVersion) -> PartitionId) {
        for (source, (row, _)) in page.errors {
            self.failed_rows.insert(source, (partition_of(row), row));
        }
        self.summary.merge(&page.summary);
        self.sample.extend(page.points);
    }
}
