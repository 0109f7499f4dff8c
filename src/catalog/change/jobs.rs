//! Jobs: start, pause, resume, cancel, progress. The commands carry the time, so that applying them is
//! deterministic.

use std::{collections::BTreeSet, sync::Arc};

use super::{Change, check_limit, take};
use crate::{
    Catalog, Job, JobPart, JobReplay, JobStage, JobState, JobTally, JobTask, MAX_CONDITION_BYTES, MAX_JOBS,
    MAX_RUNNING_JOBS, Map, Response, RowUpdate, UserId,
};
use embergrid_base::types::{Error, JobId, JobsVersion, MapId, Result, SchemaId, Timestamp, unversioned};
use embergrid_definitions::expr::is_same_sql;

/// The parameters that all new jobs have.
#[derive(Clone, Copy)]
pub(crate) struct Start {
    pub(crate) rows: u64,
    pub(crate) at: Timestamp,
    pub(crate) by: Option<UserId>,
}

pub(super) fn start_scoring(
    catalog: &mut Catalog,
    map: &str,
    binding: &str,
    includes_decided: bool,
    condition: Option<&str>,
    start: Start,
) -> Change {
    let map = catalog.map(map)?.clone();
    let binding = catalog.binding(binding)?.clone();
    if binding.map != map.id {
        return Err(Error::invalid(format!(
            "the binding `{}` does not score the map `{}`",
            binding.name, map.name
        )));
    }
    if binding.spec.model.is_none() {
        return Err(Error::invalid(format!("the binding `{}` has no model to score with", binding.name))
            .hint("a job makes no decisions: only writes do"));
    }
    check_length("condition", condition.unwrap_or_default())?;
    if let Some(other) = active(catalog).find(|job| job.binding() == Some(binding.id)) {
        return Err(Error::conflict(format!(
            "job {} scores `{}` under `{}` already: it is {}",
            other.id, map.name, binding.name, other.state
        ))
        .hint(remedy(other)));
    }
    let (binding_name, condition) = (binding.name.clone(), condition.map(str::to_owned));
    let task = JobTask::Score { binding: binding.id, binding_name, includes_decided, condition };
    add(catalog, &map, task, start, None)
}

fn check_length(what: &str, text: &str) -> Result<()> {
    match text.len() {
        ..=MAX_CONDITION_BYTES => Ok(()),
        bytes => {
            Err(Error::invalid(format!("the {what} has {bytes} bytes, more than {MAX_CONDITION_BYTES}")))
        }
    }
}

/// The hint for a user whose new job conflicts with this one.
fn remedy(other: &Job) -> &'static str {
    match other.state {
        JobState::Paused => "resume it: `embergrid job resume`, or cancel it: `embergrid job cancel`",
        _ => "wait for it: `embergrid job show`, or cancel it: `embergrid job cancel`",
    }
}

/// Starts an update. One that equals an unfinished job is refused: it is most likely a retry, and would update each row twice.
pub(super) fn start_update(
    catalog: &mut Catalog,
    map: &str,
    mut update: RowUpdate,
    decides_again: bool,
    condition: Option<String>,
    start: Start,
    request_id: Option<u64>,
) -> Change {
    let map = catalog.map(map)?.clone();
    let is_repeat =
        |job: &&Arc<Job>| request_id.is_some() && (job.map, job.request_id) == (map.id, request_id);
    if let Some(first) = catalog.jobs.values().find(is_repeat) {
        return answer(first.id, first.state);
    }
    check_length("condition", condition.as_deref().unwrap_or_default())?;
    match &mut update {
        RowUpdate::Set(text) => check_length("update", text)?,
        RowUpdate::Invoke(call) => {
            check_length("argument", &call.argument)?;
            Arc::make_mut(call).processor = catalog.processors().select(&call.processor)?.to_string();
        }
    }
    let task = JobTask::Update { update, decides_again, condition };
    if let Some(other) = active(catalog).find(|job| job.map == map.id && is_same_update(&job.task, &task)) {
        let message =
            format!("job {} makes this update of `{}` already: it is {}", other.id, map.name, other.state);
        return Err(Error::conflict(message).hint(remedy(other)));
    }
    add(catalog, &map, task, start, request_id)
}

/// Compares two updates, apart from their users, `decides_again`, the versions of their processor and the spelling of their SQL.
fn is_same_update(one: &JobTask, other: &JobTask) -> bool {
    let (
        JobTask::Update { update, condition, .. },
        JobTask::Update { update: other, condition: other_condition, .. },
    ) = (one, other)
    else {
        return false;
    };
    let is_same = match (update, other) {
        (RowUpdate::Set(one), RowUpdate::Set(other)) => is_same_sql(one, other),
        (RowUpdate::Invoke(one), RowUpdate::Invoke(other)) => {
            unversioned(&one.processor) == unversioned(&other.processor) && one.argument == other.argument
        }
        _ => false,
    };
    is_same
        && is_same_sql(condition.as_deref().unwrap_or("TRUE"), other_condition.as_deref().unwrap_or("TRUE"))
}

