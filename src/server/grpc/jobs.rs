//! Jobs: how they are started and described.

use crate::server::{access::Caller, service::Service, size};
use embergrid_base::types::{JobId, Result, Timestamp};
use embergrid_client::wire::v1;
use embergrid_core::catalog::{Action, Job, JobTask};

/// Starts a job over the rows that the map has now. A condition takes `read`, as the progress tells how many rows match it.
pub(super) async fn start(
    service: &Service,
    caller: &Caller,
    request: v1::StartJobRequest,
) -> Result<v1::JobDescription> {
    let v1::StartJobRequest { map, binding, r#where, backfill } = request;
    if backfill {
        let catalog = service.grid.catalog();
        let map = catalog.map(&map)?;
        let job = match catalog
            .jobs()
            .find(|job| job.map == map.id && job.binding().is_none() && !job.state.is_over())
        {
            Some(job) => job.id,
            None => service.start_backfill(map, map.features_added(None)).await?,
        };
        return describe(service, caller, job.0);
    }
    if r#where.is_some() {
        caller.check("Admin/StartJob", Action::Read(&map))?;
    }
    let rows = size::size(&service.grid, service.map(&map)?.map.id).await?;
    let job = service.grid.start_job(&map, &binding, r#where.as_deref(), rows).await?;
    describe(service, caller, job.0)
}

/// One job.
pub(super) fn describe(service: &Service, caller: &Caller, job: u32) -> Result<v1::JobDescription> {
    let catalog = service.grid.catalog();
    Ok(description(caller, catalog.job(JobId(job))?, service.grid.time_of_day()))
}

/// The jobs that the cluster remembers, on maps that the caller defines.
pub(super) fn list(service: &Service, caller: &Caller) -> v1::ListJobsReply {
    let now = service.grid.time_of_day();
    let catalog = service.grid.catalog();
    let jobs = catalog.jobs().filter(|job| caller.may(Action::Define(&job.map_name)));
    v1::ListJobsReply { jobs: jobs.map(|job| description(caller, job, now)).collect() }
}

/// What tells of rows is left out for a caller who may not read them.
fn description(caller: &Caller, job: &Job, now: Timestamp) -> v1::JobDescription {
    let may_read = caller.may(Action::Read(&job.map_name));
    let (binding, condition, features) = match job.task.clone() {
        JobTask::Score { binding_name, condition, .. } => (binding_name, condition, Vec::new()),
        JobTask::Backfill { features } => (String::new(), None, features),
    };
    let count = |rows: u64| if may_read { rows } else { 0 };
    v1::JobDescription {
        job: job.id.0,
        map: job.map_name.clone(),
        binding,
        features,
        r#where: condition.filter(|_| may_read),
        state: job.state.to_string(),
        total: count(job.total()),
        done: count(job.tally.done),
        refused: count(job.tally.refused),
        counts_withheld: !may_read,
        seconds: job.ran_ms(now) as f64 / 1e3,
        reason: job.reason.clone(),
        refusal: job.refusal.clone().filter(|_| may_read),
    }
}
