//! Jobs: how they are started, controlled and described.

use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::Value;

use crate::{Caller, Context, Handle, Service, audit::detail, job_tally, size};
use embergrid_api::{
    admin::{
        CancelJob, GetJob, ListJobs, MapIdentity, PauseJob, ResumeJob, StartBackfill, StartScoring,
        StartUpdate,
    },
    report::job::{Job, JobList},
    resource::processor::check_argument,
};
use embergrid_base::types::{Error, JobId, MapId, Result, Timestamp, shown_name};
use embergrid_client::wire::v1;
use embergrid_core::catalog::{self, Action, Invocation, JobTask, Need, RowUpdate};

impl Handle<StartScoring> for Service {
    async fn handle(&self, cx: &mut Context, request: StartScoring) -> Result<Job> {
        let StartScoring { map, binding, condition, include_decided } = request;
        cx.act.set_subject(shown_name(&binding));
        cx.act.add_details(detail::job_request(
            &cx.catalog,
            &map,
            None,
            condition.as_deref(),
            self.grid.time_of_day(),
        ));
        cx.act.add_details(include_decided.then(|| "includes decided rows".to_owned()));
        // The progress reveals how many rows match a condition.
        if condition.is_some() || include_decided {
            cx.check(Need::Direct(Action::Read(&map)))?;
        }
        let rows = size::size(&self.grid, self.expected_map(&map, None)?).await?;
        let started =
            self.grid.start_job(&map, &binding, include_decided, condition.as_deref(), rows, cx.caller.id());
        self.started(started.await?, cx).await
    }
}

impl Handle<StartBackfill> for Service {
    async fn handle(&self, cx: &mut Context, request: StartBackfill) -> Result<Job> {
        let StartBackfill { map, recompute, expected } = request;
        let task = if recompute { "recompute" } else { "backfill" };
        cx.act.set_subject(format!("{task} of {}", shown_name(&map)));
        if recompute {
            cx.check(Need::Direct(Action::Read(&map)))?;
        }
        self.expected_map(&map, expected)?;
        self.started(self.start_backfill(&cx.caller, &map, recompute).await?, cx).await
    }
}

impl Handle<StartUpdate> for Service {
    async fn handle(&self, cx: &mut Context, request: StartUpdate) -> Result<Job> {
        cx.act.set_subject(format!("update of {}", shown_name(&request.map)));
        let update = row_update(&cx.caller, &request)?;
        let StartUpdate { map, condition, all, decide_again, request_id, expected, .. } = request;
        if all == condition.is_some() {
            return Err(Error::invalid(
                r#"an update job takes either `"where": "CONDITION"` or `"all": true`"#,
            ));
        }
        let now = self.grid.time_of_day();
        cx.act.add_details(detail::job_request(&cx.catalog, &map, Some(&update), condition.as_deref(), now));
        cx.act.add_details(decide_again.then(|| "decides again".to_owned()));
        let id = self.expected_map(&map, expected)?;
        let is_repeated = request_id.is_some() && cx.catalog.jobs().any(|job| job.request_id == request_id);
        if let Some(condition) = condition.as_deref().filter(|_| !is_repeated) {
            self.try_condition(&cx.caller, id, condition).await?;
        }
        let (rows, by) = (size::size(&self.grid, id).await?, cx.caller.id());
        let started = self.grid.start_update(&map, (update, decide_again), condition, rows, request_id, by);
        self.started(started.await?, cx).await
    }
}

impl Handle<ListJobs> for Service {
    async fn handle(&self, cx: &mut Context, _: ListJobs) -> Result<JobList> {
        let jobs = cx.catalog.jobs().filter(|job| cx.caller.may(Action::Define(&job.map_name)));
        Ok(JobList { jobs: join_all(jobs.map(|job| self.describe_job(&cx.caller, job))).await })
    }
}

impl Handle<GetJob> for Service {
    async fn handle(&self, cx: &mut Context, GetJob { job }: GetJob) -> Result<Job> {
        Ok(self.describe_job(&cx.caller, cx.catalog.job(JobId(job))?).await)
    }
}

impl Handle<PauseJob> for Service {
    async fn handle(&self, cx: &mut Context, PauseJob { job }: PauseJob) -> Result<Job> {
        let job = cx.job(job)?;
        self.grid.pause_job(job.id).await?;
        self.conclude(job.id, cx).await
    }
}

impl Handle<ResumeJob> for Service {
    async fn handle(&self, cx: &mut Context, ResumeJob { job }: ResumeJob) -> Result<Job> {
        let job = cx.job(job)?;
        job.actions().try_for_each(|action| cx.check(Need::Indirect(action)))?;
        self.grid.resume_job(job.id, cx.caller.id()).await?;
        self.conclude(job.id, cx).await
    }
}

