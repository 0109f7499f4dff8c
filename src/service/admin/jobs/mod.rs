//! The handlers that start, control and describe jobs.
//!
//! A job is a long computation over the stored rows of a map, such as scoring or updating them. It is
//! recorded in the catalog, and runs on the nodes that hold the rows. So the handlers here only validate a
//! request and propose the change. A description hides what a job tells about rows from a caller who may not
//! read them.
//!
//! [`erasure`], [`rebuild`] and [`verification`] start the jobs that need preparation. [`tally`] collects the
//! exact counts of a paused update.

mod erasure;
mod rebuild;
pub(crate) mod tally;
mod verification;

use std::sync::Arc;

use embergrid_api::{
    admin::{
        CancelJob, GetJob, ListJobs, MapIdentity, PauseJob, ResumeJob, StartBackfill, StartScoring,
        StartUpdate,
    },
    report::job::{Job, JobKind, JobList, JobState},
    resource::processor::check_argument,
};
use embergrid_catalog::{
    Action, Command, Connector, Invocation, JobChange, JobTask, Need, NewJob, Response, RowUpdate, RunState,
    UpdateMode,
};
use embergrid_client::wire::v1;
use embergrid_core::{binding::compile_all, filter::RowFilter, partition::UpdatePlan};
use embergrid_types::{Error, JobId, MapId, Result, Timestamp, shown_name};
use futures_util::future::join_all;
use serde_json::Value;

use crate::{
    access::{Caller, Context, Handle, audit::detail},
    encoding::parameters::bind_field,
    query::size,
    service::Service,
};

const HIDDEN_REASON: &str = "the reason requires the grant `read` on the map";

impl Handle<StartScoring> for Service {
    async fn handle(&self, cx: &mut Context, request: StartScoring) -> Result<Job> {
        let StartScoring { map, binding, condition, parameters, include_decided } = request;
        cx.act.set_subject(shown_name(&binding));
        let condition = bind_field(condition.as_deref(), &parameters)?;
        let now = self.grid.time_of_day();
        cx.act.add_details(detail::job_request(&cx.catalog, &map, None, condition.as_deref(), now));
        cx.act.add_details(include_decided.then(|| "includes decided rows".to_owned()));

        // The job would fail with the same error. Unknown names are left to the catalog.
        if let Ok(scored) = cx.catalog.map(&map)
            && let Some(schema) = scored.schema().filter(|schema| schema.first_unstored().is_some())
            && let Some(compiled) =
                compile_all(&cx.catalog, scored)?.iter().find(|each| *each.name == *binding)
        {
            compiled.check_scores_stored_rows(schema)?;
        }

        let task = JobTask::Score { binding, includes_decided: include_decided };
        self.start_job(cx, NewJob { condition, ..NewJob::new(&map, task, now) }).await
    }
}

impl Handle<StartBackfill> for Service {
    async fn handle(&self, cx: &mut Context, request: StartBackfill) -> Result<Job> {
        let StartBackfill { map, recompute, expected } = request;
        let task = if recompute { "recompute" } else { "backfill" };
        cx.act.set_subject(format!("{task} of {}", shown_name(&map)));

        let id = self.expected_map(&map, expected)?;
        let catalog = self.grid.catalog();
        // A backfill computes added features for the stored rows. With an empty list of features, the request
        // joins the backfill that is under way.
        let joins = catalog.jobs().any(|job| job.map == id && job.is_backfill() && !job.state.is_over());
        let features = if joins && !recompute { Vec::new() } else { catalog.map(&map)?.features_added(None) };
        let task = JobTask::Backfill { features, recompute };
        self.start_job(cx, NewJob::new(&map, task, self.grid.time_of_day())).await
    }
}

impl Handle<StartUpdate> for Service {
    async fn handle(&self, cx: &mut Context, request: StartUpdate) -> Result<Job> {
        cx.act.set_subject(format!("update of {}", shown_name(&request.map)));
        let update = row_update(&cx.caller, &request)?;
        let condition = bind_field(request.condition.as_deref(), &request.parameters)?;
        let StartUpdate { map, all, decide_again, correct, request_id, expected, .. } = request;
        if all == condition.is_some() {
            return Err(Error::invalid(
                r#"an update job takes either `"where": "CONDITION"` or `"all": true`"#,
            ));
        }

        let now = self.grid.time_of_day();
        cx.act.add_details(detail::job_request(&cx.catalog, &map, Some(&update), condition.as_deref(), now));
        cx.act.add_details(decide_again.then(|| "decides again".to_owned()));
        cx.act.add_details(correct.then(|| "corrects events".to_owned()));

        let mode = match (decide_again, correct) {
            (false, false) => UpdateMode::Plain,
            (true, false) => UpdateMode::DecideAgain,
            (false, true) => UpdateMode::Correct,
            (true, true) => {
                return Err(Error::invalid("a correction keeps decisions, so it cannot have `decide_again`"));
            }
        };

        let id = self.expected_map(&map, expected)?;
        let is_repeated = request_id.is_some() && cx.catalog.jobs().any(|job| job.request_id == request_id);
        if let Some(condition) = condition.as_deref()
            && !is_repeated
        {
            self.try_condition(&cx.caller, id, condition).await?;
        }

        let at = self.grid.cluster_time().known()?;
        UpdatePlan::compile(self.grid.catalog().map(&map)?, &update, mode, condition.as_deref(), at)?;
        let task = JobTask::Update { update, mode };
        self.start_job(cx, NewJob { condition, request_id, ..NewJob::new(&map, task, at) }).await
    }
}