/// Has the updates visit all partitions again if one has begun a new generation: it may have lost rows that it had reported as
/// updated. Their positions were lost with them, so no row is updated twice (protocol rule 83).
pub(super) fn follow_generations(catalog: &mut Catalog) {
    let round = round_of_updates(catalog);
    let is_behind = |job: &&mut Arc<Job>| job.is_update() && !job.state.is_over() && job.round != round;
    let mut has_changed = false;
    for job in catalog.jobs.values_mut().filter(is_behind).map(Arc::make_mut) {
        next_round(job);
        (job.round, has_changed) = (round, true);
    }
    if has_changed {
        changed(catalog);
    }
}

/// A number that rises with each new generation of a partition.
fn round_of_updates(catalog: &Catalog) -> u32 {
    catalog.configurations.iter().fold(0, |sum, held| sum.wrapping_add(held.generation.0))
}

pub(crate) fn start_backfill(
    catalog: &mut Catalog,
    map: &str,
    features: &[String],
    recompute: bool,
    start: Start,
) -> Change {
    let map = catalog.map(map)?.clone();
    if recompute {
        check_recompute(&map)?;
    }
    let earlier = active(catalog).find(|job| job.map == map.id && job.is_backfill()).cloned();
    let (begun, begun_replay) = match earlier.as_ref().map(|job| &job.task) {
        Some(JobTask::Backfill { features, replay }) => (&features[..], *replay),
        _ => (&[][..], None),
    };
    let mut added = map.features_added(None);
    added.retain(|name| features.contains(name) || begun.contains(name));
    let is_confirmed = recompute;
    let recompute = recompute || begun_replay.is_some_and(|replay| replay.recompute);
    let replay = (recompute || !map.enrichment.sections.is_empty()).then(|| JobReplay {
        level: map.level(),
        recompute,
        stage: JobStage::Seed,
    });
    if added.is_empty() && replay.is_none() {
        return Err(Error::invalid(format!(
            "the map `{}` has no rolling features or computed columns that were added after it, and no context",
            map.name
        ))
        .hint("add them to its spec, and run `embergrid apply`"));
    }
    // Features that are asked for may have been retired and added again, so they need a job of their own.
    let is_covered = features.is_empty()
        && replay == begun_replay.map(|begun| JobReplay { stage: JobStage::Seed, ..begun });
    if let Some(job) = earlier.as_ref().filter(|_| is_covered) {
        return join(catalog, job, start.rows);
    }
    if let Some(job) =
        earlier.as_ref().filter(|job| job.state == JobState::Paused && recompute && !is_confirmed)
    {
        return Err(Error::conflict(format!(
            "job {} recomputes the windows of `{}` and is paused: a new backfill would go on with that",
            job.id, map.name
        ))
        .hint("resume it: `embergrid job resume`, or cancel it: `embergrid job cancel`"));
    }
    let started = add(catalog, &map, JobTask::Backfill { features: added, replay }, start, None)?;
    let earlier = earlier.map(|job| job.id);
    fail(catalog, |job| Some(job.id) == earlier, "a later backfill has taken over");
    Ok(started)
}

fn check_recompute(map: &Map) -> Result<()> {
    if map.rolling.is_none() {
        return Err(Error::invalid(format!("the map `{}` has no windows to recompute", map.name)));
    }
    if map.may_have_lost_rows() {
        return Err(Error::conflict(format!(
            "cannot recompute the windows of `{}`: `ttl`, `max_idle` or eviction may have removed rows that they count",
            map.name
        ))
        .hint("load the complete history into a new map"));
    }
    Ok(())
}

/// Answers with a backfill that is under way. A replay that has begun starts over, because rows may have been loaded since.
fn join(catalog: &mut Catalog, job: &Job, rows: u64) -> Change {
    if job.replay().is_some_and(|replay| replay.stage == JobStage::Replay) {
        next_round(job_mut(catalog, job.id)?);
    }
    job_mut(catalog, job.id)?.rows = rows;
    changed(catalog);
    answer(job.id, job.state)
}

fn next_round(job: &mut Job) {
    job.round = job.round.wrapping_add(1);
    job.tally = JobTally::default();
    job.finished.clear();
}

pub(super) fn active(catalog: &Catalog) -> impl Iterator<Item = &Arc<Job>> {
    catalog.jobs.values().filter(|job| !job.state.is_over())
}

