//! The batches of a backtest, which run on the score pool at the priority of jobs.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::batch::{BatchSize, compare, measured};
use crate::{runtime::Grid, scoring::Models};
use embergrid_base::types::Result;
use embergrid_core::{
    comparison::{Backtest, Point, Summary},
    store::Record,
};

/// The CPU time that a batch should take, because the pool cannot preempt it.
const BATCH_TIME: Duration = Duration::from_millis(1);

/// The results of a backtest on some rows.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Tested {
    /// Their summary.
    pub summary: Summary,
    /// The scores of those with a label.
    pub points: Vec<Point>,
}

impl Tested {
    fn add(&mut self, models: &Models, backtest: &Backtest, rows: Vec<Record>) -> Result<()> {
        let pairing = &backtest.pairing;
        // A model that this node lacks must not count as one that fails on the rows.
        for binding in pairing.baseline.iter().chain([&pairing.candidate]).flat_map(|side| &side.binding) {
            models.require(&binding.model.load_key)?;
        }
        let cases = rows.into_iter().filter_map(|row| backtest.select(row, &mut self.summary).transpose());
        let cases = cases.collect::<Result<Vec<_>>>()?;
        compare(models, pairing, &cases, &mut self.summary, |case, results| {
            self.points.extend(backtest.point(case, results));
        });
        Ok(())
    }
}

impl Grid {
    /// Adds a batch of rows to `tested`. Also returns the size for the next batch.
    ///
    /// # Errors
    /// Those of [`Backtest::select`]; `unavailable` if a model is not loaded on this node.
    pub async fn backtest_batch(
        &self,
        backtest: Arc<Backtest>,
        rows: Vec<Record>,
        mut tested: Tested,
    ) -> Result<(Tested, BatchSize)> {
        let (shared, count) = (self.inner.shared.clone(), rows.len());
        let work = move || {
            let (added, cost) = measured(|| tested.add(&shared.models, &backtest, rows));
            added.map(|()| (tested, BatchSize::after(count, cost, BATCH_TIME)))
        };
        self.inner.shared.in_background(work).await?
    }
}
