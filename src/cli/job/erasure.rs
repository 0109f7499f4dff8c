//! Formats the report of an erasure, the job of `embergrid map erase` that removes all data of an entity,
//! such as a person.
//!
//! The report says what was removed, whether it has also been purged from the nodes' logs, and which copies
//! the job cannot reach.

use embergrid_api::report::{
    erasure::{Erasure, ErasureCounts},
    job::{Job, JobState},
};
use embergrid_types::counted;

/// The lines that follow the summary of a job; empty unless it is an erasure.
pub(super) fn details(job: &Job) -> String {
    let Some(Erasure { counts: Some(counts), unreached, .. }) = &job.erasure else { return String::new() };

    let at_least = if job.state == JobState::Done { "" } else { "at least " };
    let mut lines = vec![format!(
        "removed {at_least}{}, and erased values in {at_least}{} and {}",
        counted(counts.rows, "row"),
        counted(counts.window_states, "window state"),
        counted(counts.copies, "other row")
    )];
    if counts.archived_rows > 0 {
        let rows = counted(counts.archived_rows, "row");
        lines.push(format!("in the archive, removed or changed {at_least}{rows}"));
    }
    lines.push(outcome(job, counts).to_owned());
    lines.push("out of reach:".to_owned());
    lines.extend(unreached.iter().map(|place| format!("  {}", place.note)));
    format!("\n{}", lines.join("\n"))
}

/// The number of rows that the entities of an erasure have written during it.
pub(super) fn later_rows(job: &Job) -> u64 {
    job.erasure.as_ref().and_then(|erasure| erasure.counts).map_or(0, |counts| counts.later_rows)
}

fn outcome(job: &Job, counts: &ErasureCounts) -> &'static str {
    match job.state {
        JobState::Done if *counts == ErasureCounts::default() => {
            "nothing has matched: check the spelling; the value of an expression such as `lower(email)` is \
             its result"
        }
        JobState::Done if later_rows(job) > 0 => {
            "the entities have written rows meanwhile, which stay; all earlier ones have left the log"
        }
        JobState::Done => {
            "what was erased has left the logs, the snapshots and the kept replies of all nodes"
        }
        JobState::Failed => "the job has not waited for the purge of the log",
        JobState::Cancelled => {
            "interrupted work is not counted, and the erasure may be incomplete: to finish it, run it again"
        }
        JobState::Running | JobState::Paused => {
            "the job is done when the last byte has left the log: `storage.purge_grace_s` or more after its \
             stage `purge` begins"
        }
    }
}
