//! Follows a background job with a progress bar, and turns its outcome into the command's exit status.
//!
//! The job runs in the cluster, and the command only polls it. Ctrl-C or a lost connection therefore ends the
//! command but not the job, and the user is told how to manage it later.

use std::time::Duration;

use embergrid_client::{
    Client,
    report::job::{Job, JobKind, JobState},
};
use embergrid_types::Error;

use super::answer;
use crate::{command_env::CommandEnv, failure::Result, figures::count, interrupt::Interrupt};

/// The interval at which the job is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Consecutive failed polls after which the command fails. The job keeps running.
const MAX_FAILED_POLLS: u32 = 150;

/// Follows a job until it ends or the user interrupts. Without `interrupt`, prints it and returns at once.
pub(crate) async fn watch(
    env: &CommandEnv,
    client: Client,
    job: Job,
    interrupt: Option<Interrupt>,
) -> Result {
    let Some(interrupt) = interrupt else {
        note_detached(env, &job);
        return answer(env, &job);
    };
    let job = follow(env, client, job, interrupt).await?;
    answer(env, &job)?;
    check_outcome(&job)
}

/// Fails if the job has failed, was cancelled or is paused, is an update that has rejected rows, or is a
/// verification that has found too many differences.
pub(crate) fn check_outcome(job: &Job) -> Result {
    let reason = job.reason.as_deref().unwrap_or("unknown reason");
    let [rejected, total] = [job.rejected, job.total].map(Option::unwrap_or_default);
    match job.state {
        JobState::Cancelled => Err(Error::conflict(format!("job {} was cancelled", job.job)).into()),
        JobState::Failed => Err(Error::conflict(format!("job {} failed: {reason}", job.job)).into()),
        JobState::Paused if job.reason.is_some() => {
            Err(Error::conflict(format!("job {} has paused: {reason}", job.job))
                .hint(format!("remove the cause, then run `embergrid job resume {}`", job.job))
                .into())
        }
        JobState::Paused => Err(Error::conflict(format!("job {} is paused", job.job))
            .hint(format!("run `embergrid job resume {}`", job.job))
            .into()),
        JobState::Done if let rows @ 1.. = super::erasure::later_rows(job) => {
            let message = format!("rows that the erased entities have written meanwhile: {}", count(rows));
            Err(Error::conflict(message).hint("stop their writes, and erase them again").into())
        }
        JobState::Done if let Some(error) = super::verify::failure(job) => Err(error.into()),
        JobState::Done if job.kind == JobKind::Update && rejected > 0 => Err(Error::invalid(format!(
            "job {} has rejected {} of {} rows",
            job.job,
            count(rejected),
            count(total)
        ))
        .hint(
            "the others are updated, and another job would update them again unless its `--where` excludes \
             them",
        )
        .into()),
        _ => Ok(()),
    }
}

/// Shows a progress bar until the job ends or the user interrupts. It does not wait for a job that is paused
/// already.
pub(crate) async fn follow(
    env: &CommandEnv,
    mut client: Client,
    mut job: Job,
    mut interrupt: Interrupt,
) -> Result<Job> {
    let progress = env.output.progress(job.total, "rows");
    let mut failed_polls = 0;
    let mut reported = None;
    let was_running = job.state == JobState::Running;

    while was_running && is_active(&job) {
        let processed = job.done.unwrap_or(0) + job.rejected.unwrap_or(0);
        if job.reason != reported
            && let Some(reason) = &job.reason
        {
            progress.suspend(|| env.output.note(format_args!("the job is held up: {reason}")));
            reported = Some(reason.clone());
        }
        // A job finishes no partition while it reads an archive, so the bar shows that scan meanwhile.
        progress.set_prefix(if job.archived_total.is_some() { "archived rows" } else { "rows" });
        progress.set_length(job.archived_total.or(job.total).unwrap_or(0));
        progress.set_position(job.archived_read.unwrap_or(processed));
        let note =
            if job.state == JobState::Paused { "paused" } else { job.stage.as_deref().unwrap_or_default() };
        progress.set_message(note.to_owned());

        tokio::select! {
            () = interrupt.wait() => {
                progress.finish_and_clear();
                note_detached(env, &job);
                return Ok(job);
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }

        match client.job(job.job).await {
            Ok(polled) => {
                job = polled;
                failed_polls = 0;
            }
            Err(error) if error.is_transient() && failed_polls < MAX_FAILED_POLLS => {
                failed_polls += 1;
                // Reconnect, in case the node has failed.
                if let Ok(other) = env.connect().await {
                    client = other;
                }
            }
            Err(error) => {
                progress.finish_and_clear();
                note_detached(env, &job);
                return Err(error.into());
            }
        }
    }

    progress.finish_and_clear();
    Ok(job)
}

/// Whether to keep following the job. A pause that has a reason ends the wait, because the user must first
/// remove its cause.
fn is_active(job: &Job) -> bool {
    job.state == JobState::Running || (job.state == JobState::Paused && job.reason.is_none())
}

/// Tells the user how to manage a job that the command no longer follows.
fn note_detached(env: &CommandEnv, job: &Job) {
    let id = job.job;
    env.output.note(format_args!(
        "job {id} continues in the background; manage it with `embergrid job show {id}`, \
         `embergrid job pause {id}`, `embergrid job resume {id}` or `embergrid job cancel {id}`"
    ));
}
