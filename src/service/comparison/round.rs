//! One round of a backtest: every node works on its partitions for about a second.
//!
//! Nodes keep no state between rounds. So a call stays far below its timeout, it can be retried at another primary, and the work
//! ends when the coordinator stops asking.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::{
    gather::{PartitionRequest, Parts},
    offload::always_offload,
};
use embergrid_api::admin;
use embergrid_base::types::{Error, Key, MapId, PartitionId, Result, Timestamp};
use embergrid_core::{
    comparison::{Backtest, BacktestIdentity},
    query::ScanCursor,
};
use embergrid_net::Lane;
use embergrid_node::runtime::{BatchSize, Grid, Tested};

// A node begins no batch after this time or so many rows, which bound the size of its answer.
const ROUND_US: u64 = 1_000_000;
const ROUND_ROWS: usize = 1 << 17;

/// Asks for the next page of each partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Round {
    pub(super) request: admin::Backtest,
    /// The value of `now()`, at every node.
    pub(super) now: Timestamp,
    pub(super) identity: BacktestIdentity,
    /// The last key of each partition that earlier rounds have begun (protocol rule 84).
    pub(super) positions: BTreeMap<PartitionId, Key>,
}

/// The results of consecutive rows of one partition.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Page {
    pub(super) tested: Tested,
    /// Its last key; none if the partition has no more rows.
    pub(super) position: Option<Key>,
}

struct RoundBudget {
    until_us: u64,
    rows: AtomicUsize,
}

impl RoundBudget {
    fn is_spent(&self, grid: &Grid) -> bool {
        self.rows.load(Ordering::Relaxed) >= ROUND_ROWS || grid.mono_us() >= self.until_us
    }
}

impl PartitionRequest for Round {
    const NAME: &'static str = "server.backtest";
    const LANE: Lane = Lane::Bulk;
    /// None if the round has ended before the partition's turn.
    type Part = Option<Page>;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<Self::Part> {
        let backtest = &match self.compile(grid) {
            Ok(backtest) => Arc::new(backtest),
            Err(error) => {
                return partitions.into_iter().map(|partition| (partition, Err(error.clone()))).collect();
            }
        };
        let budget = &RoundBudget { until_us: grid.mono_us() + ROUND_US, rows: AtomicUsize::new(0) };
        let page = |partition| async move { (partition, self.page(grid, backtest, partition, budget).await) };
        // Two batches for each core keep the score pool busy.
        stream::iter(partitions).map(page).buffer_unordered(2 * grid.parallelism()).collect().await
    }
}

impl Round {
    fn compile(&self, grid: &Grid) -> Result<Backtest> {
        let backtest = Backtest::compile(&grid.catalog(), &self.request, self.now)?;
        if backtest.identity() != self.identity {
            return Err(Error::conflict("the binding or its candidate has changed during the backtest")
                .hint("run it again"));
        }
        Ok(backtest)
    }

    async fn page(
        &self,
        grid: &Grid,
        backtest: &Arc<Backtest>,
        partition: PartitionId,
        budget: &RoundBudget,
    ) -> Result<Option<Page>> {
        if budget.is_spent(grid) {
            return Ok(None);
        }
        let mut cursor = self.open(grid, backtest.map(), partition).await?;
        let (mut tested, mut size) = (Tested::default(), BatchSize::default());
        loop {
            let rows: Vec<_> = cursor.by_ref().take(size.rows()).collect();
            let last = rows.last().filter(|_| cursor.remaining() > 0);
            let position = last.map(|row| Key::from_packed(row.key())).transpose()?;
            budget.rows.fetch_add(rows.len(), Ordering::Relaxed);
            (tested, size) = grid.backtest_batch(backtest.clone(), rows, tested).await?;
            if position.is_none() || budget.is_spent(grid) {
                return Ok(Some(Page { tested, position }));
            }
        }
    }

    async fn open(&self, grid: &Grid, map: MapId, partition: PartitionId) -> Result<ScanCursor> {
        let (grid, after) = (grid.clone(), self.positions.get(&partition).cloned());
        always_offload(move || {
            Ok(ScanCursor::new(grid.read_table(map, partition, |table| table.rows())?, after.as_ref()))
        })
        .await
    }
}
