//! Starts jobs: computations over the stored rows of a map, such as scoring, an update or a backfill.
//!
//! [`start`] runs the checks for the kind of job, and chooses its *stages*, each of which is one pass over
//! all partitions. A request that repeats an unfinished job is answered with that job or rejected, depending
//! on the kind. The number of jobs is limited, and old ones are removed. `jobs` handles everything after the
//! start.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    sync::Arc,
};

use embergrid_api::report::job::JobState;
use embergrid_definitions::{expr::is_same_sql, rolling::Horizons};
use embergrid_types::{BindingId, Error, JobId, MapId, Result, unversioned};

use super::{
    Change, check_limit, erasures,
    jobs::{self, active},
    recalls, take,
};
use crate::{
    backup::map::RestoredMap,
    job::{
        Job, JobStage, JobTally, JobTask, NewJob, RowUpdate, restored::RestoredProgress,
        verification::Findings,
    },
    limits::{
        MAX_BACKTEST_BYTES, MAX_BACKTESTS_OF_A_USER, MAX_CONDITION_BYTES, MAX_JOBS, MAX_RUNNING_JOBS,
        MAX_VERIFICATIONS_OF_A_MAP,
    },
    map::Map,
    state::Catalog,
};

/// Starts a job, or answers with an existing one that serves the request.
pub(crate) fn start(catalog: &mut Catalog, mut new: NewJob) -> Change {
    let map = catalog.map(&new.map)?.clone();
    map.check_writable()?;

    // A client's retry has the same request id, and gets the job that its first attempt has started.
    if new.request_id.is_some()
        && let Some(first) =
            catalog.jobs.values().find(|job| job.map == map.id && job.request_id == new.request_id)
    {
        return jobs::answer(first.id, first.state);
    }

    let condition = new.condition.as_deref().unwrap_or("TRUE");
    check_length("condition", condition)?;

    match &mut new.task {
        JobTask::Score { binding, includes_decided } => {
            if *includes_decided && map.is_event_map() {
                return Err(Error::invalid(format!(
                    "the events of `{}` keep the scores that their decisions were based on",
                    map.name
                ))
                .hint(
                    "leave out the option `include_decided`; to score the events with another model, give \
                     that model its own binding and column, or run a backtest",
                ));
            }
            let binding = check_scoring(catalog, &map, binding)?;
            add(catalog, new, &[JobStage::Score], Some(binding))
        }
        JobTask::Backtest { request, .. } if request.len() > MAX_BACKTEST_BYTES => {
            Err(Error::invalid(format!("the backtest has more than {MAX_BACKTEST_BYTES} bytes"))
                .hint("add the file with `embergrid binding shadow`, and test that candidate"))
        }
        JobTask::Backtest { .. } => add(catalog, new, &[JobStage::Backtest], None),
        JobTask::Rebuild { scope, .. } => start_rebuild(catalog, &map, &scope.ids.clone(), new),
        JobTask::Verify { .. } => start_verification(catalog, &map, new),
        JobTask::Update { update, .. } => {
            check_update(catalog, &map, update, condition)?;
            add(catalog, new, &[JobStage::Update], None)
        }
        JobTask::Erase(erasure) => match erasures::twin(catalog, map.id, &erasure.subjects) {
            Some(first) => jobs::answer(first, JobState::Running),
            None => {
                let (started, _) = add(catalog, new, &erasures::stages(&map), None)?;
                Ok((started, recalls::fence(catalog, map.id)))
            }
        },
        JobTask::Recall { erasures } => {
            catalog.check_recall(&map)?;
            *erasures = map.erasures;
            match catalog.unfinished_recall(map.id) {
                Some(first) => jobs::answer(first.id, first.state),
                None => add(catalog, new, &[JobStage::Recall], None),
            }
        }
        JobTask::Compact => {
            // The partitions that an earlier compaction has finished may hold the columns that are dropped
            // now.
            let is_earlier = |job: &Job| job.map == map.id && job.task == JobTask::Compact;
            jobs::fail(catalog, is_earlier, "a later compaction has taken over");
            add(catalog, new, &[JobStage::Compact], None)
        }
        JobTask::Backfill { features, recompute } => {
            start_backfill(catalog, &map, &features.clone(), *recompute, new)
        }
    }
}

