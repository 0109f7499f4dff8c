//! Jobs: start, pause, resume, cancel, progress. The commands carry the time, so that applying them is
//! deterministic.

use std::{collections::BTreeSet, sync::Arc};

use super::{Change, check_limit, take};
use crate::catalog::{
    Catalog, Job, JobPart, JobState, JobTally, JobTask, MAX_CONDITION_BYTES, MAX_JOBS, MAX_RUNNING_JOBS, Map,
    Response,
};
use embergrid_base::types::{Error, JobId, JobsVersion, Result, Timestamp};

/// The parameters of a new job.
pub(super) struct Start<'a> {
    pub(super) map: &'a str,
    pub(super) binding: &'a str,
    pub(super) condition: Option<&'a str>,
    pub(super) rows: u64,
    pub(super) at: Timestamp,
}

pub(super) fn start(catalog: &mut Catalog, asked: &Start<'_>) -> Change {
    let map = catalog.map(asked.map)?.clone();
    let binding = catalog.binding(asked.binding)?.clone();
    if binding.map != map.id {
        return Err(Error::invalid(format!(
            "the binding `{}` does not score the map `{}`",
            asked.binding, asked.map
        )));
    }
    if let Some(bytes) = asked.condition.map(str::len).filter(|bytes| *bytes > MAX_CONDITION_BYTES) {
        return Err(Error::invalid(format!(
            "the condition has {bytes} bytes, more than {MAX_CONDITION_BYTES}"
        )));
    }

    if let Some(other) = active(catalog).find(|job| job.binding() == Some(binding.id)) {
        return Err(Error::conflict(format!(
            "job {} scores `{}` under `{}` already: it is {}",
            other.id, asked.map, asked.binding, other.state
        ))
        .hint(match other.state {
            JobState::Paused => "resume it: `embergrid job resume`, or cancel it: `embergrid job cancel`",
            _ => "wait for it: `embergrid job show`, or cancel it: `embergrid job cancel`",
        }));
    }
    let (binding_name, condition) = (binding.name.clone(), asked.condition.map(str::to_owned));
    add(catalog, &map, JobTask::Score { binding: binding.id, binding_name, condition }, asked.rows, asked.at)
}

pub(in crate::catalog) fn start_backfill(
    catalog: &mut Catalog,
    map: &str,
    features: &[String],
    rows: u64,
    at: Timestamp,
) -> Change {
    let map = catalog.map(map)?.clone();
    let mut asked: BTreeSet<&String> = features.iter().collect();
    let mut earlier = None;
    for job in active(catalog).filter(|job| job.map == map.id) {
        if let JobTask::Backfill { features } = &job.task {
            asked.extend(features);
            earlier = Some(job.id);
        }
    }
    let known = map.rolling.iter().flat_map(|rolling| rolling.active()).map(|feature| &feature.name);
    let features: Vec<String> = known.filter(|name| asked.contains(name)).cloned().collect();
    if features.is_empty() {
        return Err(Error::invalid(format!(
            "the map `{}` has no rolling features that were added after it",
            map.name
        ))
        .hint("add them under [rolling] in its schema, and run `embergrid map create` again"));
    }
    let started = add(catalog, &map, JobTask::Backfill { features }, rows, at)?;
    fail(catalog, |job| Some(job.id) == earlier, "a later backfill has taken over");
    Ok(started)
}

fn active(catalog: &Catalog) -> impl Iterator<Item = &Arc<Job>> {
    catalog.jobs.values().filter(|job| !job.state.is_over())
}

fn add(catalog: &mut Catalog, map: &Map, task: JobTask, rows: u64, at: Timestamp) -> Change {
    check_limit("unfinished jobs", active(catalog).count(), MAX_RUNNING_JOBS)?;
    let id = JobId(take(&mut catalog.next.job, "job")?);
    let job = Job {
        id,
        map: map.id,
        map_name: map.name.clone(),
        task,
        started_at: at,
        state: JobState::Running,
        reason: None,
        rows,
        tally: JobTally::default(),
        refusal: None,
        finished: BTreeSet::new(),
        ran_ms: 0,
        since: Some(at),
    };
    catalog.jobs.insert(id, Arc::new(job));
    forget_the_oldest(catalog);
    changed(catalog);
    answer(id, JobState::Running)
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

pub(super) fn resume(catalog: &mut Catalog, id: JobId, at: Timestamp) -> Change {
    set_state(catalog, id, JobState::Running, at)
}

pub(super) fn cancel(catalog: &mut Catalog, id: JobId, at: Timestamp) -> Change {
    set_state(catalog, id, JobState::Cancelled, at)
}

/// Changes the state of a job that has not ended.
fn set_state(catalog: &mut Catalog, id: JobId, state: JobState, at: Timestamp) -> Change {
    let job = catalog.job(id)?;
    if job.state == state {
        return answer(id, state);
    }
    if job.state.is_over() {
        return Err(Error::conflict(format!("job {id} is {}", job.state))
            .hint("start another: `embergrid job score MAP --binding NAME`"));
    }
    enter(job_mut(catalog, id)?, state, at);
    changed(catalog);
    answer(id, state)
}

/// Records finished partitions. Repeated reports count once, so the command is idempotent. Reports for a
/// paused job count, reports for an ended job do not.
pub(super) fn progress(catalog: &mut Catalog, id: JobId, parts: &[JobPart], at: Timestamp) -> Change {
    let partitions = usize::from(catalog.partition_count);
    if parts.len() > partitions {
        return Err(Error::invalid(format!("{} partitions are reported of {partitions}", parts.len())));
    }
    if let Some(stranger) = parts.iter().find(|part| usize::from(part.partition.0) >= partitions) {
        return Err(Error::not_found(format!("there is no partition {}", stranger.partition)));
    }
    let state = catalog.job(id)?.state;
    if state.is_over() {
        return answer(id, state);
    }
    let job = job_mut(catalog, id)?;
    let mut has_progressed = false;
    for part in parts {
        if job.finished.insert(part.partition) {
            job.tally += part.tally;
            let cut = |text: &String| text.chars().take(JobPart::MAX_REFUSAL_CHARS).collect();
            job.refusal = job.refusal.take().or_else(|| part.refusal.as_ref().map(cut));
            has_progressed = true;
        }
    }
    if job.finished.len() == partitions {
        finish(job, at);
    }
    let state = job.state;
    if has_progressed {
        changed(catalog);
    }
    answer(id, state)
}

/// Ends a job whose partitions are all finished.
fn finish(job: &mut Job, at: Timestamp) {
    let has_failed = job.binding().is_none() && job.tally.done == 0 && job.tally.refused > 0;
    if has_failed {
        let reason =
            "it has refused every row, and new rows may be refused too: take the feature out of the schema";
        job.reason = Some(reason.to_owned());
    }
    enter(job, if has_failed { JobState::Failed } else { JobState::Done }, at);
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

/// Jobs do not change the catalog's version, so no partition cuts over.
fn answer(id: JobId, state: JobState) -> Change {
    Ok((Response::Job { id, state }, false))
}
