//! Jobs after their start: pause, resume, cancel and progress.
//!
//! A job works through the stored rows of a map in *stages*. The nodes report each partition that they have
//! finished, and the stage ends when all partitions are reported. Each pass over the partitions is a numbered
//! *round*. A new round begins with the next stage, or when work must be repeated, and reports from earlier
//! rounds are then ignored.
//!
//! Most changes raise only the version of the jobs. Update jobs are the exception: partitions must know
//! whether such a job runs, so its changes of state raise the catalog's version too. The flag in a [`Change`]
//! asks for that. The commands carry the time, so that applying them is deterministic.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_api::report::job::JobState;
use embergrid_definitions::rolling::Horizons;
use embergrid_types::{Error, JobId, MapId, NodeId, Result, SchemaId, Timestamp};

use super::Change;
use crate::{
    access::user::UserId,
    command::Response,
    job::{
        Job, JobChange, JobPart, JobStage, JobTally, JobTask, RowUpdate, ScanProgress,
        restored::RestoredProgress,
    },
    state::Catalog,
};

/// Restarts the jobs whose finished work may be undone, because a partition has lost writes and begun a new
/// generation.
///
/// - An update has lost its record of progress together with the rows, so starting over updates no row twice
///   (protocol rule 83).
/// - A rebuild may have read rows that are gone (rule 91).
/// - The rows that an erasure has removed may be back (rule 95).
pub(super) fn follow_generations(catalog: &mut Catalog) {
    let generations = sum_of_generations(catalog);
    let restarts = |job: &Job| job.is_update() || job.is_rebuild() || job.erasure().is_some();
    for job in jobs_mut(catalog, |job| restarts(job) && job.generations != generations) {
        next_round(job);
        job.stage = job.stages[0];
        job.generations = generations;
    }

    // An erasure drops the hashes of its entities when its purge, the deletion of old logs and snapshots, is
    // enforced. It cannot start over then.
    let lacks_entities =
        |job: &Job| job.is_erasing() && job.erasure().is_some_and(|erasure| erasure.subjects.tags.is_empty());
    fail(
        catalog,
        lacks_entities,
        "a partition has lost writes during the purge, so erased rows may be back: erase again",
    );
}

/// A number that rises with each new generation of a partition.
pub(super) fn sum_of_generations(catalog: &Catalog) -> u32 {
    catalog.configurations.iter().fold(0, |sum, held| sum.wrapping_add(held.generation.0))
}

/// Begins another pass over all partitions.
pub(super) fn next_round(job: &mut Job) {
    job.round = job.round.wrapping_add(1);
    // No partition counts the rows that an update had visited before a restore.
    job.tally = job.restored.tally();
    job.finished.clear();
    job.scans.clear();
}

/// The jobs that have not ended, including paused ones.
pub(super) fn active(catalog: &Catalog) -> impl Iterator<Item = &Arc<Job>> {
    catalog.jobs.values().filter(|job| !job.state.is_over())
}

pub(super) fn change(catalog: &mut Catalog, id: JobId, change: &JobChange, at: Timestamp) -> Change {
    match change {
        JobChange::Pause(reason) => pause(catalog, id, reason.as_deref(), at),
        JobChange::Stall(reason) => stall(catalog, id, reason, at),
        JobChange::Resume(by) => resume(catalog, id, at, *by),
        JobChange::Cancel(tally) => cancel(catalog, id, *tally, at),
        JobChange::Progress(round, parts) => progress(catalog, id, *round, parts, at),
        JobChange::Scan(round, node, progress) => note_scan(catalog, id, *round, *node, *progress),
    }
}

/// Records how far a node has come with a scan of an archive, or forgets a scan that has ended.
fn note_scan(
    catalog: &mut Catalog,
    id: JobId,
    round: u32,
    node: NodeId,
    progress: Option<ScanProgress>,
) -> Change {
    let job = catalog.job(id)?;
    let state = job.state;
    if state == JobState::Running && job.round == round {
        let job = job_mut(catalog, id)?;
        match progress {
            Some(progress) => job.scans.insert(node, progress),
            None => job.scans.remove(&node),
        };
    }
    answer(id, state)
}

