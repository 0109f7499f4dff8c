//! Jobs: how they are started and described.

use futures_util::{FutureExt, future::join_all};
use serde_json::Value;

use crate::{Caller, Service, access::Act, audit::detail, job_tally, size};
use embergrid_base::{
    resource::processor::check_argument,
    types::{Error, JobId, Result, Timestamp},
};
use embergrid_client::wire::v1;
use embergrid_core::catalog::{Action, Invocation, Job, JobTask, RowUpdate};

impl Service {
    /// Starts a job over the map's current rows. A condition requires `read`, because the progress reveals how many rows match
    /// it. So do `recompute` and `include_decided`, which replace values that were served. An update requires `read` and `write`.
    pub async fn start_job(
        &self,
        caller: &Caller,
        request: v1::StartJobRequest,
    ) -> Result<v1::JobDescription> {
        let subject = match &request {
            v1::StartJobRequest { update: Some(_), map, .. } => &format!("update of {map}"),
            v1::StartJobRequest { recompute: true, map, .. } => &format!("recompute of {map}"),
            v1::StartJobRequest { backfill: true, map, .. } => &format!("backfill of {map}"),
            v1::StartJobRequest { binding, .. } => binding,
        };
        let mut act = caller.begin("Admin/StartJob", Action::Define(&request.map), subject)?;
        act.add_details(detail::job_request(&self.grid.catalog(), &request, self.grid.time_of_day()));
        let work = self.launch(caller, request).boxed();
        let job = self.perform_detailed(act, work, &|job| detail::job(&self.grid.catalog(), *job)).await?;
        self.job(caller, job).await
    }

    async fn launch(&self, caller: &Caller, request: v1::StartJobRequest) -> Result<JobId> {
        let v1::StartJobRequest {
            map,
            binding,
            r#where,
            backfill,
            recompute,
            update,
            request_id,
            expected,
            include_decided,
        } = request;
        if include_decided && (update.is_some() || backfill || recompute) {
            return Err(Error::invalid("only a job that scores takes `include_decided`"));
        }
        if expected.is_some() {
            self.check_identity(&*self.map(&map)?, expected)?;
        }
        if let Some(update) = update {
            caller.check("Admin/StartJob", Action::Update(&map))?;
            if backfill || recompute || !binding.is_empty() {
                return Err(Error::invalid(
                    "an update job takes neither a binding nor `backfill` or `recompute`",
                ));
            }
            let id = self.map(&map)?.map.id;
            let is_repeated =
                request_id.is_some() && self.grid.catalog().jobs().any(|job| job.request_id == request_id);
            if let Some(condition) = r#where.as_deref().filter(|_| !is_repeated) {
                self.try_condition(caller, id, condition).await?;
            }
            let rows = size::size(&self.grid, id).await?;
            let decides_again = update.decide_again;
            let update = (row_update(caller, update)?, decides_again);
            return self.grid.start_update(&map, update, r#where, rows, request_id, caller.id()).await;
        }
        if r#where.is_some() || recompute || include_decided {
            caller.check("Admin/StartJob", Action::Read(&map))?;
        }
        if backfill || recompute {
            return self.start_backfill(caller, &map, recompute).await;
        }
        let rows = size::size(&self.grid, self.map(&map)?.map.id).await?;
        self.grid.start_job(&map, &binding, include_decided, r#where.as_deref(), rows, caller.id()).await
    }

    /// The jobs that the cluster remembers, on maps that the caller may define.
    pub async fn list_jobs(&self, caller: &Caller) -> Result<Vec<v1::JobDescription>> {
        caller.check("Admin/ListJobs", Action::Connect)?;
        let catalog = self.grid.catalog();
        let jobs = catalog.jobs().filter(|job| caller.may(Action::Define(&job.map_name)));
        Ok(join_all(jobs.map(|job| self.job_description(caller, job))).await)
    }

    /// The state and progress of a job.
    pub async fn describe_job(&self, caller: &Caller, job: JobId) -> Result<v1::JobDescription> {
        caller
            .check_indirect("Admin/DescribeJob", Action::Define(&self.grid.catalog().job(job)?.map_name))?;
        self.job(caller, job).await
    }

    /// Pauses a job.
    pub async fn pause_job(&self, caller: &Caller, job: JobId) -> Result<v1::JobDescription> {
        let act = self.begin_on_job(caller, "Admin/PauseJob", job)?;
        self.perform(act, self.grid.pause_job(job).boxed()).await?;
        self.job(caller, job).await
    }

    /// Resumes a paused job, which then belongs to the caller. It requires the grants of its start.
    pub async fn resume_job(&self, caller: &Caller, job: JobId) -> Result<v1::JobDescription> {
        if let Ok(job) = self.grid.catalog().job(job) {
            job.actions().try_for_each(|action| caller.check_indirect("Admin/ResumeJob", action))?;
        }
        let act = self.begin_on_job(caller, "Admin/ResumeJob", job)?;
        self.perform(act, self.grid.resume_job(job, caller.id()).boxed()).await?;
        self.job(caller, job).await
    }

