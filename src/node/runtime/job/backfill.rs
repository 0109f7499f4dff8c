//! The backfill of a map's own entity in one partition: drives a [`Rebuild`] over its rows on the score pool.

use std::sync::Arc;

use super::{pass::RETRY, work::Target};
use crate::runtime::replies::answered;
use embergrid_base::types::Result;
use embergrid_core::{
    partition::{BackfillStep, JobWork, Outcome, Rebuild, RowCounts},
    rolling::Plan,
};

/// Makes all rolling features of the map ready, and computes those in `columns` for the rows that lack them.
pub(super) async fn backfill(target: Target, plan: Arc<Plan>, columns: Arc<[usize]>) -> Result<RowCounts> {
    let backfill = Backfill { target, plan };
    let mut barrier = backfill.ask(BackfillStep::Barrier).await?;
    if !barrier.applied {
        backfill.rebuild(&barrier, Rebuild::window_states).await?;
        backfill.ask(BackfillStep::Activate).await?;
        barrier = backfill.ask(BackfillStep::Barrier).await?;
    }
    let rebuild = backfill.rebuild(&barrier, move |rebuild| rebuild.rows(&columns)).await?;
    let Target { shared, map, .. } = &backfill.target;
    for (column, rows) in rebuild.window_errors {
        let feature = &backfill.plan.schema.columns()[column].name;
        shared.metrics.enrichment().window_errors(&map.map.name, feature).add(rows);
    }
    Ok(RowCounts { tally: rebuild.tally, refusal: rebuild.refusal })
}

struct Backfill {
    target: Target,
    plan: Arc<Plan>,
}

impl Backfill {
    async fn ask(&self, step: BackfillStep) -> Result<Outcome> {
        answered(self.target.submit(JobWork::Backfill(step))).await
    }

    /// Runs a rebuild over the rows up to a barrier, and submits each step to the primary.
    async fn rebuild(
        &self,
        barrier: &Outcome,
        next: impl Fn(&mut Rebuild) -> Option<BackfillStep> + Clone + Send + 'static,
    ) -> Result<Rebuild> {
        let mut rebuild = self.read(barrier).await?;
        loop {
            let next = next.clone();
            let step;
            (step, rebuild) = self.target.shared.in_background(move || (next(&mut rebuild), rebuild)).await?;
            let Some(step) = step else { return Ok(rebuild) };
            let mut backoff = RETRY;
            while !self.ask(step.clone()).await?.applied {
                tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
            }
        }
    }

    async fn read(&self, barrier: &Outcome) -> Result<Rebuild> {
        let Target { map, shared, .. } = &self.target;
        let (rows, window_states) = (self.target.rows()?, self.target.records(map.map.id.window_states())?);
        let (plan, as_of, time) =
            (self.plan.clone(), barrier.version.unwrap_or_default(), shared.now().wall.known()?);
        shared.in_background(move || Rebuild::new(plan, rows, &window_states, as_of, time)).await
    }
}
