//! The text of an erasure's report.

use embergrid_api::report::{
    erasure::{Erasure, ErasureCounts},
    job::{Job, JobState},
};
use embergrid_base::types::counted;

/// The lines that follow the summary of a job; empty unless it is an erasure.
pub(super) fn details(job: &Job) -> String {
    let Some(Erasure { counts: Some(counts), unreached, .. }) = &job.erasure else { return String::new() };
    let mut lines = vec![format!(
        "removed {}, and erased values in {} and {}",
        counted(counts.rows, "row"),
        counted(counts.window_states, "window state"),
        counted(counts.copies, "other row")
    )];
    if job.state == JobState::Done && *counts == ErasureCounts::default() {
        lines.push("nothing has matched: check the spelling; the value of an expression such as `lower(email)` is its result".to_owned());
    }
    lines.push(log_state(job).to_owned());
    lines.push("out of reach:".to_owned());
    lines.extend(unreached.iter().map(|place| format!("  {}", place.note)));
    format!("\n{}", lines.join("\n"))
}

/// The number of rows that the entities of an erasure have written during it.
pub(super) fn later_rows(job: &Job) -> u64 {
    job.erasure.as_ref().and_then(|erasure| erasure.counts).map_or(0, |counts| counts.later_rows)
}

fn log_state(job: &Job) -> &'static str {
    match job.state {
        JobState::Done if later_rows(job) > 0 => {
            "the entities have written rows meanwhile, which stay; all earlier ones have left the log"
        }
        JobState::Done => "the last byte has left the logs, the snapshots and the kept replies of all nodes",
        JobState::Failed => "the job has not waited for the purge of the log",
        JobState::Cancelled => "the erasure may be incomplete: run it again",
        JobState::Running | JobState::Paused => {
            "the job is done when the last byte has left the log: `storage.purge_grace_s` or more after its stage `purge` begins"
        }
    }
}
