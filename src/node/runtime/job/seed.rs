//! The first stage of a backfill in one partition: the map's own entity, and then the [`Seed`] of its sections.

use super::{backfill::backfill, work::Target};
use embergrid_base::types::{Error, Result};
use embergrid_core::{
    catalog::{JobPart, JobReplay},
    partition::{AmendStep, RowCounts, Seed},
    store::Record,
};

/// Brings a partition's live window states and computed columns up to the added `features`.
pub(super) async fn seed(target: Target, features: &[String], replay: Option<JobReplay>) -> Result<JobPart> {
    let behind = || Error::unavailable("this node does not know the features yet");
    let schema = target.map.map.schema().ok_or_else(behind)?;
    let mut columns: Vec<usize> =
        features.iter().map(|name| schema.column(name)).collect::<Option<_>>().ok_or_else(behind)?;
    let mut own = RowCounts::default();
    if let Some(plan) = &target.map.rolling {
        columns.retain(|column| plan.columns().any(|own| own == *column));
        if !columns.is_empty() {
            own = backfill(target.clone(), plan.clone(), columns.into()).await?;
        }
    }
    target.amend(&AmendStep::Barrier).await?;
    let rows = target.rows()?;
    if replay.is_some_and(|replay| replay.recompute) && rows.iter().any(|row| row.expires_at().is_some()) {
        let failure = "some rows have an expiry, so others may be gone that the windows count; no window was recomputed";
        return Ok(JobPart { failure: Some(failure.to_owned()), ..target.report(own) });
    }
    let seeded = send_events(&target, rows, features.to_vec()).await?;
    // Both have counted the same rows.
    Ok(target.report(if own.tally.refused > seeded.tally.refused { own } else { seeded }))
}

async fn send_events(target: &Target, rows: Vec<Record>, features: Vec<String>) -> Result<RowCounts> {
    let (view, now) = (target.map.clone(), target.shared.now().wall.known()?);
    let mut seed = target.shared.in_background(move || Seed::new(view, rows, &features, now)).await?;
    loop {
        let step;
        (step, seed) = target.shared.in_background(move || (seed.next_step(), seed)).await?;
        let Some(step) = step else { break };
        target.amend(&step).await?;
    }
    let upto = target.amend(&AmendStep::Barrier).await?.version.unwrap_or_default();
    target.amend(&AmendStep::Delivered(upto)).await?;
    Ok(seed.counts)
}