/// Whether two jobs count towards the same limits.
///
/// Backtests, erasures, verifications and recalls each form a class, and all other jobs share one. Any reader
/// may start backtests, and the cluster itself starts verifications and recalls, so none of these may displace
/// the jobs of administrators.
fn is_same_class(one: &JobTask, other: &JobTask) -> bool {
    let class = |task: &JobTask| match task {
        JobTask::Backtest { .. } | JobTask::Erase(_) | JobTask::Verify { .. } | JobTask::Recall { .. } => {
            Some(discriminant(task))
        }
        _ => None,
    };
    class(one) == class(other)
}

/// Checks the limits on unfinished jobs in the class of a new one.
fn check_limits(catalog: &Catalog, new: &NewJob) -> Result<()> {
    let alike = || active(catalog).filter(|job| is_same_class(&job.task, &new.task));
    match new.task {
        // Erasures are limited for each map only. An erasure must not wait for the users of other maps, and
        // spends most of its time waiting for a purge.
        JobTask::Erase(_) => {
            let own = alike().filter(|job| job.map_name == new.map).count();
            return check_limit("unfinished erasures of this map", own, MAX_JOBS);
        }
        // Each map has one recall at most, which must not wait for the paused ones of other maps.
        JobTask::Recall { .. } => return Ok(()),
        JobTask::Backtest { .. } if new.by.is_some() => {
            let own = alike().filter(|job| job.owner == new.by).count();
            check_limit("unfinished backtests of this user", own, MAX_BACKTESTS_OF_A_USER)?;
        }
        _ => {}
    }
    check_limit("unfinished jobs", alike().count(), MAX_RUNNING_JOBS)
}

/// Stores a new running job, at the first of its `stages`. For a scoring job, `binding` is the definition
/// that ties the model to the map; other jobs have `None`.
fn add(catalog: &mut Catalog, new: NewJob, stages: &[JobStage], binding: Option<BindingId>) -> Change {
    check_limits(catalog, &new)
        .map_err(|error| error.hint("wait for one, or cancel it: see `embergrid job list`"))?;

    let id = JobId(take(&mut catalog.next.job, "job")?);
    let map = catalog.map(&new.map)?;
    let job = Job {
        id,
        map: map.id,
        map_name: new.map,
        task: new.task,
        condition: new.condition,
        binding,
        level: map.level(),
        stages: stages.to_vec(),
        stage: stages[0],
        started_by: new.by.and_then(|id| Some(catalog.user_by_id(id)?.name.clone())),
        owner: new.by,
        started_at: new.at,
        state: JobState::Running,
        reason: None,
        pause_reason: None,
        request_id: new.request_id,
        rows: new.rows,
        tally: JobTally::default(),
        rejected_earlier: 0,
        rejection: None,
        is_redacted: false,
        result: None,
        changed_rows: Vec::new(),
        horizons: Horizons::default(),
        findings: Findings::default(),
        restored: RestoredProgress::default(),
        round: 0,
        generations: jobs::sum_of_generations(catalog),
        finished: BTreeSet::new(),
        scans: BTreeMap::new(),
        ran_ms: 0,
        since: Some(new.at),
    };

    remove_old_jobs(catalog, &job);
    if job.erasure().is_some()
        && let Some(map) = catalog.stored.maps.get(&job.map)
    {
        Arc::make_mut(&mut catalog.ledger).record(&job, map);
    }
    catalog.jobs.insert(id, Arc::new(job));
    jobs::entered(catalog, id)
}