/// Pauses a job. `reason` is the error that has stopped it, if any. Of several errors, the first is kept.
fn pause(catalog: &mut Catalog, id: JobId, reason: Option<&str>, at: Timestamp) -> Change {
    let paused = set_state(catalog, id, JobState::Paused, at)?;
    if let Some(reason) = reason {
        job_mut(catalog, id)?.pause_reason.get_or_insert_with(|| JobPart::truncated(reason));
    }
    Ok(paused)
}

/// Records why a running job makes no progress. The reason is shown until the job finishes a partition.
///
/// An update is paused instead: it must not go on changing rows at a time that nobody has chosen.
fn stall(catalog: &mut Catalog, id: JobId, reason: &str, at: Timestamp) -> Change {
    let job = catalog.job(id)?;
    let state = job.state;
    if state == JobState::Running {
        if job.is_update() {
            return pause(catalog, id, Some(reason), at);
        }
        job_mut(catalog, id)?.pause_reason = Some(JobPart::truncated(reason));
    }
    answer(id, state)
}

/// Pauses running jobs. The caller must raise the catalog's version, so that partitions stop their updates.
pub(super) fn pause_all(catalog: &mut Catalog, is_affected: impl Fn(&Job) -> bool, reason: &str) {
    // Backtests, verifications and recalls fail instead. They leave no rows half changed, and a paused one
    // would take the place of another for ever.
    let fails = |job: &Job| job.is_backtest() || job.is_verification() || job.is_recall();
    fail(catalog, |job| fails(job) && is_affected(job), reason);

    for job in jobs_mut(catalog, |job| job.state == JobState::Running && is_affected(job)) {
        job.state = JobState::Paused;
        // The command has no time, so the time since the last start or resume is not counted.
        job.since = None;
        job.pause_reason = Some(reason.to_owned());
    }
}

/// Resumes a paused job, which from then on belongs to `by` and runs with that user's grants.
fn resume(catalog: &mut Catalog, id: JobId, at: Timestamp, by: Option<UserId>) -> Change {
    if catalog.job(id)?.state == JobState::Paused {
        let job = job_mut(catalog, id)?;
        job.owner = by;
        if let JobTask::Update { update: RowUpdate::Invoke(call), .. } = &mut job.task {
            Arc::make_mut(call).user = by;
        }
    }
    set_state(catalog, id, JobState::Running, at)
}