fn add(
    catalog: &mut Catalog,
    map: &Map,
    task: JobTask,
    Start { rows, at, by }: Start,
    request_id: Option<u64>,
) -> Change {
    check_limit("unfinished jobs", active(catalog).count(), MAX_RUNNING_JOBS)?;
    let id = JobId(take(&mut catalog.next.job, "job")?);
    let round = if matches!(task, JobTask::Update { .. }) { round_of_updates(catalog) } else { 0 };
    let job = Job {
        id,
        map: map.id,
        map_name: map.name.clone(),
        task,
        owner: by,
        started_at: at,
        state: JobState::Running,
        reason: None,
        pause_reason: None,
        request_id,
        rows,
        tally: JobTally::default(),
        seed_refused: 0,
        refusal: None,
        round,
        finished: BTreeSet::new(),
        ran_ms: 0,
        since: Some(at),
    };
    catalog.jobs.insert(id, Arc::new(job));
    forget_the_oldest(catalog);
    entered(catalog, id)
}

/// Removes the oldest ended jobs beyond the limit. There is always one to remove, because the limit for
/// active jobs is lower.
fn forget_the_oldest(catalog: &mut Catalog) {
    while catalog.jobs.len() > MAX_JOBS {
        let oldest = catalog.jobs.values().find(|job| job.state.is_over()).map(|job| job.id);
        let Some(oldest) = oldest else { return };
        catalog.jobs.remove(&oldest);
    }
}

pub(super) fn pause(catalog: &mut Catalog, id: JobId, at: Timestamp) -> Change {
    set_state(catalog, id, JobState::Paused, at)
}

/// Pauses a job because of an error.
pub(super) fn pause_on_error(catalog: &mut Catalog, id: JobId, reason: &str, at: Timestamp) -> Change {
    let paused = pause(catalog, id, at)?;
    job_mut(catalog, id)?.pause_reason.get_or_insert_with(|| JobPart::truncated(reason));
    changed(catalog);
    Ok(paused)
}

/// Pauses running jobs. The caller must raise the catalog's version, so that partitions stop their updates.
pub(super) fn pause_all(catalog: &mut Catalog, is_affected: impl Fn(&Job) -> bool, reason: &str) {
    let affected = catalog.jobs.values_mut().filter(|job| job.state == JobState::Running && is_affected(job));
    let mut has_changed = false;
    for job in affected.map(Arc::make_mut) {
        // The command has no time, so the time since the last start or resume is not counted.
        (job.state, job.since, job.pause_reason) = (JobState::Paused, None, Some(reason.to_owned()));
        has_changed = true;
    }
    if has_changed {
        changed(catalog);
    }
}

/// Resumes a paused job, which from then on belongs to `by` and runs with that user's grants.
pub(super) fn resume(catalog: &mut Catalog, id: JobId, at: Timestamp, by: Option<UserId>) -> Change {
    if catalog.job(id)?.state == JobState::Paused {
        let job = job_mut(catalog, id)?;
        job.owner = by;
        if let JobTask::Update { update: RowUpdate::Invoke(call), .. } = &mut job.task {
            Arc::make_mut(call).user = by;
        }
    }
    set_state(catalog, id, JobState::Running, at)
}

pub(super) fn cancel(catalog: &mut Catalog, id: JobId, tally: Option<JobTally>, at: Timestamp) -> Change {
    let job = catalog.job(id)?;
    if job.is_update() && !job.state.is_over() {
        let job = job_mut(catalog, id)?;
        match tally.filter(|_| job.state == JobState::Paused) {
            Some(tally) => job.tally = tally,
            None => {
                job.reason =
                    Some("more rows may be updated than are counted: not all partitions have reported".into())
            }
        }
    }
    set_state(catalog, id, JobState::Cancelled, at)
}

/// Changes the state of a job that has not ended.
fn set_state(catalog: &mut Catalog, id: JobId, state: JobState, at: Timestamp) -> Change {
    let job = catalog.job(id)?;
    if job.state == state {
        return answer(id, state);
    }
    if job.state.is_over() {
        return Err(Error::conflict(format!("job {id} is {}", job.state)).hint(match job.task {
            JobTask::Score { .. } => "start another: `embergrid job score MAP --binding NAME`",
            JobTask::Backfill { .. } => "start another: `embergrid job backfill MAP`",
            JobTask::Update { .. } => {
                "another job would update the finished rows again, unless its condition excludes them"
            }
        }));
    }
    enter(job_mut(catalog, id)?, state, at);
    entered(catalog, id)
}

