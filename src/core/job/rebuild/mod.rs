//! Rebuilds live window states from rows, while writes go on (protocol rules 36 and 91).

mod context;
pub(super) mod rolling;
mod swap;

use embergrid_base::types::{Class, Error, Key, PartitionId, Result};

use super::{
    Pass,
    pace::TimeSlice,
    pass::Target,
    replay::streams::{StreamId, Streams},
};
use crate::{
    catalog::{JobPart, JobStage, JobTask},
    partition::{Barrier, Mark, Rebuild},
};

/// Runs either stage of a rebuild.
pub(super) async fn rebuild(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let JobTask::Rebuild { scope, .. } = &pass.job.task else {
        return Err(Error::internal("the job is no rebuild"));
    };
    let (mut scope, is_rolling) = (scope.clone(), pass.job.stage == JobStage::RebuildRolling);
    scope.ids.retain(|id| (*id == pass.job.map) == is_rolling);
    let rebuild = Rebuild::new(scope, false, pass.budget);
    let result = match is_rolling {
        true => rolling::rebuild(&pass.target(open[0])?, rebuild).await.map(|part| pass.host.report(part)),
        false => context::rebuild(pass, open, rebuild).await,
    };
    match result {
        Err(expired) if expired.class == Class::Invalid => {
            pass.host.report(JobPart { failure: Some(expired.to_string()), ..JobPart::new(open[0]) });
            Ok(())
        }
        result => result,
    }
}

/// Gives each live window state a stream, so that it goes if no row has an event for it.
async fn keep_live_states(target: &Target<'_>, rebuild: &Rebuild, streams: &mut Streams) -> Result<()> {
    let mut slice = TimeSlice::default();
    for (id, _) in Vec::from_iter(target.map.plans().filter(|(id, _)| rebuild.scope.ids.contains(id))) {
        for state in target.records(id.window_states())? {
            if rebuild.scope.contains(id, state.key()) {
                streams.keep(&StreamId(id, Key::from_packed(state.key())?));
            }
            slice.spend(0).await;
        }
    }
    Ok(())
}

/// Fails as `invalid` if the rows that were read from a partition may lack events, unless the job is forced.
async fn check_unexpired(pass: &Pass, source: PartitionId) -> Result<()> {
    if let JobTask::Rebuild { scope, force: false, .. } = &pass.job.task {
        for id in &scope.ids {
            barrier(pass, source, Barrier::Unexpired(*id)).await?;
        }
    }
    Ok(())
}

/// The report that ends a rebuild before it loses the events of refused rows; none if there are none, or it is forced.
fn failure_for_refusals(pass: &Pass, part: &JobPart) -> Option<JobPart> {
    let fails = matches!(pass.job.task, JobTask::Rebuild { force: false, .. }) && part.tally.refused > 0;
    let failure = "some rows give no event: correct them, or rebuild without them with `--force`";
    fails.then(|| JobPart { failure: Some(failure.to_owned()), ..part.clone() })
}

async fn barrier(pass: &Pass, source: PartitionId, barrier: Barrier) -> Result<Mark> {
    pass.retry(|| pass.host.barrier(source, pass.job.map, barrier)).await?.into_mark()
}
