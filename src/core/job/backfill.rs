//! The backfill of a map's own entity in one partition (protocol rule 36).

use std::sync::Arc;

use embergrid_base::types::Result;

use super::pass::Target;
use crate::{
    catalog::JobPart,
    partition::{BackfillStep, JobWork, Rebuild, WorkReply},
    rolling::Plan,
};

/// Makes all rolling features of the map ready, and computes those in `columns` for the rows that lack them.
pub(super) async fn backfill(target: &Target<'_>, plan: &Arc<Plan>, columns: &[usize]) -> Result<JobPart> {
    loop {
        let reply = target.submit(JobWork::Backfill(BackfillStep::Barrier)).await?;
        let WorkReply::Backfill { as_of, is_ready } = reply else { return Err(reply.unexpected()) };
        let (rows, states) = (target.rows()?, target.records(target.map.map.id.window_states())?);
        let mut rebuild = Rebuild::new(plan.clone(), rows, &states, as_of, target.pass.time().await?);
        while let Some(step) = if is_ready { rebuild.rows(columns) } else { rebuild.window_states() } {
            target.store(JobWork::Backfill(step)).await?;
        }
        if is_ready {
            for (column, rows) in rebuild.window_errors {
                target.pass.host.count_window_errors(&plan.schema.columns()[column].name, rows);
            }
            let refusal = rebuild.refusal.map(|error| error.to_string());
            return Ok(JobPart { tally: rebuild.tally, refusal, ..JobPart::new(target.partition) });
        }
        target.submit(JobWork::Backfill(BackfillStep::Activate)).await?;
    }
}
