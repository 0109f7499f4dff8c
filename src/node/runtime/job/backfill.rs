//! The backfill of one partition: drives a [`Replay`] of its rows on the score pool.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::{pass::RETRY, work::Target};
use crate::runtime::connection::answered;
use embergrid_base::types::{Error, MapId, Result};
use embergrid_core::{
    catalog::JobPart,
    partition::{BackfillStep, JobWork, Outcome, Replay},
    rolling::Plan,
    store::{Cursor, Record},
};

/// Makes all rolling features of the map ready, and computes `features` for the rows that lack them.
pub(super) async fn backfill(target: Target, features: &[String]) -> Result<JobPart> {
    let behind = || Error::unavailable("this node does not know the features yet");
    let plan = target.map.rolling.clone().ok_or_else(behind)?;
    let columns: Arc<[usize]> =
        features.iter().map(|name| plan.schema.column(name)).collect::<Option<_>>().ok_or_else(behind)?;
    let backfill = Backfill { target, plan };
    let mut barrier = backfill.ask(BackfillStep::Barrier).await?;
    if !barrier.applied {
        backfill.replay(&barrier, Replay::histories).await?;
        backfill.ask(BackfillStep::Activate).await?;
        barrier = backfill.ask(BackfillStep::Barrier).await?;
    }
    let replay = backfill.replay(&barrier, move |replay| replay.rows(&columns)).await?;
    let refusal = replay.refusal.map(|error| error.to_string());
    Ok(JobPart { partition: backfill.target.partition, tally: replay.tally, refusal })
}

struct Backfill {
    target: Target,
    plan: Arc<Plan>,
}

impl Backfill {
    async fn ask(&self, step: BackfillStep) -> Result<Outcome> {
        answered(self.target.submit(JobWork::Backfill(step))).await
    }

    /// Replays the rows up to a barrier, and submits each step to the primary.
    async fn replay(
        &self,
        barrier: &Outcome,
        next: impl Fn(&mut Replay) -> Option<BackfillStep> + Clone + Send + 'static,
    ) -> Result<Replay> {
        let mut replay = self.read(barrier).await?;
        loop {
            let next = next.clone();
            let step;
            (step, replay) = self.on_pool(move || (next(&mut replay), replay)).await?;
            let Some(step) = step else { return Ok(replay) };
            let mut backoff = RETRY;
            while !self.ask(step.clone()).await?.applied {
                tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
            }
        }
    }

    async fn read(&self, barrier: &Outcome) -> Result<Replay> {
        let Target { reader, map, shared, .. } = &self.target;
        let (rows, histories) = (self.records(map.map.id)?, self.records(map.map.id.histories())?);
        let (plan, as_of, now) = (self.plan.clone(), barrier.version.unwrap_or_default(), shared.now());
        reader.check(now.mono_us)?;
        let time = now.wall.known()?;
        self.on_pool(move || Replay::new(plan, rows, &histories, as_of, time)).await
    }

    fn records(&self, table: MapId) -> Result<Vec<Record>> {
        let (mut records, mut cursor) = (Vec::new(), Some(Cursor::default()));
        while let Some(here) = cursor {
            let (shard, next) = self.target.reader.scan(table, here)?;
            records.extend(shard);
            cursor = next;
        }
        Ok(records)
    }

    /// Runs `work` on the score pool, at low priority.
    async fn on_pool<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let (sender, done) = oneshot::channel();
        self.target.shared.pool.run_later(move || drop(sender.send(work())));
        done.await.map_err(|_| Error::unavailable("the node is shutting down"))
    }
}