/// Adds an unfinished job of a backup, paused at the beginning of its first stage. `restored` has the new ids
/// and names if only one map is restored.
///
/// Every stage can be repeated. An update leaves out the rows that it has visited (protocol rule 113).
pub(super) fn restore(catalog: &mut Catalog, saved: &Job, restored: Option<&RestoredMap>) -> Result<()> {
    let mut job = Job {
        stage: saved.stages.first().copied().unwrap_or(saved.stage),
        // The id of a user means nothing in another cluster. The user who resumes the job will own it.
        owner: None,
        state: JobState::Paused,
        pause_reason: Some("it was restored from a backup".to_owned()),
        since: None,
        rejected_earlier: 0,
        // The first error may quote a row that was erased after the backup.
        rejection: None,
        horizons: Horizons::default(),
        generations: jobs::sum_of_generations(catalog),
        ..saved.clone()
    };
    jobs::next_round(&mut job);
    if let JobTask::Update { update: RowUpdate::Invoke(call), .. } = &mut job.task {
        Arc::make_mut(call).user = None;
    }

    // In a running cluster, another job may have its id, such as the very job that it was saved from.
    if let Some(restored) = restored {
        job.id = JobId(take(&mut catalog.next.job, "job")?);
        job.map = restored.map(job.map);
        job.map_name.clone_from(&restored.target.name);
        job.binding = job.binding.map(|binding| restored.binding(binding));
        match &mut job.task {
            JobTask::Score { binding, .. } => *binding = restored.target.rename(binding),
            JobTask::Rebuild { scope, .. } => {
                for id in &mut scope.ids {
                    *id = id.with_owner(job.map);
                }
            }
            _ => {}
        }
    }

    let alike = active(catalog).filter(|other| is_same_class(&other.task, &job.task));
    check_limit("unfinished jobs", alike.count(), MAX_RUNNING_JOBS).map_err(|error| {
        error.hint("the backup has more: wait for one, or cancel it: see `embergrid job list`")
    })?;
    catalog.jobs.insert(job.id, Arc::new(job));
    catalog.jobs_version.0 += 1;
    Ok(())
}

/// Removes the oldest ended jobs of a new job's class, so that their number stays bounded.
fn remove_old_jobs(catalog: &mut Catalog, new: &Job) {
    let mut ended: Vec<_> = catalog
        .jobs
        .values()
        .filter(|old| old.state.is_over() && is_same_class(&old.task, &new.task))
        .collect();
    let mut limit = MAX_JOBS;

    // The metrics and the schedule of a map rest on its last verification, so those of other maps must not
    // displace it.
    if new.is_verification() {
        ended.retain(|old| old.map == new.map || catalog.map_by_id(old.map).is_none());
        limit = MAX_VERIFICATIONS_OF_A_MAP;
    }

    // Keep the newest ones, and leave one place for the new job.
    let surplus: Vec<JobId> = ended.iter().rev().skip(limit - 1).map(|old| old.id).collect();
    for old in surplus {
        catalog.jobs.remove(&old);
    }
}

fn check_length(what: &str, text: &str) -> Result<()> {
    let bytes = text.len();
    if bytes > MAX_CONDITION_BYTES {
        return Err(Error::invalid(format!("the {what} has {bytes} bytes, more than {MAX_CONDITION_BYTES}")));
    }
    Ok(())
}

/// The error for a new job that conflicts with an unfinished one. `does` says what the other job is doing.
fn conflict(other: &Job, does: String) -> Error {
    Error::conflict(format!("job {} {does}", other.id)).hint(match other.state {
        JobState::Paused => "resume it: `embergrid job resume`, or cancel it: `embergrid job cancel`",
        _ => "wait for it: `embergrid job show`, or cancel it: `embergrid job cancel`",
    })
}

/// Checks that the binding `name` can score the map, and that no job does so already. Returns its id.
fn check_scoring(catalog: &Catalog, map: &Map, name: &str) -> Result<BindingId> {
    let binding = catalog.binding(name)?;
    if binding.map != map.id {
        return Err(Error::invalid(format!("the binding `{name}` does not score the map `{}`", map.name)));
    }
    if binding.spec.model.is_none() {
        return Err(Error::invalid(format!("the binding `{name}` has no model to score with"))
            .hint("a job makes no decisions: rules run only when a row is written"));
    }

    if let Some(twin) =
        active(catalog).find(|job| job.stage == JobStage::Score && job.binding == Some(binding.id))
    {
        return Err(conflict(
            twin,
            format!("scores `{}` under `{name}` already: it is {}", map.name, twin.state),
        ));
    }
    Ok(binding.id)
}