/// Cancels a job. For a paused update, `tally` has the final counts, including those of unfinished
/// partitions.
fn cancel(catalog: &mut Catalog, id: JobId, tally: Option<JobTally>, at: Timestamp) -> Change {
    let job = catalog.job(id)?;
    if job.is_update() && !job.state.is_over() {
        let job = job_mut(catalog, id)?;
        // The counts are final only while the job is paused. A running one may have updated more rows since.
        if job.state == JobState::Paused
            && let Some(tally) = tally
        {
            job.tally = tally;
        } else {
            job.reason =
                Some("more rows may be updated than are counted: not all partitions have reported".into());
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
            _ if state != JobState::Running => "it has ended, so there is nothing to stop",
            JobTask::Score { .. } => "start another: `embergrid job score MAP --binding NAME`",
            JobTask::Backtest { .. } => "start another: `embergrid binding backtest NAME`",
            JobTask::Rebuild { .. } => "start another: `embergrid job rebuild MAP`",
            JobTask::Verify { .. } => "start another: `embergrid job verify MAP`",
            JobTask::Recall { .. } => "start another: `embergrid map recall MAP`",
            JobTask::Erase(_) => "start another: `embergrid map erase MAP VALUE`",
            JobTask::Backfill { .. } => "start another: `embergrid job backfill MAP`",
            JobTask::Compact => {
                "a row is also compacted when it is written, and the next drop of a column compacts all rows"
            }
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
fn progress(catalog: &mut Catalog, id: JobId, round: u32, parts: &[JobPart], at: Timestamp) -> Change {
    let partitions = usize::from(catalog.partition_count);
    if parts.len() > partitions {
        return Err(Error::invalid(format!("{} partitions are reported of {partitions}", parts.len())));
    }
    if let Some(unknown) = parts.iter().find(|part| usize::from(part.partition.0) >= partitions) {
        return Err(Error::not_found(format!("there is no partition {}", unknown.partition)));
    }

    let job = catalog.job(id)?;
    if job.state.is_over() || job.round != round || parts.iter().all(|part| job.is_finished(part.partition)) {
        return answer(id, job.state);
    }

    let job = job_mut(catalog, id)?;
    // A running job that finishes a partition is no longer stalled.
    if job.state == JobState::Running {
        job.pause_reason = None;
    }
    for part in parts {
        add_part(job, part);
    }

    // Ending a stage moves the job on and resets its tally, so note the old values first.
    let map = job.map;
    let level = job.level;
    let stage = job.stage;
    let tally = job.tally;
    if job.finished.len() == partitions || job.reason.is_some() {
        end_stage(job, at);
    }

    // Find out whether the partitions must learn of the change through a new catalog version.
    let state = job.state;
    let has_next_stage_begun = job.stage != stage;
    let is_seeding = |stage| matches!(stage, JobStage::Seed | JobStage::SeedContext);
    let must_cut_over = if job.erasure().is_some() && has_next_stage_begun {
        super::erasures::end_stage(catalog, id, stage, tally, at)?
    } else if job.is_update() && state.is_over() {
        true
    } else if is_seeding(stage) && !is_seeding(job.stage) {
        let horizons = job.horizons.clone();
        make_ready(catalog, map, level, &horizons)
    } else {
        false
    };
    Ok((Response::Job { id, state }, must_cut_over))
}

/// Adds the report of one partition to its job, unless that partition is finished already.
fn add_part(job: &mut Job, part: &JobPart) {
    // A part has the findings of other partitions too, so they count even if another node has finished the
    // part's own partition meanwhile.
    job.findings.merge(&part.findings);
    if !job.finished.insert(part.partition) {
        return;
    }

    job.tally += part.tally;
    if job.result.is_none() {
        job.result = part.result.clone();
    }
    job.changed_rows.extend_from_slice(&part.changed_rows);
    job.horizons.merge(&part.horizons);

    // The job keeps its first row error. One that made a partition fail replaces it, so that the job shows
    // the cause of its failure.
    if let Some(rejection) = part.rejection.as_deref()
        && (job.rejection.is_none() || part.failure.is_some())
    {
        job.rejection = Some(JobPart::truncated(rejection));
    }
    if job.reason.is_none() {
        job.reason = part.failure.as_deref().map(JobPart::truncated);
    }
}

/// Begins the next stage of a job, or ends the job.
fn end_stage(job: &mut Job, at: Timestamp) {
    // A stage that has rejected rows and changed none fails the job. Scoring jobs, the only ones with a
    // `binding`, are exempt, and so are rebuilds, verifications and recalls.
    let is_exempt = job.binding.is_some() || job.is_rebuild() || job.is_verification() || job.is_recall();
    let has_only_rejected = job.tally.done == 0 && job.tally.rejected > 0;
    if !is_exempt && has_only_rejected {
        let reason = if job.is_update() {
            "it has rejected rows, and has updated none"
        } else {
            "it has rejected every row, and new rows may be rejected too: take the feature out of the schema"
        };
        job.reason.get_or_insert_with(|| reason.to_owned());
    }
    if job.reason.is_some() {
        enter(job, JobState::Failed, at);
        return;
    }

    let next_stage = job.stages.iter().skip_while(|stage| **stage != job.stage).nth(1).copied();
    match next_stage {
        None => enter(job, JobState::Done, at),
        Some(next) => {
            job.rejected_earlier = job.rejected();
            job.stage = next;
            next_round(job);
        }
    }
}

/// Lets new rows read the context features (windows over other entities) that were added up to the schema
/// `level`. A backfill has just *seeded* them, that is, sent them the events of the stored rows. Returns
/// whether the map has changed.
///
/// The seed saw no expired rows. Each feature therefore gets a *horizon*, the latest event time among those
/// rows, and has a value only where its window does not reach back that far.
fn make_ready(catalog: &mut Catalog, id: MapId, level: SchemaId, horizons: &Horizons) -> bool {
    let Some(map) = catalog.stored.maps.get_mut(&id) else { return false };
    let Some(schema) = map.schema().cloned() else { return false };
    if map.enrichment.sections.is_empty() || map.enrichment.ready >= level {
        return false;
    }

    let enrichment = &mut Arc::make_mut(map).enrichment;
    for (section, number) in enrichment.sections.iter().zip(0..) {
        let Some(windows) = section.windows() else { continue };
        let Some(horizon) = horizons.get(id.section(number)) else { continue };
        for feature in windows.active() {
            let added = feature.level(&schema);
            if added > Some(enrichment.ready) && added <= Some(level) {
                enrichment.horizons.insert(feature.name.clone(), horizon);
            }
        }
    }
    enrichment.ready = level;
    true
}

/// Fails the unfinished jobs that `is_affected` selects, because they cannot go on.
pub(super) fn fail(catalog: &mut Catalog, is_affected: impl Fn(&Job) -> bool, reason: &str) {
    for job in jobs_mut(catalog, is_affected) {
        job.reason = Some(reason.to_owned());
        // The command has no time, so the time since the last start or resume is not counted.
        job.since = None;
        enter(job, JobState::Failed, Timestamp(0));
    }
}

/// Moves a job to `state` at the time `at`, and adds up its running time.
fn enter(job: &mut Job, state: JobState, at: Timestamp) {
    job.ran_ms = job.ran_ms(at);
    job.since = (state == JobState::Running).then_some(at);
    job.state = state;
    job.pause_reason = None;
    job.scans.clear();

    if state.is_over() {
        job.finished.clear();
        job.restored = RestoredProgress::default();
        // An erasure that has ended keeps its counts, but not the hashes of its entities.
        if let JobTask::Erase(erasure) = &mut job.task {
            erasure.count(job.stage, job.tally.done);
            erasure.subjects.tags.clear();
        }
    }
}

/// The unfinished jobs that `is_affected` selects, to be changed. Each job that the iterator yields raises
/// the version of the jobs.
fn jobs_mut(catalog: &mut Catalog, is_affected: impl Fn(&Job) -> bool) -> impl Iterator<Item = &mut Job> {
    let Catalog { jobs, jobs_version, .. } = catalog;
    let affected = jobs.values_mut().filter(move |job| !job.state.is_over() && is_affected(job));
    affected.map(Arc::make_mut).inspect(move |_| jobs_version.0 += 1)
}

/// One unfinished job, to be changed. This raises the version of the jobs.
pub(super) fn job_mut(catalog: &mut Catalog, id: JobId) -> Result<&mut Job> {
    let missing = || Error::not_found(format!("there is no job {id}"));
    jobs_mut(catalog, move |job| job.id == id).next().ok_or_else(missing)
}

/// The response for a job that has a new state. Partitions must know the state of an update, so that raises
/// the catalog's version.
pub(super) fn entered(catalog: &mut Catalog, id: JobId) -> Change {
    catalog.jobs_version.0 += 1;
    let job = catalog.job(id)?;
    Ok((Response::Job { id, state: job.state }, job.is_update()))
}

/// The response for a job whose state stays as it is. The catalog's version stays too.
pub(super) fn answer(id: JobId, state: JobState) -> Change {
    Ok((Response::Job { id, state }, false))
}