impl Handle<ListJobs> for Service {
    async fn handle(&self, cx: &mut Context, _: ListJobs) -> Result<JobList> {
        let jobs = cx
            .catalog
            .jobs()
            .filter(|job| cx.caller.may(Action::Define(&job.map_name)) || cx.caller.owns_backtest(job));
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
        self.grid.change_job(job.id, JobChange::Pause(None)).await?;
        self.conclude(job.id, cx).await
    }
}

impl Handle<ResumeJob> for Service {
    async fn handle(&self, cx: &mut Context, ResumeJob { job }: ResumeJob) -> Result<Job> {
        let job = cx.job(job)?;
        job.actions().try_for_each(|action| cx.check(Need::Indirect(action)))?;
        self.grid.change_job(job.id, JobChange::Resume(cx.caller.id())).await?;
        self.conclude(job.id, cx).await
    }
}

impl Handle<CancelJob> for Service {
    async fn handle(&self, cx: &mut Context, CancelJob { job }: CancelJob) -> Result<Job> {
        let job = cx.job(job)?;
        // An update is paused and counted first, because the partitions drop their record of its progress
        // when it ends.
        if job.is_update() && !job.state.is_over() {
            self.grid.change_job(job.id, JobChange::Pause(None)).await?;
        }
        let tally = tally::of_paused_update(&self.grid, self.grid.catalog().job(job.id)?).await;
        self.grid.change_job(job.id, JobChange::Cancel(tally)).await?;
        self.conclude(job.id, cx).await
    }
}