/// Checks an update, and pins the version of its processor (a WebAssembly module that changes a row) if it
/// calls one.
///
/// An update that equals an unfinished one is rejected: it is most likely a retry, and would update each row
/// twice.
fn check_update(catalog: &Catalog, map: &Map, update: &mut RowUpdate, condition: &str) -> Result<()> {
    match update {
        RowUpdate::Set(text) => check_length("update", text)?,
        RowUpdate::Invoke(call) => {
            check_length("argument", &call.argument)?;
            Arc::make_mut(call).processor = catalog.processors().select(&call.processor)?.to_string();
        }
    }

    if let Some(twin) = active(catalog).find(|job| job.map == map.id && makes_update(job, update, condition))
    {
        return Err(conflict(
            twin,
            format!("makes this update of `{}` already: it is {}", map.name, twin.state),
        ));
    }
    Ok(())
}

/// Whether `job` makes the same update under the same condition. Users, modes, versions of the processor and
/// the spelling of SQL are ignored.
fn makes_update(job: &Job, update: &RowUpdate, condition: &str) -> bool {
    let JobTask::Update { update: other, .. } = &job.task else { return false };
    let is_same = match (update, other) {
        (RowUpdate::Set(one), RowUpdate::Set(other)) => is_same_sql(one, other),
        (RowUpdate::Invoke(one), RowUpdate::Invoke(other)) => {
            unversioned(&one.processor) == unversioned(&other.processor) && one.argument == other.argument
        }
        _ => false,
    };
    is_same && is_same_sql(condition, job.condition.as_deref().unwrap_or("TRUE"))
}

/// Starts a backfill, which computes added columns for the rows that are already stored. `requested` names
/// those columns, and `requests_recompute` asks to replace the windows of all rows as well.
///
/// A map has one backfill at a time. An unfinished one is the answer if it does all that is requested.
/// Otherwise the new job takes over its work.
fn start_backfill(
    catalog: &mut Catalog,
    map: &Map,
    requested: &[String],
    requests_recompute: bool,
    new: NewJob,
) -> Change {
    if requests_recompute && map.rolling.is_none() {
        return Err(Error::invalid(format!("the map `{}` has no windows to recompute", map.name)));
    }

    // The work to do is the union of the request and the unfinished backfill.
    let earlier = active(catalog).find(|job| job.map == map.id && job.is_backfill()).cloned();
    let (begun, recompute) = match earlier.as_ref().map(|job| &job.task) {
        Some(JobTask::Backfill { features, recompute }) => (&features[..], *recompute || requests_recompute),
        _ => (&[][..], requests_recompute),
    };
    // Context is what a write reads from other partitions: the windows of other entities, and lookups.
    let has_context = !map.enrichment.sections.is_empty();

    // A request without features means to join the backfill under way. If that has ended since the request
    // was made, the job computes all columns that were added after the map was created.
    let mut features = map.features_added(None);
    let joins_too_late = requested.is_empty() && earlier.is_none() && !recompute && !has_context;
    if !joins_too_late {
        features.retain(|name| requested.contains(name) || begun.contains(name));
    }

    // Every backfill has the stage `Seed`, which sends old events to the added features. Windows and context
    // also need a `Replay`, which gives each stored row the values of its own time.
    let mut rolling = map.rolling.iter().flat_map(|rolling| rolling.active());
    let replays = recompute || rolling.any(|feature| features.contains(&feature.name)) || has_context;
    if features.is_empty() && !replays {
        return Err(Error::invalid(format!(
            "the map `{}` has no rolling features or computed columns that were added after it, and no \
             context",
            map.name
        ))
        .hint("add them to its spec, and run `embergrid apply`"));
    }

    // Archived rows cannot send their events to added windows of other entities, so those are rebuilt.
    let mut stages = vec![JobStage::Seed];
    if map.archive.is_some() && map.schema().is_some_and(|schema| map.enrichment.awaits_backfill(schema)) {
        stages.push(JobStage::SeedContext);
    }
    if replays {
        stages.push(JobStage::Replay);
    }

    if let Some(job) = &earlier {
        // Features that are requested by name may have been retired and added again since the earlier job
        // began, so they need a job of their own.
        let has_stages = stages.iter().all(|stage| job.stages.contains(stage));
        let is_covered = requested.is_empty() && has_stages && job.recomputes() == recompute;
        if is_covered && !has_context && !recompute {
            // Without context, rows that were loaded meanwhile need no replay.
            return jobs::answer(job.id, job.state);
        }
        // An equal level means that the map has gained no column of its enrichment since the job began.
        if is_covered && job.level == map.level() {
            return join(jobs::job_mut(catalog, job.id)?, new.rows);
        }
        // Taking over would resume a paused recomputation, which this request has not asked for.
        if job.state == JobState::Paused && recompute && !requests_recompute {
            let does = format!("recomputes the windows of `{}` and is paused", map.name);
            return Err(conflict(job, does + ": a new backfill would go on with that"));
        }
    }

    let started =
        add(catalog, NewJob { task: JobTask::Backfill { features, recompute }, ..new }, &stages, None)?;
    let earlier = earlier.map(|job| job.id);
    jobs::fail(catalog, |job| Some(job.id) == earlier, "a later backfill has taken over");
    Ok(started)
}

