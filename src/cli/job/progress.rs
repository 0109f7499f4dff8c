//! Follows a job, with a progress bar.

use std::time::Duration;

use super::answer;
use crate::{context::Context, failure::Result, interrupt::Interrupt};
use embergrid_base::types::Error;
use embergrid_client::{Client, wire::v1::JobDescription};

/// The interval at which the job is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Consecutive failed polls after which the command fails. The job keeps running.
const MAX_FAILED_POLLS: u32 = 150;

/// Follows a job until it ends or the user interrupts. Without `interrupt`, prints it and returns at once.
pub(super) async fn watch(
    context: &Context,
    client: Client,
    job: JobDescription,
    interrupt: Option<Interrupt>,
) -> Result {
    let Some(interrupt) = interrupt else {
        note_detached(context, &job);
        return answer(context, &job);
    };
    let job = follow(context, client, job, interrupt).await?;
    answer(context, &job)?;
    check_outcome(&job)
}

/// Fails if the job has failed or was cancelled.
pub(crate) fn check_outcome(job: &JobDescription) -> Result {
    match job.state.as_str() {
        "cancelled" => Err(Error::conflict(format!("job {} was cancelled", job.job)).into()),
        "failed" => Err(Error::conflict(format!(
            "job {} failed: {}",
            job.job,
            job.reason.as_deref().unwrap_or("unknown reason")
        ))
        .into()),
        _ => Ok(()),
    }
}

/// Shows a progress bar until the job ends or the user interrupts.
pub(crate) async fn follow(
    context: &Context,
    mut client: Client,
    mut job: JobDescription,
    mut interrupt: Interrupt,
) -> Result<JobDescription> {
    let progress = context.output.progress(Some(job.total), "rows");
    let mut failed_polls = 0;
    while is_active(&job) {
        progress.set_length(job.total);
        progress.set_position(job.done + job.refused);
        let note = if job.state == "paused" { "paused" } else { job.stage() };
        progress.set_message(note.to_owned());
        tokio::select! {
            () = interrupt.wait() => {
                progress.finish_and_clear();
                note_detached(context, &job);
                return Ok(job);
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        match client.job(job.job).await {
            Ok(seen) => (job, failed_polls) = (seen, 0),
            Err(error) if error.is_transient() && failed_polls < MAX_FAILED_POLLS => {
                failed_polls += 1;
                // Reconnect, in case the node has failed.
                if let Ok(other) = context.connect().await {
                    client = other;
                }
            }
            Err(error) => {
                progress.finish_and_clear();
                note_detached(context, &job);
                return Err(error.into());
            }
        }
    }
    progress.finish_and_clear();
    Ok(job)
}

fn is_active(job: &JobDescription) -> bool {
    matches!(job.state.as_str(), "running" | "paused")
}

/// Tells the user how to manage a job that the command no longer follows.
fn note_detached(context: &Context, job: &JobDescription) {
    let id = job.job;
    context.output.note(format_args!(
        "job {id} continues in the background; manage it with `embergrid job show {id}`, `embergrid job pause {id}`, \
         `embergrid job resume {id}` or `embergrid job cancel {id}`"
    ));
}