impl Handle<CancelJob> for Service {
    async fn handle(&self, cx: &mut Context, CancelJob { job }: CancelJob) -> Result<Job> {
        let job = cx.job(job)?;
        // An update is paused and counted first, because the partitions drop its positions when it ends.
        if job.is_update() && !job.state.is_over() {
            self.grid.pause_job(job.id).await?;
        }
        let tally = job_tally::of_paused_update(&self.grid, self.grid.catalog().job(job.id)?).await;
        self.grid.cancel_job(job.id, tally).await?;
        self.conclude(job.id, cx).await
    }
}

impl Context {
    /// Finds the job that the call changes, and adds it to the audit record.
    fn job(&mut self, id: u32) -> Result<Arc<catalog::Job>> {
        self.act.add_details(detail::job(&self.catalog, JobId(id)));
        self.catalog.job(JobId(id)).cloned()
    }
}

impl Service {
    /// The id of a map, unless the request expects another map under its name.
    fn expected_map(&self, name: &str, expected: Option<MapIdentity>) -> Result<MapId> {
        let map = self.map(name)?;
        self.check_identity(&map, expected.map(|(cluster, id)| v1::MapIdentity { cluster, id }))?;
        Ok(map.map.id)
    }

    /// Adds a job that has started to the audit record, and concludes the call.
    async fn started(&self, job: JobId, cx: &mut Context) -> Result<Job> {
        cx.act.add_details(detail::job(&self.grid.catalog(), job));
        self.conclude(job, cx).await
    }

    /// Audits the change of a job, and then describes it, which may wait for other nodes.
    async fn conclude(&self, job: JobId, cx: &mut Context) -> Result<Job> {
        let catalog = self.grid.catalog();

        cx.act.end(None).await;
        Ok(self.describe_job(&cx.caller, catalog.job(job)?).await)
    }

    async fn describe_job(&self, caller: &Caller, job: &catalog::Job) -> Job {
        let mut job = job.clone();
        job.tally = job_tally::of_paused_update(&self.grid, &job).await.unwrap_or(job.tally);
        let user = job.owner.and_then(|id| Some(self.grid.catalog().user_by_id(id)?.name.clone()));
        Job { user, ..description(&job, caller.may(Action::Read(&job.map_name)), self.grid.time_of_day()) }
    }
}

fn row_update(caller: &Caller, request: &StartUpdate) -> Result<RowUpdate> {
    match (request.update.clone(), request.processor.clone(), &request.argument) {
        (Some(update), None, None) => Ok(RowUpdate::Set(update)),
        (None, Some(processor), argument) => {
            let text = argument.as_ref().map_or("", |json| json.get());
            check_argument(text)?;
            // One spelling, so that the catalog recognizes a repeated job.
            let argument = text.parse().map_or_else(|_| text.to_owned(), |json: Value| json.to_string());
            Ok(RowUpdate::Invoke(Invocation { processor, argument, user: caller.id() }.into()))
        }
        _ => Err(Error::invalid("an update job takes either a SQL update, or a processor with its argument")),
    }
}

/// Omits information about rows for a caller who may not read them.
fn description(job: &catalog::Job, may_read: bool, now: Timestamp) -> Job {
    let count = |rows: u64| may_read.then_some(rows);
    let task = task(job.task.clone(), may_read);
    Job {
        job: job.id.0,
        map: job.map_name.clone(),
        stage: job.replay().map(|replay| replay.stage.name().to_owned()),
        recompute: job.replay().is_some_and(|replay| replay.recompute),
        condition: task.condition.filter(|_| may_read),
        state: job.state,
        total: count(job.total()),
        done: count((job.tally.done + job.tally.refused).saturating_sub(job.refused())),
        refused: count(job.refused()),
        kept_for_decisions: count(job.tally.kept).filter(|rows| *rows > 0),
        uncounted_rows: count(job.tally.uncounted).filter(|rows| *rows > 0),
        seconds: job.ran_ms(now) as f64 / 1e3,
        reason: job.reason.clone().or(job.pause_reason.clone().filter(|_| may_read)),
        refusal: job.refusal.clone().filter(|_| may_read),
        ..task
    }
}

/// The fields that describe a job's task.
fn task(task: JobTask, may_read: bool) -> Job {
    match task {
        JobTask::Score { binding_name, condition, includes_decided, .. } => {
            Job { binding: binding_name, condition, include_decided: includes_decided, ..Job::default() }
        }
        JobTask::Backfill { features, .. } => Job { features, ..Job::default() },
        JobTask::Update { update, condition, decides_again, .. } => {
            let job = Job { condition, decide_again: decides_again, ..Job::default() };
            match update {
                _ if !may_read => Job { update: Some(String::new()), ..job },
                RowUpdate::Set(update) => Job { update: Some(update), ..job },
                RowUpdate::Invoke(call) => Job {
                    processor: Some(call.processor.clone()),
                    argument: serde_json::from_str(&call.argument).ok(),
                    ..job
                },
            }
        }
    }
}