impl Context {
    /// Finds the job that the call changes, and adds it to the audit record.
    fn job(&mut self, id: u32) -> Result<Arc<embergrid_catalog::Job>> {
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

    /// Starts a job for the caller, and concludes the call.
    pub(crate) async fn start_job(&self, cx: &mut Context, new: NewJob) -> Result<Job> {
        for action in new.task.actions(&new.map, new.condition.is_some()) {
            cx.check(Need::Direct(action))?;
        }

        let map = self.grid.catalog().map(&new.map)?.clone();
        RowFilter::compile_at(&map, new.condition.as_deref(), new.at)?;
        let new = NewJob { rows: size::size(&self.grid, map.id).await?, by: cx.caller.id(), ..new };
        let Response::Job { id, .. } = self.grid.propose(Command::StartJob(new)).await? else {
            return Err(Error::internal("the control group has not answered with a job"));
        };

        cx.act.add_details(detail::job(&self.grid.catalog(), id));
        self.conclude(id, cx).await
    }

    /// Audits the change of a job, and then describes it, which may wait for other nodes.
    async fn conclude(&self, job: JobId, cx: &mut Context) -> Result<Job> {
        let catalog = self.grid.catalog();

        match catalog.job(job) {
            // A backtest changes nothing, and every reader can start and cancel any number of them.
            Ok(job) if job.is_backtest() => cx.act.end_as_scan(&job.map_name),
            _ => cx.act.end(None).await,
        }
        Ok(self.describe_job(&cx.caller, catalog.job(job)?).await)
    }

    async fn describe_job(&self, caller: &Caller, job: &embergrid_catalog::Job) -> Job {
        let mut job = job.clone();
        job.tally = tally::of_paused_update(&self.grid, &job).await.unwrap_or(job.tally);
        let user = job.owner.and_then(|id| Some(self.grid.catalog().user_by_id(id)?.name.clone()));

        // The last stage of an erasure visits no rows, so it shows those that the first has removed.
        if job.stage == embergrid_catalog::JobStage::Purge
            && let Some(erasure) = job.erasure()
        {
            let removed = erasure.counts.rows;
            job.tally.done = removed;
            job.rows = removed;
        }

        let catalog = self.grid.catalog();
        if let Some(source) = catalog.awaited_source(&job)
            && job.state == JobState::Running
        {
            // The user may have no grant for a map that is only looked up, so its source is not named.
            job.reason = Some(if source.connector.map == job.map {
                waiting_reason(&source.connector)
            } else {
                "it waits for a source to load a map whose windows it looks up: see `embergrid connector list`"
                    .to_owned()
            });
        }

        let erasure = erasure::report(&catalog, caller, &job);
        Job {
            user,
            erasure,
            verification: verification::report(&self.grid.catalog(), caller, &job),
            ..description(&job, caller.may(Action::Read(&job.map_name)), self.grid.time_of_day())
        }
    }
}

/// The change that an update job makes to each row: a SQL update, or a call of an entry processor (a
/// WebAssembly module).
fn row_update(caller: &Caller, request: &StartUpdate) -> Result<RowUpdate> {
    let update = bind_field(request.update.as_deref(), &request.parameters)?;
    match (update, request.processor.clone(), &request.argument) {
        (Some(update), None, None) => Ok(RowUpdate::Set(update)),
        (None, Some(processor), argument) => {
            let text = argument.as_ref().map_or("", |json| json.get());
            check_argument(text)?;
            // The JSON is normalized, so that the catalog recognizes a repeated job.
            let argument = text.parse().map_or_else(|_| text.to_owned(), |json: Value| json.to_string());
            Ok(RowUpdate::Invoke(Invocation { processor, argument, user: caller.id() }.into()))
        }
        _ => Err(Error::invalid("an update job takes either a SQL update, or a processor with its argument")),
    }
}

/// Tells why a backfill makes no progress while a source has yet to read its table.
fn waiting_reason(Connector { name, state, .. }: &Connector) -> String {
    match state {
        RunState::Running => format!("it waits until the source `{name}` has read its table"),
        RunState::Paused | RunState::Failed(_) => format!(
            "it waits until the source `{name}` has read its table, but that source has stopped: see \
             `embergrid connector show {name}`"
        ),
    }
}

/// Describes a job, and omits information about rows for a caller who may not read them.
fn description(job: &embergrid_catalog::Job, may_read: bool, now: Timestamp) -> Job {
    let count = |rows: u64| may_read.then_some(rows);
    // The error may quote a row.
    let paused = job.pause_reason.as_deref().map(|reason| if may_read { reason } else { HIDDEN_REASON });
    Job {
        job: job.id.0,
        map: job.map_name.clone(),
        started_by: job.started_by.clone(),
        stage: (job.stages.len() > 1).then(|| job.stage.name().to_owned()),
        condition: if may_read { job.condition.clone() } else { None },
        state: job.state,
        total: count(job.total()),
        done: count((job.tally.done + job.tally.rejected).saturating_sub(job.rejected())),
        rejected: count(job.rejected()),
        kept_for_decisions: count(job.tally.kept).filter(|rows| *rows > 0),
        uncounted_rows: count(job.tally.uncounted).filter(|rows| *rows > 0),
        archived_read: job.scan().and_then(|scan| count(scan.read)),
        archived_total: job.scan().and_then(|scan| count(scan.total)),
        seconds: job.ran_ms(now) as f64 / 1e3,
        reason: job.reason.clone().or(paused.map(str::to_owned)),
        rejection: if may_read { job.rejection.clone() } else { None },
        ..task(job.task.clone(), may_read)
    }
}

/// The fields that describe a job's task.
fn task(task: JobTask, may_read: bool) -> Job {
    let of = |kind| Job { kind, ..Job::default() };
    match task {
        JobTask::Score { binding, includes_decided } => {
            Job { binding, include_decided: includes_decided, ..of(JobKind::Score) }
        }
        JobTask::Rebuild { entities, scope, .. } => {
            Job { rebuilds: entities, values: scope.entities(), ..of(JobKind::Rebuild) }
        }
        JobTask::Erase(_) => of(JobKind::Erasure),
        JobTask::Compact => of(JobKind::Compaction),
        JobTask::Verify { .. } => of(JobKind::Verification),
        JobTask::Recall { .. } => of(JobKind::Recall),
        JobTask::Backfill { features, recompute } => Job { features, recompute, ..of(JobKind::Backfill) },
        JobTask::Backtest { binding, .. } => Job { binding, ..of(JobKind::Backtest) },
        JobTask::Update { update, mode } => {
            let job = Job {
                decide_again: mode == UpdateMode::DecideAgain,
                correct: mode == UpdateMode::Correct,
                ..of(JobKind::Update)
            };
            match update {
                _ if !may_read => job,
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
