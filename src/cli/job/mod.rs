//! `embergrid job`: background computations over a map, run on the nodes that hold its rows.
//!
//! This file dispatches the subcommands, and formats the one-line summary of a job, which `embergrid map`
//! prints too.

use clap::{Args, Subcommand};
use embergrid_api::{
    admin::{CancelJob, GetJob, PauseJob, ResumeJob},
    report::job::{self as report, JobKind, JobState},
};

use super::{
    command_env::CommandEnv,
    failure::Result,
    figures::{count, duration},
};

mod backfill;
mod erasure;
mod list;
mod progress;
mod rebuild;
mod score;
mod update;
mod verify;

pub(super) use self::progress::{check_outcome, follow, watch};

/// Run and manage background jobs on stored rows.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job score screening --binding screening-malignant")]
pub(super) struct Job {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Score(score::Score),
    Backfill(backfill::Backfill),
    Rebuild(rebuild::Rebuild),
    Verify(verify::Verify),
    Update(update::Update),
    List(list::List),
    /// Show the state and progress of a job.
    #[command(after_help = "Example:\n  embergrid job show 1")]
    Show(Id),
    Report(crate::binding::Report),
    /// Pause a job.
    #[command(after_help = "Example:\n  embergrid job pause 1")]
    Pause(Id),
    /// Resume a paused job where it stopped.
    #[command(after_help = "Example:\n  embergrid job resume 1")]
    Resume(Id),
    /// Cancel a job. The changes that it has already made are kept.
    #[command(after_help = "Example:\n  embergrid job cancel 1")]
    Cancel(Id),
}

#[derive(Debug, Args)]
struct Id {
    /// The job's id.
    job: u32,
}

impl Job {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        match self.command {
            Command::Score(command) => command.run(env).await,
            Command::Backfill(command) => command.run(env).await,
            Command::Rebuild(command) => command.run(env).await,
            Command::Verify(command) => command.run(env).await,
            Command::Update(command) => command.run(env).await,
            Command::List(command) => command.run(env).await,
            Command::Show(Id { job }) => answer(env, &env.connect().await?.call(GetJob { job }).await?),
            Command::Report(command) => command.run(env).await,
            Command::Pause(Id { job }) => answer(env, &env.connect().await?.call(PauseJob { job }).await?),
            Command::Resume(Id { job }) => answer(env, &env.connect().await?.call(ResumeJob { job }).await?),
            Command::Cancel(Id { job }) => answer(env, &env.connect().await?.call(CancelJob { job }).await?),
        }
    }
}

/// A one-line summary of a job.
pub(super) fn text(job: &report::Job) -> String {
    let condition = job.condition.as_ref().map(|condition| format!(" where {condition}")).unwrap_or_default();
    let reason = job.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    let (task, done) = match job.kind {
        JobKind::Backtest => (format!("backtests {} on {}{condition}", job.binding, job.map), "read"),
        JobKind::Score => {
            let decided = if job.include_decided { ", decided rows too" } else { "" };
            (format!("scores {} under {}{condition}{decided}", job.map, job.binding), "scored")
        }
        JobKind::Update => {
            let texts = job.update.iter().chain(&job.processor);
            let with: String = texts.map(|text| format!(" with {text}")).collect();
            let again = if job.decide_again { ", and decides again where an input changes" } else { "" };
            let verb = if job.correct { "corrects" } else { "updates" };
            (format!("{verb} {}{with}{condition}{again}", job.map), "done")
        }
        JobKind::Rebuild => {
            let values =
                job.values.map(|values| format!(" ({} named)", count(values as u64))).unwrap_or_default();
            (
                format!("rebuilds the live windows of {} by {}{values}", job.map, job.rebuilds.join(", ")),
                "read",
            )
        }
        JobKind::Verification => (format!("verifies the features of {}", job.map), "read"),
        JobKind::Recall => (format!("applies the queued labels of {}", job.map), "done"),
        JobKind::Compaction => (format!("frees the memory of dropped columns of {}", job.map), "done"),
        JobKind::Erasure => (format!("erases entities of {}", job.map), "done"),
        JobKind::Backfill if job.recompute => (format!("recomputes the windows of {}", job.map), "done"),
        JobKind::Backfill if job.features.is_empty() => {
            (format!("replays the history of {}", job.map), "done")
        }
        JobKind::Backfill => (format!("backfills {} of {}", job.features.join(", "), job.map), "done"),
    };

    let stage = match &job.stage {
        Some(stage) if job.state != JobState::Done => format!(" in stage {stage}"),
        _ => String::new(),
    };
    let counts = match [job.done, job.total, job.rejected].map(|rows| rows.map(count)) {
        [Some(rows), Some(total), Some(rejected)] if job.kind != JobKind::Erasure => {
            format!(", {rows} of {total} rows {done}, {rejected} rejected")
        }
        _ => String::new(),
    };
    let scan = match (job.archived_read, job.archived_total) {
        (Some(read), Some(total)) => format!(", {} of {} archived rows read", count(read), count(total)),
        _ => String::new(),
    };
    let kept = match job.kept_for_decisions {
        None => String::new(),
        Some(rows) => {
            format!(", {} not rescored because a decision or a window has used their score", count(rows))
        }
    };
    // Corrections that the windows have not counted: they keep the old values until a rebuild.
    let uncounted = match job.uncounted_rows {
        None => String::new(),
        Some(rows) => format!(", {} with a value that windows have counted", count(rows)),
    };

    let mut users = job.started_by.as_ref().map(|user| format!(" of {user}")).unwrap_or_default();
    if job.user != job.started_by
        && let Some(user) = &job.user
    {
        users += &format!(", resumed by {user},");
    }

    format!(
        "job {}{users} {task}: {}{stage}{reason}{counts}{scan}{kept}{uncounted}, in {}",
        job.job,
        job.state,
        duration(job.seconds)
    )
}

/// Prints a job to stdout, and the error of its first rejected row to stderr.
fn answer(env: &CommandEnv, job: &report::Job) -> Result {
    env.output.answer(job, text(job) + &erasure::details(job) + &verify::details(job))?;
    note_rejection(env, job);
    Ok(())
}

/// Prints the error of a job's first rejected row to stderr.
pub(super) fn note_rejection(env: &CommandEnv, job: &report::Job) {
    if let Some(rejection) = &job.rejection {
        env.output.note(format_args!("some rows were rejected; the first error was: {rejection}"));
    }
}
