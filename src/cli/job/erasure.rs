//! The text of an erasure's report.

use embergrid_api::report::{
    erasure::Erasure,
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
    lines.push(log_state(job).to_owned());
    if counts.later_rows > 0 {
        lines.push(format!(
            "the entities have written {} meanwhile: stop their writes, and erase them again",
            counted(counts.later_rows, "row")
        ));
    }
    lines.push("out of reach:".to_owned());
    lines.extend(unreached.iter().map(|place| format!("  {}", place.note)));
    format!("\n{}", lines.join("\n"))
}

fn log_state(job: &Job) -> &'static str {
    match job.state {
        JobState::Done => "the last byte has left the logs, the snapshots and the kept replies of all nodes",
        JobState::Cancelled | JobState::Failed => "the erasure may be incomplete: run it again",
        JobState::Running | JobState::Paused => {
            "the job is done when the last byte has left the log: `storage.purge_grace_s` or more after its stage `purge` begins"
        }
    }
}