/// Records finished partitions. Repeated reports count once, so the command is idempotent. Reports for a
/// paused job count, reports for an ended job or an earlier round do not.
pub(super) fn progress(
    catalog: &mut Catalog,
    id: JobId,
    round: u32,
    parts: &[JobPart],
    at: Timestamp,
) -> Change {
    let partitions = usize::from(catalog.partition_count);
    if parts.len() > partitions {
        return Err(Error::invalid(format!("{} partitions are reported of {partitions}", parts.len())));
    }
    if let Some(stranger) = parts.iter().find(|part| usize::from(part.partition.0) >= partitions) {
        return Err(Error::not_found(format!("there is no partition {}", stranger.partition)));
    }
    let job = catalog.job(id)?;
    if job.state.is_over() || job.round != round {
        return answer(id, job.state);
    }
    let job = job_mut(catalog, id)?;
    let mut has_progressed = false;
    for part in parts {
        if job.finished.insert(part.partition) {
            job.tally += part.tally;
            // A row error that made a partition fail replaces any earlier one, so that the job shows its cause.
            job.refusal.take_if(|_| part.failure.is_some() && part.refusal.is_some());
            job.refusal = job.refusal.take().or_else(|| part.refusal.as_deref().map(JobPart::truncated));
            job.reason = job.reason.take().or_else(|| part.failure.as_deref().map(JobPart::truncated));
            has_progressed = true;
        }
    }
    let is_round_over = job.finished.len() == partitions || job.reason.is_some();
    let seeded = if is_round_over { end_round(job, at) } else { None };
    let (map, state, has_update_ended) = (job.map, job.state, job.is_update() && is_round_over);
    if has_progressed {
        changed(catalog);
    }
    let is_new_version = has_update_ended || seeded.is_some_and(|level| make_ready(catalog, map, level));
    Ok((Response::Job { id, state }, is_new_version))
}

/// Ends a job, or begins its replay. Then it returns the level that is seeded.
fn end_round(job: &mut Job, at: Timestamp) -> Option<SchemaId> {
    if job.binding().is_none() && job.tally.done == 0 && job.tally.refused > 0 {
        let reason = match job.is_update() {
            true => "it has refused rows, and has updated none",
            false => {
                "it has refused every row, and new rows may be refused too: take the feature out of the schema"
            }
        };
        job.reason.get_or_insert_with(|| reason.to_owned());
    }
    if let JobTask::Backfill { replay: Some(replay), .. } = &mut job.task
        && replay.stage == JobStage::Seed
        && job.reason.is_none()
    {
        replay.stage = JobStage::Replay;
        let level = replay.level;
        job.seed_refused = job.tally.refused;
        next_round(job);
        return Some(level);
    }
    enter(job, if job.reason.is_some() { JobState::Failed } else { JobState::Done }, at);
    None
}

/// Lets new rows read the features of sections up to `level`. Returns whether the map has changed.
fn make_ready(catalog: &mut Catalog, map: MapId, level: SchemaId) -> bool {
    let is_behind = |map: &&mut Arc<Map>| !map.enrichment.sections.is_empty() && map.enrichment.ready < level;
    let Some(map) = catalog.stored.maps.get_mut(&map).filter(is_behind) else { return false };
    Arc::make_mut(map).enrichment.ready = level;
    true
}

/// Ends the jobs that cannot go on.
pub(super) fn fail(catalog: &mut Catalog, is_affected: impl Fn(&Job) -> bool, reason: &str) {
    let ids: Vec<JobId> = active(catalog).filter(|job| is_affected(job)).map(|job| job.id).collect();
    for id in &ids {
        if let Ok(job) = job_mut(catalog, *id) {
            job.reason = Some(reason.to_owned());
            // The command has no time, so the time since the last start or resume is not counted.
            job.since = None;
            enter(job, JobState::Failed, Timestamp(0));
        }
    }
    if !ids.is_empty() {
        changed(catalog);
    }
}

fn enter(job: &mut Job, state: JobState, at: Timestamp) {
    job.ran_ms = job.ran_ms(at);
    job.since = (state == JobState::Running).then_some(at);
    job.state = state;
    job.pause_reason = None;
    if state.is_over() {
        job.finished.clear();
    }
}

fn job_mut(catalog: &mut Catalog, id: JobId) -> Result<&mut Job> {
    let missing = || Error::not_found(format!("there is no job {id}"));
    catalog.jobs.get_mut(&id).map(Arc::make_mut).ok_or_else(missing)
}

fn changed(catalog: &mut Catalog) {
    catalog.jobs_version = JobsVersion(catalog.jobs_version.0 + 1);
}

/// The response for a job that has a new state. Partitions must know the state of an update, so they cut over to it.
fn entered(catalog: &mut Catalog, id: JobId) -> Change {
    changed(catalog);
    let job = catalog.job(id)?;
    Ok((Response::Job { id, state: job.state }, job.is_update()))
}

/// The response for a job whose state stays. No partition cuts over.
fn answer(id: JobId, state: JobState) -> Change {
    Ok((Response::Job { id, state }, false))
}