    /// Cancels a job. Its writes stay.
    pub async fn cancel_job(&self, caller: &Caller, job: JobId) -> Result<v1::JobDescription> {
        let act = self.begin_on_job(caller, "Admin/CancelJob", job)?;
        self.perform(act, self.cancel(job).boxed()).await?;
        self.job(caller, job).await
    }

    /// An update is paused and counted first, because the partitions drop its positions when it ends.
    async fn cancel(&self, id: JobId) -> Result<()> {
        if self.grid.catalog().job(id).is_ok_and(|job| job.is_update() && !job.state.is_over()) {
            self.grid.pause_job(id).await?;
        }
        let tally = job_tally::of_paused_update(&self.grid, self.grid.catalog().job(id)?).await;
        self.grid.cancel_job(id, tally).await
    }

    fn begin_on_job(&self, caller: &Caller, call: &'static str, job: JobId) -> Result<Act> {
        let (catalog, subject) = (self.grid.catalog(), job.to_string());
        let found =
            catalog.job(job).inspect_err(|error| caller.note_refusal(call, Some(subject.clone()), error))?;
        let mut act = caller.begin_indirect(call, Action::Define(&found.map_name), &subject)?;
        act.add_details(detail::job(&catalog, job));
        Ok(act)
    }

    async fn job(&self, caller: &Caller, job: JobId) -> Result<v1::JobDescription> {
        Ok(self.job_description(caller, self.grid.catalog().job(job)?).await)
    }

    async fn job_description(&self, caller: &Caller, job: &Job) -> v1::JobDescription {
        let mut job = job.clone();
        job.tally = job_tally::of_paused_update(&self.grid, &job).await.unwrap_or(job.tally);
        let user = job.owner.and_then(|id| Some(self.grid.catalog().user_by_id(id)?.name.clone()));
        description(caller, &job, user, self.grid.time_of_day())
    }
}

fn row_update(
    caller: &Caller,
    v1::RowUpdate { update, processor, argument, .. }: v1::RowUpdate,
) -> Result<RowUpdate> {
    match (update.is_empty(), processor.is_empty()) {
        (false, true) if argument.is_empty() => Ok(RowUpdate::Set(update)),
        (true, false) => {
            check_argument(&argument)?;
            // One spelling, so that the catalog recognizes a repeated job.
            let argument = argument.parse().map_or(argument, |json: Value| {
                if json.is_null() { String::new() } else { json.to_string() }
            });
            Ok(RowUpdate::Invoke(Invocation { processor, argument, user: caller.id() }.into()))
        }
        _ => Err(Error::invalid("an update job takes either a SQL update, or a processor with its argument")),
    }
}

fn describe_update(job: &Job, may_read: bool) -> Option<v1::RowUpdate> {
    let JobTask::Update { update, decides_again, .. } = &job.task else { return None };
    let texts = match update {
        _ if !may_read => v1::RowUpdate::default(),
        RowUpdate::Set(update) => v1::RowUpdate { update: update.clone(), ..Default::default() },
        RowUpdate::Invoke(call) => v1::RowUpdate {
            processor: call.processor.clone(),
            argument: call.argument.clone(),
            ..Default::default()
        },
    };
    Some(v1::RowUpdate { decide_again: *decides_again, ..texts })
}

/// Omits information about rows for a caller who may not read them.
fn description(caller: &Caller, job: &Job, user: Option<String>, now: Timestamp) -> v1::JobDescription {
    let may_read = caller.may(Action::Read(&job.map_name));
    let (binding, condition, features) = match job.task.clone() {
        JobTask::Score { binding_name, condition, .. } => (binding_name, condition, Vec::new()),
        JobTask::Backfill { features, .. } => (String::new(), None, features),
        JobTask::Update { condition, .. } => (String::new(), condition, Vec::new()),
    };
    let count = |rows: u64| if may_read { rows } else { 0 };
    v1::JobDescription {
        job: job.id.0,
        user,
        map: job.map_name.clone(),
        binding,
        features,
        stage: job.replay().map(|replay| replay.stage.name().to_owned()),
        recompute: job.replay().is_some_and(|replay| replay.recompute),
        r#where: condition.filter(|_| may_read),
        state: job.state.to_string(),
        total: count(job.total()),
        done: count((job.tally.done + job.tally.refused).saturating_sub(job.refused())),
        refused: count(job.refused()),
        kept_for_decisions: count(job.tally.kept),
        uncounted_rows: count(job.tally.uncounted),
        include_decided: matches!(job.task, JobTask::Score { includes_decided: true, .. }),
        counts_withheld: !may_read,
        seconds: job.ran_ms(now) as f64 / 1e3,
        update: describe_update(job, may_read),
        reason: job.reason.clone().or(job.pause_reason.clone().filter(|_| may_read)),
        refusal: job.refusal.clone().filter(|_| may_read),
    }
}