/// Starts a job that computes live window states, the summaries of each entity's events, again from the rows.
/// `ids` selects the states: the map's own id stands for those of its own entity, and any other for those of
/// another entity that it reads as context.
///
/// A map has one rebuild at a time. Otherwise the earlier one could swap in states from rows that it has read
/// before they were corrected.
fn start_rebuild(catalog: &mut Catalog, map: &Map, ids: &[MapId], new: NewJob) -> Change {
    if ids.is_empty() || ids.iter().any(|id| id.owner() != map.id) {
        return Err(Error::conflict(format!("the map `{}` has changed during the request", map.name))
            .hint("try again"));
    }
    if let Some(twin) = active(catalog).find(|job| job.map == map.id && job.is_rebuild()) {
        return Err(conflict(
            twin,
            format!("rebuilds windows of `{}` already: it is {}", map.name, twin.state),
        ));
    }

    let mut stages = Vec::new();
    if ids.iter().any(|id| *id != map.id) {
        stages.push(JobStage::RebuildContext);
    }
    if ids.contains(&map.id) {
        stages.push(JobStage::RebuildRolling);
    }
    add(catalog, new, &stages, None)
}

/// Starts a job that compares stored features and live window states with recomputed ones.
fn start_verification(catalog: &mut Catalog, map: &Map, new: NewJob) -> Change {
    if !map.has_verifiable_windows() {
        return Err(Error::invalid(format!("the map `{}` has no windows to verify", map.name))
            .hint("declare features under [rolling] or [context] in its spec"));
    }
    if let Some(twin) = active(catalog).find(|job| job.map == map.id && job.is_verification()) {
        return Err(conflict(twin, format!("verifies `{}` already: it is {}", map.name, twin.state)));
    }
    // A map that only looks up windows has no window states. A job shows the counts of its last stage, which
    // would have read no row.
    if map.features().next().is_none() {
        return add(catalog, new, &[JobStage::VerifyRows], None);
    }
    add(catalog, new, &[JobStage::VerifyRows, JobStage::VerifyStates], None)
}

/// Answers with a backfill that is under way. A replay that has begun starts over, because rows may have been
/// loaded since.
fn join(job: &mut Job, rows: u64) -> Change {
    if job.stage == JobStage::Replay {
        jobs::next_round(job);
    }
    job.rows = rows;
    jobs::answer(job.id, job.state)
}
